//! The commands and files that set up each client, as in `docs/guides/clients.md` and `docs/guides/ci-fleet.md`.

use askama::Template;
use roadstead_api::{FullRegistry, PullPaths};
use roadstead_proto::text::shell_word;

use crate::components::{Command, Prose};
use crate::pages::pull_paths;
use crate::visit::Visit;

#[derive(Template)]
#[template(path = "registries/clients.html")]
pub struct Clients {
    tabs: Vec<Tab>,
    note: Option<Prose>,
}

html_safe!(Clients);

struct Tab {
    /// Identifies the panel with this client's instructions. The style sheet uses it to show the selected panel.
    key: &'static str,
    label: &'static str,
    text: Prose,
    commands: Vec<Command>,
}

impl Clients {
    pub fn of(visit: &Visit, registry: &FullRegistry, paths: &PullPaths) -> Self {
        let word = visit.quoted_host();
        let base_url = &visit.base_url;
        // There can be a thousand automatic upstreams, so their commands are only on their own pages.
        let configured = paths.upstreams.iter().filter(|upstream| registry.link_to(upstream.upstream_id).is_some());
        let mut pulls: Vec<String> = configured.filter_map(|upstream| pull_paths::command(visit, upstream)).collect();
        pulls.dedup();
        if pulls.is_empty() {
            pulls.push(format!("docker pull {word}/{}/HOST/IMAGE:TAG", registry.pull_prefix));
        }
        let pull = &pulls[0];
        let login = registry.needs_token.then(|| format!("docker login {word} --username ci"));
        let install = |client| install_command(visit, registry, client);

        let github = format!(
            "permissions:\n  id-token: write\nsteps:\n  - run: |\n      \
             token=$(curl -sSf -H \"Authorization: Bearer $ACTIONS_ID_TOKEN_REQUEST_TOKEN\" \\\n        \
             \"$ACTIONS_ID_TOKEN_REQUEST_URL&audience={base_url}\" | jq -r .value)\n      \
             echo \"::add-mask::$token\"\n      echo \"$token\" | docker login -u github --password-stdin {word}\n      {pull}"
        );
        let secret = format!(
            "kubectl create secret docker-registry roadstead --docker-server={word} --docker-username=ci --docker-password=\"$(cat token)\""
        );

        let tab = |key, label, text: &str, commands: Vec<String>| Tab {
            key,
            label,
            text: Prose::new(text),
            commands: commands.into_iter().map(Command::new).collect(),
        };
        let pull_text = "Put the registry’s address in front of the image’s full name, and leave out any port of the \
                         upstream. Each upstream’s page has its own command.";
        let install_text = "Save a reader token in a file named `token`, and run this command on each machine. Image \
                            names stay the same. If Roadstead is down or refuses a pull, the machine uses the origin \
                            registry. To make rules and recalls binding, use `--mode enforce`, with which such pulls fail.";
        let all_hosts_text = format!("{install_text} A new machine sends every registry’s images through Roadstead.");
        let docker_text = format!("{all_hosts_text} This requires Docker 28 or later with the containerd image store.");
        let podman_text = format!("{install_text} podman covers only the hosts that have an upstream.");
        let gitlab_text = format!("{docker_text} `.gitlab-ci.yml` needs no change.");
        let github_text = "Jobs log in with their ID token, which lasts five minutes, so repeat the login in each step that pulls. An \
             admin must first add GitHub as an identity provider in Settings.";
        let secret_text = "To cover whole nodes, see the containerd tab. For individual pods, create a pull secret.";
        let tabs = vec![
            tab("docker", "docker", pull_text, login.into_iter().chain(pulls).collect()),
            tab("runner", "Docker runner", &docker_text, vec![install("docker")]),
            tab("containerd", "containerd", &all_hosts_text, vec![install("containerd")]),
            tab("podman", "podman", &podman_text, vec![install("podman")]),
            tab("gitlab", "GitLab CI", &gitlab_text, vec![install("docker")]),
            tab("github", "GitHub Actions", github_text, vec![github]),
            tab("kubernetes", "Kubernetes", secret_text, vec![secret]),
        ];

        Self { tabs, note: visit.plain_http_advice().map(Prose::new) }
    }
}

/// The command that makes a machine pull through a registry, with unchanged image names.
pub fn install_command(visit: &Visit, registry: &FullRegistry, client: &str) -> String {
    format!(
        "sudo roadstead client-config install {client} --mode fallback --url {} --registry {} --token-file token",
        shell_word(&visit.base_url),
        registry.argument()
    )
}

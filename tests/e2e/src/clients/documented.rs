//! The commands of the clients' page work, and clients print the messages that the troubleshooting page quotes.

use roadstead_testkit::{Process, Sandbox, documentation};

use super::content::{MULTI, start_registry};
use super::tools::{Client, HOSTS_TOML, chapter, documented_file};
use crate::support::distribution::AS_UPSTREAM;
use crate::support::{ADMIN_TOKEN_FILE, GATEWAY, PREFIX};

fn set_up_all(sandbox: &Sandbox) -> [Option<Process>; 4] {
    sandbox.set("ROADSTEAD_URL", format!("http://{GATEWAY}"));
    [Client::Docker, Client::Podman, Client::Containerd, Client::Oras].map(|client| client.set_up(sandbox))
}

fn follow(sandbox: &Sandbox, heading: &str) {
    for command in chapter(heading).commands() {
        sandbox.run(&command);
    }
}

fn as_admin(sandbox: &Sandbox, arguments: &str) -> String {
    sandbox.run(&format!("roadstead {arguments} --token-file {ADMIN_TOKEN_FILE}"))
}

/// The pull fails with the text of the row for `cause`. containerd is tried if it has options.
#[track_caller]
fn fails_as_documented(sandbox: &Sandbox, cause: &str, image: &str, options_of_ctr: Option<&str>) {
    let page = documentation::page("fixing/my-pull-fails").0;
    let row = page.lines().find(|line| line.contains(&format!("| **{cause}"))).unwrap();
    let quoted = |column: usize| row.split('|').nth(column).unwrap().split('`').nth(1).unwrap();
    let commands =
        ["docker pull -q ", "podman pull -q ", "skopeo inspect --raw docker://"].map(|command| (command.to_owned(), 1));
    let ctr = options_of_ctr.map(|options| (format!("ctr images pull --plain-http {options} "), 2));
    for (command, column) in commands.into_iter().chain(ctr) {
        let printed = sandbox.fails(&format!("{command}{image}"));
        // With the containerd image store, Docker passes on most of containerd's messages.
        let is_of_containerd = || {
            command.starts_with("docker")
                && sandbox.run("docker info").contains("io.containerd.snapshotter")
                && printed.contains(quoted(2))
        };
        assert!(printed.contains(quoted(column)) || is_of_containerd(), "{cause}: `{command}` printed {printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_and_messages_for_pulls_without_a_token_are_true() {
    let sandbox = Sandbox::new();
    let (registry, _) = start_registry(&sandbox).await;
    let _engines = set_up_all(&sandbox);
    let roadstead = sandbox.serve(AS_UPSTREAM);
    for heading in ["Docker", "Podman, Buildah and Skopeo", "containerd", "ORAS"] {
        follow(&sandbox, heading);
    }

    as_admin(&sandbox, "upstream filter create 1 'deny library/secret'");
    let fails = |cause, image: String| fails_as_documented(&sandbox, cause, &image, Some(""));
    fails("No upstream has the image", format!("{PREFIX}/library/tiny:absent"));
    fails("The prefix is wrong", format!("{GATEWAY}/virtual_registries/container/9/library/tiny:1"));
    fails("A rule denies the image", format!("{PREFIX}/library/secret:1"));
    registry.stop();
    fails("The upstream fails", format!("{PREFIX}/library/uncached:1"));
    roadstead.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_and_messages_for_pulls_with_a_token_are_true() {
    let sandbox = Sandbox::new();
    let _registry = start_registry(&sandbox).await;
    let _engines = set_up_all(&sandbox);
    // On this address, pulls need a token by default.
    let roadstead = sandbox.serve(&format!("{AS_UPSTREAM} --listen 0.0.0.0:8080"));
    let tiny = format!("{PREFIX}/library/tiny:1");
    fails_as_documented(&sandbox, "The client sent no token", &tiny, Some(""));
    sandbox.fails(&format!("ctr images pull --hosts-dir /etc/containerd/certs.d docker.io/{MULTI}"));

    let basic = sandbox.run(&format!("cp {ADMIN_TOKEN_FILE} token; printf ci:%s $(cat token) | base64 -w0"));
    sandbox.write(HOSTS_TOML, &documented_file("Signing in", HOSTS_TOML).replace("BASE64", &basic));
    follow(&sandbox, "Signing in");
    // docker sends no credentials to a mirror.
    sandbox.fails(&format!("docker pull -q docker.io/{MULTI}"));

    let new_token = |name: &str| {
        let created: serde_json::Value =
            as_admin(&sandbox, &format!("token create {name} --output json")).parse().unwrap();
        created["token"].as_str().unwrap().to_owned()
    };
    let token = new_token("job");
    sandbox.run(&format!(
        "for client in docker podman; do $client login -u ci --password-stdin {GATEWAY} <<<{token}; done"
    ));
    as_admin(&sandbox, "token revoke job");
    fails_as_documented(&sandbox, "The token is unknown", &tiny, Some(&format!("--user ci:{token}")));
    sandbox.run(&format!("docker logout {GATEWAY}; podman logout {GATEWAY}"));

    sandbox.run("ln -s roadstead bin/docker-credential-roadstead");
    follow(&sandbox, "The credential helper");
    sandbox.fails(&format!("docker pull -q {PREFIX}/{MULTI}"));
    sandbox.run(&format!("ROADSTEAD_TOKEN={} roadstead login", new_token("laptop")));
    as_admin(&sandbox, "token revoke laptop");
    fails_as_documented(&sandbox, "The helper got no password", &tiny, None);
    roadstead.stop();
}

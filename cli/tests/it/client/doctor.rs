//! Tests `doctor` with scripts instead of real clients.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use roadstead_synthetic::registry::{Auth, Credentials};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::console::{CommandOutput, Console, said};
use crate::test_env::{REPOSITORY, TAG, TestEnv};
use roadstead_testkit::{Roadstead, command};

impl Console {
    /// Installs a script as a client program.
    pub(super) fn install(&self, name: &str, script: &str) {
        let folder = self.env.path("bin");
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join(name), format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(folder.join(name), std::fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// Runs `doctor` with the installed scripts, and with `etc` as `/etc`.
    pub(super) fn doctor(&self, args: &[&str]) -> CommandOutput {
        said(self.with_test_environment(self.command(&[&["doctor"], args].concat())))
    }

    pub(super) fn with_test_environment(&self, mut command: Command) -> Command {
        let folders = ["bin", "home/.local/bin"].map(|folder| self.env.path(folder));
        command.env("PATH", std::env::join_paths(folders).unwrap()).env("HOME", self.env.path("home"));
        command.env("ROADSTEAD_DOCTOR_ETC", "etc").env("XDG_RUNTIME_DIR", self.env.path("run"));
        command.env_remove("REGISTRY_AUTH_FILE").env_remove("DOCKER_CONFIG").env_remove("XDG_CONFIG_HOME");
        command.env_remove("CONTAINER_RUNTIME_ENDPOINT");
        command
    }

    fn docker_mirror_settings(&self) -> String {
        said(self.with_test_environment(self.command(&["client-config", "docker-mirror"]))).out
    }

    /// Writes a configuration file below `etc`.
    pub(super) fn configure(&self, name: &str, content: &str) {
        let path = self.env.path("etc").join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    /// The path of the manifest of the environment's image.
    fn manifest(&self) -> String {
        let (_, path) = self.roadstead.prefix.split_once('/').unwrap();
        format!("{}/v2/{path}{REPOSITORY}/manifests/{TAG}", self.roadstead.url)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_warns_about_a_private_upstream_until_it_owns_its_names() {
    let console = Console::new().await;
    let run = |args: &[&str]| {
        let told = said(console.command(args));
        assert_eq!(told.code, Some(0), "{told:?}");
        told.out
    };
    let password = console.env.path("password");
    std::fs::write(&password, "secret").unwrap();
    run(&["upstream", "update", "1", "--username", "robot", "--password-file", password.to_str().unwrap()]);
    run(&["upstream", "add", "public", "http://127.0.0.1:1", "--stands-for", "quay.io", "--host-only", "false"]);
    assert!(console.doctor(&[]).out.contains("list its images in `owns`"));
    run(&["upstream", "update", "1", "--owns", "platform/**", "--accept", "pulls_refused,source_changed"]);
    assert!(!console.doctor(&[]).out.contains("`owns`"));
    assert!(run(&["image", "explain", "library/nginx:1"]).contains("not asked: it owns other names"));
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_says_how_to_configure_a_client() {
    let console = Console::new().await;
    console.install("docker", "exit 1");
    let told = console.doctor(&[]);
    assert_eq!(told.code, Some(0), "{told:?}");
    for part in [
        "ok  server",
        "ok  token",
        "ok  registry  registry `all` has 1 upstream; anonymous pulls are allowed",
        "\n    docker",
        "run `roadstead client-config install docker`",
    ] {
        assert!(told.out.contains(part), "{part}: {told:?}");
    }
    assert!(!told.out.contains("podman"), "it is not installed: {told:?}");

    console.configure("docker/daemon.json", &console.docker_mirror_settings());
    console.does(&["upstream", "update", "local", "--stands-for", "docker.io"]);
    console.install("podman", "exit 1");
    let told = console.doctor(&[]);
    assert!(!told.out.contains("podman"), "this is a Docker runner: {told:?}");
    assert!(told.out.contains("ok  docker    configured to pull images of docker.io"), "{told:?}");
    assert!(told.out.contains("refusals are not enforced"), "{told:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_does_not_claim_that_an_untested_pull_works() {
    let console = Console::new().await;
    console.install("docker", "exit 1");
    console.configure("docker/daemon.json", "{}");

    let report = console.doctor(&[]).out;
    assert!(!report.contains("prefix work"), "{report}");
    assert!(report.contains("\n    pull      not tested"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_uses_the_address_and_the_settings_of_docker_desktop() {
    let console = Console::new().await;
    console.does(&["upstream", "update", "local", "--stands-for", "docker.io"]);
    console.install("docker", r#"echo '{"ServerVersion": "28.5.2", "OperatingSystem": "Docker Desktop"}'"#);

    let report = console.doctor(&["--pull", "library/alpine:3.20"]).out;
    assert!(report.contains("docker pull host.docker.internal:"), "{report}");
    let settings = console.docker_mirror_settings();
    assert!(settings.contains("insecure-registries") && !settings.contains("127.0.0.1"), "{settings}");

    std::fs::create_dir_all(console.env.path("home/.docker")).unwrap();
    std::fs::write(console.env.path("home/.docker/daemon.json"), settings).unwrap();
    let report = console.doctor(&[]).out;
    assert!(report.contains("ok  docker    configured to pull"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_verifies_a_pull_through_roadstead() {
    let console = Console::new().await;
    let image = format!("{REPOSITORY}:{TAG}");
    let manifest = console.manifest();
    console.install("docker", &format!("/usr/bin/env -i /usr/bin/curl -fsS -o /dev/null '{manifest}'"));
    let told = console.doctor(&["--pull", &image]);
    assert_eq!(told.code, Some(0), "{told:?}");
    assert!(told.out.contains("ok  pull      `") && told.out.contains("This tests the prefix"), "{told:?}");
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn doctor_does_not_take_the_pull_of_another_machine_for_its_own() {
    let console = Console::new().await;
    console.does(&["upstream", "update", "local", "--stands-for", "docker.io"]);
    console.install("docker", "exit 1");
    console.configure("docker/daemon.json", &console.docker_mirror_settings());
    let doctor = |source: &str| {
        let pull =
            format!("/usr/bin/env -i /usr/bin/curl -fsS -o /dev/null --interface {source} '{}'", console.manifest());
        console.install("docker", &format!("[ $1 = pull ] && {pull}"));
        console.doctor(&["--pull", &format!("{REPOSITORY}:{TAG}")])
    };

    let of_other = doctor("127.0.0.9");

    assert!(of_other.code == Some(1) && of_other.out.contains("not to this command's address"), "{of_other:?}");
    assert_eq!(doctor("127.0.0.1").code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_why_a_pull_failed() {
    let console = Console::new().await;
    console.install("podman", "echo 'no such image' >&2; exit 125");
    let told = console.doctor(&["--pull", "library/absent:1"]);
    assert_eq!(told.code, Some(1), "{told:?}");
    assert!(told.out.contains("NO  pull") && told.out.contains("failed: no such image"), "{told:?}");
    assert!(told.out.ends_with("\n1 check failed: pull. No mirror configuration was found.\n"), "{told:?}");
    assert!(!told.err.contains("roadstead:"), "nothing follows the verdict: {told:?}");
    let told = console.doctor(&["--pull", "library/absent:1", "--with", "docker"]);
    assert!(told.out.contains("the selected client is not installed"), "{told:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_says_that_a_pull_failed_on_a_runner_that_is_not_configured() {
    let env = crate::test_env::TestEnv::new().await;
    let roadstead = Roadstead::start(env.serve(&["--upstream", &env.upstream_arg(), "--anonymous-pull", "false"]));
    let console = Console { env, roadstead };
    console.env.write("pool.token", &console.secret(&["create", "pool"]));
    console.install("podman", "echo unauthorized >&2; exit 125");

    let told = console.doctor(&["--pull", "alpine", "--token-file", "pool.token"]);

    assert_eq!(told.code, Some(1), "{told:?}");
    for part in [
        "podman is not configured to pull from docker.io through Roadstead",
        "doctor does not pass its own token to podman",
        "roadstead client-config install podman --mode enforce --url",
        "failed: unauthorized",
    ] {
        assert!(told.out.contains(part), "{part}: {told:?}");
    }

    // A rejected token is reported once, and is not mistaken for a registry that does not serve the host.
    console.env.write("pool.token", "rst_unknown");
    let told = console.doctor(&["--pull", "ghcr.io/acme/app", "--token-file", "pool.token"]);
    assert!(told.out.contains("NO  token") && told.out.contains("not tested, because the registry"), "{told:?}");
    assert!(told.out.contains("2 checks failed: token and pull."), "{told:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_stops_if_the_server_is_unreachable() {
    let env = crate::test_env::TestEnv::new().await;
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut command = command(&env.path(""), &["doctor", "--url", &format!("http://{closed}")]);
    command.env("PATH", env.path("bin"));
    let told = said(command);
    assert_eq!(told.code, Some(1), "{told:?}");
    assert!(
        told.out.starts_with("NO  server ") && told.out.contains("check that `roadstead serve` is running there"),
        "{told:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_detects_a_mirror_without_a_matching_upstream() {
    let console = Console::new().await;
    console.install("ctr", "exit 1");
    let url = &console.roadstead.url;
    console.configure("containerd/certs.d/docker.io/hosts.toml", &format!("[host.\"{url}\"]\n"));
    let told = console.doctor(&[]);
    assert_eq!(told.code, Some(1), "{told:?}");
    assert!(
        told.out.contains("NO  containerd  its `hosts.toml` sends pulls of docker.io to Roadstead, but registry `all` has no such upstream"),
        "{told:?}"
    );

    console.does(&[
        "upstream",
        "add",
        "docker.io",
        &format!("{}/hub", console.env.upstream.url()),
        "--registry",
        "1",
        "--yes",
    ]);
    let told = console.doctor(&["--registry", "all"]);
    assert!(told.out.contains("ok  containerd  configured to pull images of docker.io"), "{told:?}");
    console.does(&["registry", "create", "ci"]);
    let told = console.doctor(&["--registry", "ci"]);
    assert!(told.out.contains("docker.io through registry `all`"), "{told:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_verifies_a_pull_from_a_shared_upstream_with_the_token_of_a_reader() {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;
    console.does(&["registry", "create", "ci", "--group", "team-a"]);
    console.does(&["upstream", "link", "1", "--registry", "ci"]);
    let token = console.json(&["token", "create", "eyes", "--group", "team-a", "--role", "reader"]);

    // A client that has the image only resolves the tag.
    let manifest = console.manifest().replace("/all/", "/team-a_ci/");
    console.install("docker", &format!("/usr/bin/env -i /usr/bin/curl -fsSI -o /dev/null '{manifest}'"));
    let as_reader = |args: &[&str]| {
        let mut command = console.with_test_environment(console.command(args));
        command.env("ROADSTEAD_TOKEN", token["token"].as_str().unwrap());
        said(command)
    };
    let image = format!("{REPOSITORY}:{TAG}");

    let explained = as_reader(&["image", "explain", &image]).out;
    assert!(explained.contains("belongs to another group") && !explained.contains("not stored"), "{explained}");

    let told = as_reader(&["doctor", "--pull", &image]);
    assert_eq!(told.code, Some(0), "{told:?}");
    assert!(told.out.contains("ok  pull") && told.out.contains("was served by Roadstead"), "{told:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_commands_say_that_an_upstream_refuses_its_password() {
    let console = Console::new().await;
    console.env.upstream.set_auth(Auth::Basic(Credentials::new("robot", "right")));
    let password = console.env.write("password", "wrong");
    console.does(&["upstream", "update", "1", "--name", "hub"]);
    console.does(&["upstream", "update", "hub", "--username", "robot", "--password-file", &password, "--no-test"]);
    console.does(&["registry", "create", "ci", "--group", "team-a"]);
    console.does(&["upstream", "add", "hub", "http://127.0.0.1:1", "--registry", "ci"]);
    let pull = console.env.client.get(console.manifest()).bearer_auth(console.env.admin_token());
    assert_eq!(pull.send().await.unwrap().status(), 502);

    let sentence = "upstream `default/hub` is failing: refused the stored credentials (401 Unauthorized)";
    let told = console.doctor(&[]);
    assert_eq!(told.code, Some(1), "{told:?}");
    assert!(told.out.contains("NO  status    Upstream `hub` in group `default` refuses its credentials."), "{told:?}");

    for args in [
        &["upstream", "list"][..],
        &["upstream", "list", "--registry", "all"],
        &["upstream", "show", "default/hub"],
        &["registry", "show", "all"],
        &["image", "explain", "never/pulled:1"],
    ] {
        let told = console.does(args);
        assert!(told.contains(sentence), "{args:?}: {told}");
    }

    console.roadstead.logged("upstream=default/hub");
    let metrics = console.env.metrics(&console.roadstead).await;
    assert!(
        metrics.contains(r#"roadstead_upstream_credentials_refused{group="default",upstream="hub"} 1"#),
        "{metrics}"
    );

    assert_eq!(console.doctor(&["--registry", "ci"]).code, Some(0), "another registry does not use it");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pattern_that_is_meant_for_docker_hub_is_listed_but_needs_no_attention() {
    let console = Console::new().await;
    console.does(&["upstream", "filter", "create", "local", "deny docker.io/library/redis"]);

    for report in [console.doctor(&[]).out, console.does(&["status"])] {
        assert!(
            report.contains("matches no official image") && report.contains("Nothing needs attention."),
            "{report}"
        );
    }

    console.does(&["upstream", "update", "local", "--stands-for", "docker.io"]);
    assert!(!console.doctor(&[]).out.contains("matches no official image"));
}

/// Starts a proxy, and returns its URL. Given its own address and the server's, `rewrite` returns a text to replace in
/// each request, and its replacement.
async fn rewriting_proxy(server: &str, rewrite: impl Fn(&str, &str) -> (String, String)) -> String {
    let backend = server.trim_start_matches("http://").to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap().to_string();
    let (from, to) = rewrite(&own, &backend);

    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut requests, mut to_client) = client.into_split();
            let (mut responses, mut to_server) = TcpStream::connect(&backend).await.unwrap().into_split();
            let (from, to) = (from.clone(), to.clone());

            tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_client).await });
            tokio::spawn(async move {
                let mut buffer = [0; 8192];
                while let Ok(length @ 1..) = requests.read(&mut buffer).await {
                    let request = String::from_utf8_lossy(&buffer[..length]).replace(&from, &to);
                    to_server.write_all(request.as_bytes()).await.unwrap();
                }
            });
        }
    });
    format!("http://{own}")
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_fails_if_container_clients_cannot_get_a_token() {
    let env = TestEnv::new().await;
    let start = |options: &[&str]| {
        let upstream = env.upstream_arg();
        Roadstead::start(env.serve(&[&["--upstream", &upstream, "--anonymous-pull", "false"], options].concat()))
    };
    let doctor = |url: &str| {
        let mut doctor = command(&env.path(""), &["doctor", "--url", url, "--token-file", "data/admin-token"]);
        doctor.env("PATH", "");
        said(doctor)
    };
    let fails = |url: &str, advice: &str| {
        let told = doctor(url);
        assert!(told.code == Some(1) && told.out.contains("NO  login") && told.out.contains(advice), "{told:?}");
    };

    let server = start(&[]);
    assert_eq!(doctor(&server.url).code, Some(0));
    fails(
        &rewriting_proxy(&server.url, |own, backend| (own.to_owned(), backend.to_owned())).await,
        "`trusted_proxies`",
    );
    fails(
        &rewriting_proxy(&server.url, |_, _| ("/jwt/auth".to_owned(), "/v2/x".to_owned())).await,
        "the path /jwt/auth",
    );
    server.kill();

    let server = start(&["--public-url", "http://127.0.0.1:1"]);
    let address = server.field("Listens at");
    fails(&format!("http://{}", address.split(' ').next().unwrap()), "set `public_url`");
}

//! `roadstead client-config install` and `remove`, and what `doctor` says about their files. The end-to-end job `runners`
//! covers real engines.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use roadstead_synthetic::registry::Authority;
use roadstead_testkit::{Roadstead, Signal, files};
use serde_json::json;

use super::console::{CommandOutput, Console, run_with_input, said};

const HUB_FILE: &str = "etc/docker/certs.d/docker.io/hosts.toml";
const GHCR_FILE: &str = "etc/docker/certs.d/ghcr.io/hosts.toml";
const DEFAULT_FILE: &str = "etc/docker/certs.d/_default/hosts.toml";
/// With `referrers` or without a list, Docker 29 would need the origin for every pull.
const USABLE_ORIGIN: &str = r#"capabilities = ["pull", "resolve", "push"]"#;
/// The files that route no pulls.
const OTHER_FILES: [&str; 3] = ["_roadstead.json", "_roadstead.token", "roadstead-excluded"];
const WAY_OUT: &str = "`roadstead client-config mode fallback`";
const CONTAINERD_STORE: &str = r#"[["driver-type", "io.containerd.snapshotter.v1"]]"#;

/// A machine with Docker 28 and the token `pool`, and a server with upstreams for Docker Hub and ghcr.io.
struct RunnerFixture {
    console: Console,
}

impl RunnerFixture {
    async fn new() -> Self {
        let console = Console::new().await;
        console.does(&["upstream", "update", "local", "--stands-for", "docker.io"]);
        console.does(&["upstream", "add", "ghcr.io", "http://127.0.0.1:1", "--registry", "1", "--yes"]);
        console.env.write("pool.token", &console.secret(&["create", "pool"]));

        let runner = Self { console };
        runner.set_engine("28.5.2", CONTAINERD_STORE);
        runner
    }

    fn set_engine(&self, version: &str, driver_status: &str) {
        self.console
            .install("docker", &format!(r#"echo '{{"ServerVersion": "{version}", "DriverStatus": {driver_status}}}'"#));
    }

    fn client_config(&self, line: &str) -> CommandOutput {
        let args: Vec<_> = ["client-config"].into_iter().chain(line.split_whitespace()).collect();
        said(self.console.with_test_environment(self.console.command(&args)))
    }

    fn try_install(&self, options: &str) -> CommandOutput {
        self.client_config(&format!("install docker --mode enforce --token-file pool.token {options}"))
    }

    #[track_caller]
    fn install(&self, options: &str) -> String {
        let result = self.try_install(options);
        assert_eq!(result.code, Some(0), "{result:?}");
        result.out
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.console.env.path(file)).unwrap()
    }

    fn file_count(&self) -> usize {
        files(&self.console.env.path("etc"))
            .iter()
            .filter(|file| !OTHER_FILES.iter().any(|name| file.ends_with(name)))
            .count()
    }

    /// Leaves the files of a version that knew only the hosts with an upstream.
    fn install_as_earlier_version(&self) {
        self.install("");
        let file = "etc/docker/certs.d/_roadstead.json";
        let mut stored: serde_json::Value = self.read(file).parse().unwrap();
        stored["setup"].as_object_mut().unwrap().remove("all_hosts");
        self.write(file, &format!("{stored:#}"));
        std::fs::remove_dir_all(self.console.env.path(DEFAULT_FILE).parent().unwrap()).unwrap();
    }

    fn exists(&self, file: &str) -> bool {
        self.console.env.path(file).exists()
    }

    /// Installs `client` in the machine image `image/`.
    fn install_in_image(&self, client: &str, options: &str) -> CommandOutput {
        std::fs::create_dir_all(self.console.env.path("image")).unwrap();
        self.client_config(&format!("install {client} --mode enforce --token-file pool.token --root image {options}"))
    }

    fn write(&self, file: &str, content: &str) {
        let path = self.console.env.path(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    /// The option with an address of the server that is no loopback address, which containers could not reach.
    fn url_for_containers(&self) -> String {
        format!("--url {}", self.console.roadstead.url.replace("127.0.0.1", "0.0.0.0"))
    }

    /// Restarts the server with a certificate whose CA is in `ca.pem`.
    fn with_tls(self) -> Self {
        let Console { env, roadstead } = self.console;
        roadstead.stop();

        let authority = Authority::new("authority");
        let signed = authority.server(&["0.0.0.0".to_owned()]).unwrap();
        env.write("ca.pem", &authority.pem());
        env.write("server.pem", &signed.certificate);
        env.write("server.key", &signed.key);
        let roadstead = Roadstead::start(env.serve(&["--tls-certificate", "server.pem", "--tls-key", "server.key"]));
        Self { console: Console { env, roadstead } }
    }

    /// Runs a command without the server's URL or a token.
    fn without_server(&self, args: &[&str]) -> CommandOutput {
        let mut command = self.console.with_test_environment(self.console.command(args));
        command.env_remove("ROADSTEAD_URL").env_remove("ROADSTEAD_TOKEN");
        said(command)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn install_writes_a_private_file_for_each_host_and_is_idempotent() {
    let runner = RunnerFixture::new().await;
    assert!(runner.install("--dry-run").contains(&format!("Would create {HUB_FILE}")));
    assert_eq!(runner.file_count(), 0);

    let output = runner.install("");

    for host in
        ["docker.io", "registry-1.docker.io", "index.docker.io", "registry.hub.docker.com", "ghcr.io", "_default"]
    {
        let path = runner.console.env.path(&format!("etc/docker/certs.d/{host}/hosts.toml"));
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{host}");
    }
    assert_eq!(runner.file_count(), 6, "a loopback address gets no file");
    assert!(output.contains("Mode      enforce") && output.contains("Hosts     all\n"), "{output}");
    assert!(!output.contains(&runner.read("pool.token")));
    assert!(runner.install("").starts_with("No files need to change."));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mode_must_be_chosen() {
    let runner = RunnerFixture::new().await;
    assert_eq!(runner.client_config("install docker --token-file pool.token").code, Some(64));

    let output = runner.client_config("install docker --mode fallback --token-file pool.token").out;

    assert!(output.contains("recalls can be bypassed"), "{output}");
    assert!(runner.read(HUB_FILE).contains(USABLE_ORIGIN) && !runner.read(HUB_FILE).contains("no-fallback"));
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_others_are_never_overwritten_or_removed() {
    let runner = RunnerFixture::new().await;
    runner.console.configure("docker/certs.d/ghcr.io/hosts.toml", "# ours");

    let refused = runner.try_install("");
    assert!(refused.code == Some(1) && refused.err.contains(GHCR_FILE), "{refused:?}");
    assert!(refused.err.contains("--exclude"), "{refused:?}");
    assert_eq!(runner.file_count(), 1);

    runner.install("--exclude ghcr.io");
    assert!(runner.client_config("remove docker").out.contains(&format!("Removed {HUB_FILE}")));
    assert_eq!((runner.file_count(), &*runner.read(GHCR_FILE)), (1, "# ours"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_with_a_folder_gets_a_file_that_keeps_its_certificates() {
    let runner = RunnerFixture::new().await;
    for host in ["ghcr.io", "own.example_5000_"] {
        runner.console.configure(&format!("docker/certs.d/{host}/ca.crt"), "");
    }

    runner.install("");

    for file in [GHCR_FILE, "etc/docker/certs.d/own.example_5000_/hosts.toml"] {
        assert_eq!(runner.read(file).matches(r#"ca = ["ca.crt"]"#).count(), 2, "for pushes and redirects: {file}");
    }
    runner.client_config("remove docker");
    assert_eq!(files(&runner.console.env.path("etc")).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_that_cannot_get_a_file_is_left_alone_and_reported() {
    let runner = RunnerFixture::new().await;
    runner.console.configure("docker/certs.d/own.example/hosts.toml", "# ours");
    runner.console.configure("docker/certs.d/first.example/ca.crt", "");
    std::os::unix::fs::symlink("first.example", runner.console.env.path("etc/docker/certs.d/second.example")).unwrap();

    let output = runner.install("").replace('\n', " ");

    assert!(output.contains("first.example, own.example and second.example keep their own settings"), "{output}");
    assert!(!runner.exists("etc/docker/certs.d/first.example/hosts.toml"));
    let report = runner.console.doctor(&[]);
    assert!(report.out.contains("first.example, own.example, second.example bypass Roadstead"), "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_fails_for_a_host_that_has_escaped_through_a_new_folder() {
    let runner = RunnerFixture::new().await;
    runner.install("--exclude excluded.example");
    runner.console.configure("docker/certs.d/own.example/ca.crt", "");

    let report = runner.console.doctor(&[]);

    assert!(report.code == Some(1) && report.out.contains("pulls from own.example bypass"), "{report:?}");
    assert!(report.out.contains("warning: pulls from excluded.example bypass"), "{report:?}");
    runner.install("--exclude excluded.example");
    assert_eq!(runner.console.doctor(&[]).code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn adding_or_removing_an_upstream_needs_no_new_installation() {
    let runner = RunnerFixture::new().await;
    runner.install("");

    runner.console.does(&["upstream", "delete", "ghcr.io", "--yes"]);
    runner.console.does(&["upstream", "create", "own", "https://own.example", "--no-test", "--yes"]);

    let report = runner.console.doctor(&[]);
    assert!(report.code == Some(0) && !report.out.contains("bypass"), "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configured_machine_keeps_its_hosts_until_all_are_asked_for_and_confirmed() {
    let runner = RunnerFixture::new().await;
    runner.install_as_earlier_version();

    assert!(runner.install("--yes").contains("--all-hosts"));
    runner.client_config("mode enforce");
    assert!(!runner.exists(DEFAULT_FILE));
    assert!(runner.console.doctor(&[]).out.contains("with --all-hosts"));

    let stopped = runner.try_install("--all-hosts");
    assert!(stopped.code == Some(1) && stopped.err.contains("cannot push"), "{stopped:?}");
    assert!(!runner.exists(DEFAULT_FILE));

    runner.install("--all-hosts --yes");
    for options in ["", "--all-hosts"] {
        assert!(runner.install(options).starts_with("No files need to change.") && runner.exists(DEFAULT_FILE));
    }
    assert!(!runner.console.doctor(&[]).out.contains("bypass"));
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_for_any_host_make_a_machine_count_as_configured() {
    for (file, content, name) in [
        ("docker/daemon.json", r#"{"insecure-registries": ["10.0.0.0/8"]}"#, "10.0.0.0/8"),
        ("docker/certs.d/_default/hosts.toml", "# ours", "_default"),
    ] {
        let runner = RunnerFixture::new().await;
        runner.console.configure(file, content);

        assert!(runner.install("--yes").contains("--all-hosts"), "{file}");

        assert!(!runner.exists(DEFAULT_FILE) || runner.read(DEFAULT_FILE) == content, "{file}");
        let stopped = runner.try_install("--all-hosts");
        assert!(stopped.code == Some(1) && stopped.err.contains(name), "{stopped:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limit_on_pushes_is_said_first_when_a_machine_begins_to_enforce() {
    let runner = RunnerFixture::new().await;
    let installed = runner.install("");
    assert!(!runner.client_config("mode fallback").out.contains("cannot push"));

    let switched = runner.client_config("mode enforce").out;

    for output in [installed, switched] {
        assert!(output.starts_with("Warning: In enforce mode, Docker before 29.7 cannot push"), "{output}");
    }
    runner.install("--include own.example:5000");
    assert!(runner.read("etc/docker/certs.d/own.example:5000/hosts.toml").contains("\"https://own.example:5000\""));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_docker_that_knows_referrers_gets_that_capability() {
    let runner = RunnerFixture::new().await;

    for (version, is_named) in [("29.1.0", true), ("28.5.2", false)] {
        runner.set_engine(version, CONTAINERD_STORE);
        runner.client_config("install docker --mode fallback --token-file pool.token");

        assert_eq!(runner.read(DEFAULT_FILE).contains("referrers"), is_named, "{version}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_token_gets_neither_other_hosts_nor_a_direct_entry() {
    let runner = RunnerFixture::new().await;
    runner.console.install("ctr", "exit 1");
    let install = "install containerd --mode enforce --token-file pool.token --root .";
    runner.client_config(install);
    assert!(runner.exists("etc/containerd/certs.d/_default"));

    runner.client_config(&format!("{install} --no-token"));

    assert!(!runner.exists("etc/containerd/certs.d/_default"));
    assert!(!runner.read("etc/containerd/certs.d/ghcr.io/hosts.toml").contains("_direct"));
    assert!(runner.console.doctor(&[]).out.contains("With --no-token, they cannot be covered"));
    assert_eq!(runner.client_config(&format!("{install} --no-token --all-hosts")).code, Some(64));
}

#[tokio::test(flavor = "multi_thread")]
async fn podmans_policy_refuses_other_hosts_only_while_the_rules_do_and_is_restored() {
    const FILE: &str = "home/.config/containers/policy.json";
    const ORIGINAL: &str = "{\"default\":  [{\"type\": \"insecureAcceptAnything\"}]}";
    let runner = RunnerFixture::new().await;
    runner.console.install("podman", "exit 1");
    runner.write(FILE, ORIGINAL);
    let install =
        || runner.client_config("install podman --mode enforce --token-file pool.token --exclude own.example");
    install();
    assert_eq!(runner.read(FILE), ORIGINAL);
    assert!(runner.console.doctor(&[]).out.contains("podman cannot send unknown hosts"));

    for rule in ["allow nvcr.io/nvidia/*", "deny **"] {
        runner.console.does(&["rule", "create", rule, "--yes"]);
    }
    let outdated = runner.console.doctor(&[]);
    assert!(outdated.code == Some(1) && outdated.out.contains("have changed"), "{outdated:?}");
    assert_eq!(install().code, Some(0));

    let policy: serde_json::Value = runner.read(FILE).parse().unwrap();
    let scopes = &policy["transports"]["docker"];
    assert_eq!(scopes[""], json!([{"type": "reject"}]));
    for scope in ["docker.io", "ghcr.io", "own.example", "nvcr.io/nvidia"] {
        assert_eq!(scopes[scope], policy["default"], "{scope}");
    }
    assert!(install().out.starts_with("No files need to change."));
    assert!(runner.console.doctor(&[]).out.contains("policy.json refuses the images of other hosts"));

    for undo in ["mode fallback", "remove podman"] {
        runner.client_config("mode enforce");
        assert_ne!(runner.read(FILE), ORIGINAL);
        runner.client_config(undo);
        assert!(runner.read(FILE) == ORIGINAL && !runner.exists(&format!("{FILE}.roadstead")), "{undo}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_token_is_not_answered_with_a_request_for_the_pulls_own_login() {
    let runner = RunnerFixture::new().await;
    runner.console.does(&["registry", "update", "1", "--anonymous-pull", "false", "--yes"]);
    let url = format!("{}/all/v2/acme/app/manifests/1?ns=ghcr.io", runner.console.roadstead.url);
    let request = runner.console.env.client.head(url).header("x-forwarded-for", "192.0.2.1");

    let response = request.basic_auth("ci", Some("rst_expired")).send().await.unwrap();

    assert!(response.headers()["www-authenticate"].to_str().unwrap().starts_with("Roadstead "), "{response:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_reader_token_is_stored() {
    let runner = RunnerFixture::new().await;

    let as_admin = runner.client_config("install docker --mode enforce");

    assert!(as_admin.code == Some(1) && as_admin.err.contains("reader role"), "{as_admin:?}");
    assert_eq!(runner.file_count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_that_ignores_the_files_fails_install_and_doctor() {
    let runner = RunnerFixture::new().await;
    runner.install("");

    for (version, store, advice) in
        [("26.1.5", CONTAINERD_STORE, "Upgrade"), ("29.0.0", "null", "containerd-snapshotter")]
    {
        runner.set_engine(version, store);
        let install = runner.try_install("");
        assert!(install.code == Some(1) && install.err.contains(advice), "{install:?}");
        let doctor = runner.console.doctor(&[]);
        assert!(
            doctor.code == Some(1) && doctor.out.contains(advice) && !doctor.out.contains("ok  docker"),
            "{doctor:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_image_gets_its_files_without_an_engine() {
    let runner = RunnerFixture::new().await;
    std::fs::create_dir(runner.console.env.path("image")).unwrap();

    for client in ["containerd", "podman"] {
        let result =
            runner.client_config(&format!("install {client} --mode enforce --token-file pool.token --root image"));
        assert_eq!(result.code, Some(0), "{result:?}");
    }

    assert!(runner.read("image/etc/containerd/certs.d/ghcr.io/hosts.toml").contains("header.authorization"));
    assert!(runner.read("image/root/.config/containers/roadstead-login").contains(&runner.read("pool.token")));
    for client in ["containerd", "podman"] {
        runner.client_config(&format!("remove {client} --root image"));
    }
    assert_eq!(files(&runner.console.env.path("image")).len() + runner.file_count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_recognises_any_registry_and_names_the_hosts_without_a_file() {
    let runner = RunnerFixture::new().await;
    runner.console.does(&["registry", "create", "ci"]);
    for upstream in ["local", "ghcr.io"] {
        runner.console.does(&["upstream", "link", upstream, "--registry", "ci"]);
    }
    runner.install("--registry ci --exclude ghcr.io");

    let doctor = runner.console.doctor(&[]);

    assert_eq!(doctor.code, Some(0), "{doctor:?}");
    for expected in [
        "Docker 28.5.2 with the containerd image store",
        "through registry `ci`",
        "pulls from ghcr.io bypass Roadstead",
        "is configured without a fallback",
        "uses the token `pool`, which expires in 89 days",
    ] {
        assert!(doctor.out.contains(expected), "{expected}: {}", doctor.out);
    }
    assert!(!doctor.out.contains("enforced"), "no refusal was seen: {}", doctor.out);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_fails_until_the_runner_has_the_rotated_secret() {
    let runner = RunnerFixture::new().await;
    runner.install("");

    for (overlap, problem) in [("30d", "an old secret"), ("0s", "has expired or was revoked")] {
        runner.console.does(&["token", "rotate", "pool", "--overlap", overlap, "--out", "pool.token"]);
        let doctor = runner.console.doctor(&[]);
        assert!(doctor.code == Some(1) && doctor.out.contains(problem), "{doctor:?}");
    }

    assert!(runner.install("").contains(&format!("Updated {HUB_FILE}")));
    assert_eq!(runner.console.doctor(&["--token-file", "pool.token"]).code, Some(0));

    // An admin is still told of the refusals, because other runners may have the same secret.
    let doctor = runner.console.doctor(&[]);
    assert!(doctor.code == Some(1) && doctor.out.contains("a previous secret of token `pool`"), "{doctor:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_podman_login_that_hides_the_runners_token_is_reported() {
    const INSTALL: &str = "install podman --mode enforce --token-file pool.token";
    let runner = RunnerFixture::new().await;
    let console = &runner.console;
    console.install("podman", "exit 1");

    let login = console.env.path("run/containers/auth.json");
    let host = console.roadstead.url.trim_start_matches("http://");
    let auth = STANDARD.encode(format!("me:{}", console.secret(&["create", "laptop"])));
    runner.write("run/containers/auth.json", &json!({"auths": {host: {"auth": auth}}}).to_string());

    let installed = runner.client_config(INSTALL).out.replace('\n', " ");
    let report = console.doctor(&[]).out;
    for output in [&installed, &report] {
        assert!(output.contains(&format!("the login in {} takes precedence", login.display())), "{output}");
    }
    assert!(report.contains("uses the token `laptop`") && !report.contains("uses the token `pool`"), "{report}");

    std::fs::remove_file(&login).unwrap();
    let report = console.doctor(&[]).out;
    assert!(report.contains("uses the token `pool`") && !report.contains("precedence"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_file_that_stops_podman_fails_the_check_with_a_remedy() {
    let runner = RunnerFixture::new().await;
    let console = &runner.console;
    console.install("podman", "exit 1");
    let installed = runner.client_config("install podman --mode enforce --token-file pool.token");
    assert_eq!(installed.code, Some(0), "{installed:?}");

    // podman still gets the runner's token from the helper.
    std::fs::create_dir_all(console.env.path("home/.docker")).unwrap();
    console.env.write("home/.docker/config.json", "{");
    let doctor = console.doctor(&[]);
    assert!(doctor.code == Some(0) && doctor.out.contains("uses the token `pool`"), "{doctor:?}");

    std::fs::remove_file(console.env.path("home/.config/containers/roadstead-login")).unwrap();
    let login = console.env.path("run/containers/auth.json");
    let assert_is_reported = |problem: &str| {
        let doctor = console.doctor(&[]);
        let report = doctor.out.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(doctor.code, Some(1), "{report}");
        assert!(report.contains(&format!("{}: {problem}", login.display())), "{report}");
        assert!(report.contains("delete it and log in again"), "{report}");
    };

    // Unlike a file without permissions, a directory is also unreadable for root.
    std::fs::create_dir_all(&login).unwrap();
    assert_is_reported("Is a directory");
    std::fs::remove_dir(&login).unwrap();

    for (content, problem) in [("", "invalid JSON"), (r#"{"auths": []}"#, "expected a JSON object")] {
        std::fs::write(&login, content).unwrap();
        assert_is_reported(problem);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn while_the_server_is_down_install_changes_nothing_but_the_mode_and_never_to_enforce() {
    let runner = RunnerFixture::new().await;
    runner.install("--exclude ghcr.io");
    let enforcing = runner.read(HUB_FILE);
    runner.write("other.token", &runner.console.secret(&["create", "other"]));
    runner.console.roadstead.signal(Signal::KILL);

    let switched = runner.without_server(&["client-config", "mode", "fallback"]);

    assert_eq!(switched.code, Some(0), "{switched:?}");
    assert!(runner.read(HUB_FILE).contains("dial_timeout") && runner.read(HUB_FILE).contains(USABLE_ORIGIN));
    assert_eq!(runner.file_count(), 5, "the excluded host stays excluded");

    let rotation = runner.client_config("install docker --mode enforce --token-file other.token --exclude ghcr.io");
    assert_eq!(rotation.code, Some(1), "{rotation:?}");
    assert!(rotation.err.contains("the mode stays fallback"), "{rotation:?}");
    let usual_run = runner.install("--exclude ghcr.io");
    assert!(usual_run.contains("Mode      fallback") && usual_run.contains("mode stays fallback"), "{usual_run}");
    assert!(runner.read(HUB_FILE).contains("dial_timeout"));

    runner.without_server(&["client-config", "mode", "enforce"]);
    assert!(runner.install("--exclude ghcr.io").contains("Mode      enforce"));
    assert_eq!(runner.read(HUB_FILE), enforcing);

    // A machine that has missed a rotation still gets the way out.
    let both = runner.client_config("install docker --mode fallback --token-file other.token");
    assert!(both.code == Some(1) && both.err.contains("the mode is now fallback"), "{both:?}");
    assert!(runner.read(HUB_FILE).contains("dial_timeout"));
}

#[tokio::test(flavor = "multi_thread")]
async fn switching_a_machine_that_is_not_configured_fails() {
    let runner = RunnerFixture::new().await;

    let result = runner.without_server(&["client-config", "mode", "fallback"]);

    assert!(result.code == Some(1) && result.err.contains("nothing to switch"), "{result:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_finds_the_server_and_the_token_in_the_installed_files() {
    let runner = RunnerFixture::new().await;
    runner.install("");

    let doctor = runner.without_server(&["doctor"]);

    assert_eq!(doctor.code, Some(0), "{doctor:?}");
    assert!(doctor.out.contains("`pool` is valid") && doctor.out.contains("configured to pull"), "{doctor:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_why_and_image_find_the_server_and_the_token_in_the_installed_files() {
    let runner = RunnerFixture::new().await;
    runner.install("");
    runner.console.env.get(&runner.console.roadstead, "manifests/missing").await;

    let why = || runner.without_server(&["why", "library/demo:missing"]);

    assert_eq!(why().code, Some(0), "{:?}", why());
    runner.console.until(|| why().out.contains("The pull failed")).await;

    let history = runner.without_server(&["image", "history", "library/demo:missing"]);
    assert_eq!(history.code, Some(0), "{history:?}");

    let status = runner.without_server(&["status"]);
    assert!(status.code == Some(0) && status.out.contains(&runner.console.roadstead.url), "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ca_option_applies_to_the_installed_server() {
    let runner = RunnerFixture::new().await;
    runner.install("");

    for command in ["why", "doctor"] {
        let result = runner.without_server(&[command, "--ca", "absent.pem"]);
        assert!(result.err.contains("cannot read the CA certificates from absent.pem"), "{result:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_the_way_out_only_while_an_enforced_runner_has_no_server() {
    let runner = RunnerFixture::new().await;
    runner.install("");
    let doctor = || runner.without_server(&["doctor"]).out;
    assert!(!doctor().contains(WAY_OUT));

    runner.console.roadstead.signal(Signal::KILL);
    let report = doctor();
    assert!(report.lines().next().unwrap().contains(WAY_OUT), "{report}");
    assert!(runner.without_server(&["why"]).err.contains(WAY_OUT));
    assert!(!report.contains("does not exist"), "the registries are unknown, not missing: {report}");

    runner.without_server(&["client-config", "mode", "fallback"]);
    assert!(!doctor().contains(WAY_OUT));
    assert!(!runner.without_server(&["why"]).err.contains(WAY_OUT));
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_does_not_take_a_rejected_certificate_for_an_outage() {
    let runner = RunnerFixture::new().await.with_tls();
    runner.install("--ca ca.pem");
    let doctor_without_ca = || runner.without_server(&["doctor", "--url", &runner.console.roadstead.url]).out;

    let report = doctor_without_ca();
    assert!(report.contains("ROADSTEAD_CA") && !report.contains(WAY_OUT), "{report}");

    runner.write("namesake.pem", &Authority::new("authority").pem());
    let report = runner.without_server(&["doctor", "--url", &runner.console.roadstead.url, "--ca", "namesake.pem"]).out;
    assert!(report.contains("again with --ca") && !report.contains(WAY_OUT), "{report}");

    runner.console.roadstead.signal(Signal::KILL);
    runner.console.until(|| doctor_without_ca().contains(WAY_OUT)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_machines_own_settings_turn_off_tls_for_an_origin() {
    let runner = RunnerFixture::new().await;
    for (name, url) in [("plain", "http://plain.example"), ("own", "https://own.example")] {
        runner.console.does(&["upstream", "create", name, url, "--no-test", "--yes"]);
    }
    let origin = |host: &str| {
        let file = runner.read(&format!("etc/docker/certs.d/{host}/hosts.toml"));
        file.lines()
            .filter(|line| line.starts_with("server") || line.starts_with("skip"))
            .collect::<Vec<_>>()
            .join(", ")
    };

    runner.install("");
    assert_eq!(origin("plain.example"), r#"server = "https://plain.example""#);
    assert_eq!(origin("own.example"), r#"server = "https://own.example""#);

    runner.write("etc/docker/daemon.json", r#"{"insecure-registries": ["plain.example", "own.example"]}"#);
    runner.install("");
    for host in ["plain.example", "own.example"] {
        assert!(origin(host).starts_with(&format!(r#"server = "http://{host}", skip_verify = true"#)), "{host}");
    }
    assert!(!runner.read(DEFAULT_FILE).contains("skip_verify") && !runner.read(HUB_FILE).contains("skip_verify"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_would_stop_working_needs_one_confirmation() {
    for (client, file, content, name) in [
        ("containerd", "containerd/certs.d/_default/hosts.toml", "[host.'https://mirror.example']", "_default"),
        ("docker", "docker/daemon.json", r#"{"insecure-registries": ["10.0.0.0/8"]}"#, "10.0.0.0/8"),
        ("podman", "containers/registries.conf", "[registries.insecure]\nregistries = ['own.example']", "`insecure`"),
        ("podman", "containers/registries.conf", "[[registry]]\nprefix = '*.example'\ninsecure = true", "`insecure`"),
    ] {
        let runner = RunnerFixture::new().await;
        runner.console.does(&["upstream", "create", "own", "https://own.example", "--no-test", "--yes"]);
        runner.write(&format!("image/etc/{file}"), content);

        let stopped = runner.install_in_image(client, "");

        assert!(
            stopped.code == Some(1) && stopped.err.contains(name) && stopped.err.contains("own.example"),
            "{stopped:?}"
        );
        assert_eq!(files(&runner.console.env.path("image")).len(), 1);
        assert_eq!(runner.install_in_image(client, "--yes").code, Some(0));
        assert_eq!(runner.install_in_image(client, "").code, Some(0), "{client} asks again");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn podman_keeps_its_blocked_hosts_and_helpers_and_entries_that_bypass_roadstead_are_named() {
    let runner = RunnerFixture::new().await;
    runner.write(
        "image/etc/containers/registries.conf",
        "credential-helpers = ['ecr-login']
         [[registry]]
         location = 'ghcr.io'
         blocked = true
         [[registry]]
         location = 'docker.io/team'",
    );

    let output = runner.install_in_image("podman", "").out.replace('\n', " ");

    let drop_in = runner.read("image/etc/containers/registries.conf.d/50-roadstead.conf");
    assert!(drop_in.contains(r#"["ecr-login", "roadstead-runner"]"#) && !drop_in.contains("ghcr.io"), "{drop_in}");
    assert!(output.contains("ghcr.io was left out") && output.contains("docker.io/team bypass"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn podmans_helper_gives_the_token_only_to_roadstead() {
    let runner = RunnerFixture::new().await;
    runner.install_in_image("podman", "");
    let ask = |host: &str| {
        let mut helper = Command::new("sh");
        helper.arg(runner.console.env.path("image/usr/bin/docker-credential-roadstead-runner")).arg("get");
        helper.env("HOME", runner.console.env.path("image/root"));
        run_with_input(helper, host).out
    };
    let own_host = runner.console.roadstead.url.trim_start_matches("http://");

    assert!(ask(own_host).contains(&runner.read("pool.token")));
    for other in ["ghcr.io", "", "*", &own_host[..own_host.len() - 1]] {
        assert_eq!(ask(other), "credentials not found in native keychain\n", "{other}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_users_can_list_new_folders_whatever_the_umask_is() {
    let runner = RunnerFixture::new().await;
    let install = runner.console.command(&["client-config", "install", "docker", "--mode=enforce", "--root=."]);
    let mut with_umask = Command::new("sh");
    with_umask.args(["-c", r#"umask 077; exec "$@""#, "-"]).arg(install.get_program()).args(install.get_args());
    with_umask.current_dir(runner.console.env.path(""));
    with_umask.env("ROADSTEAD_URL", &runner.console.roadstead.url).env("ROADSTEAD_TOKEN", runner.read("pool.token"));

    assert_eq!(said(with_umask).code, Some(0));

    for folder in ["etc/docker", "etc/docker/certs.d", "etc/docker/certs.d/docker.io"] {
        let mode = runner.console.env.path(folder).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o755, "{folder}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_warned_if_its_pods_would_need_roadstead_to_start() {
    let runner = RunnerFixture::new().await;
    let settings = "[plugins.'io.containerd.grpc.v1.cri']\nsandbox_image = 'ghcr.io/acme/pause:1'";
    runner.write("image/etc/containerd/config.toml", settings);

    let is_warned = |options| runner.install_in_image("containerd", options).out.contains("ghcr.io/acme/pause:1");

    assert!(is_warned("") && !is_warned("--exclude ghcr.io"));
    assert!(runner.install("").contains("Roadstead runs on this machine"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_file_is_written_through_a_link_to_another_host_or_out_of_the_image() {
    for (link, target) in [("image/etc/docker/certs.d/ghcr.io", "image/etc/docker/certs.d"), ("image/etc", "outside")] {
        let runner = RunnerFixture::new().await;
        let [link, target] = [link, target].map(|name| runner.console.env.path(name));
        for folder in [&target, link.parent().unwrap()] {
            std::fs::create_dir_all(folder).unwrap();
        }
        std::os::unix::fs::symlink(&target, &link).unwrap();

        let stopped = runner.install_in_image("docker", "");

        assert!(stopped.code == Some(1) && stopped.err.contains("a link"), "{stopped:?}");
        assert!(files(&target).iter().all(|file| file.is_symlink()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_login_of_buildx_is_not_written_through_a_link_out_of_the_image() {
    let runner = RunnerFixture::new().await;
    runner.write("outside/existing.json", "{}");
    let link = runner.console.env.path("image/root/.docker/config.json");
    std::fs::create_dir_all(link.parent().unwrap()).unwrap();

    for target in ["outside/existing.json", "outside/missing.json"] {
        std::os::unix::fs::symlink(runner.console.env.path(target), &link).unwrap();

        let stopped = runner.install_in_image("buildx", &runner.url_for_containers());

        assert!(stopped.code == Some(1) && stopped.err.contains("a link"), "{stopped:?}");
        assert_eq!(files(&runner.console.env.path("outside")).len(), 1);
        assert_eq!(runner.read("outside/existing.json"), "{}");
        std::fs::remove_file(&link).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mode_is_not_switched_through_a_link_out_of_the_image() {
    let runner = RunnerFixture::new().await;
    assert_eq!(runner.install_in_image("docker", "").code, Some(0));
    let [link, target] = ["image/etc", "outside"].map(|name| runner.console.env.path(name));
    std::fs::rename(&link, &target).unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    let before = runner.read("outside/docker/certs.d/docker.io/hosts.toml");

    let stopped = runner.client_config("mode fallback --root image");

    assert!(stopped.code == Some(1) && stopped.err.contains("a link"), "{stopped:?}");
    assert_eq!(runner.read("outside/docker/certs.d/docker.io/hosts.toml"), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_can_read_a_file_with_the_token() {
    let runner = RunnerFixture::new().await;
    runner.install("");
    let token = runner.read("pool.token");

    for file in files(&runner.console.env.path("etc")) {
        let content = std::fs::read_to_string(&file).unwrap();
        let has_token = content.contains(&token) || content.contains("authorization");
        let mode = file.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode, if has_token { 0o600 } else { 0o644 }, "{}", file.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_storage_driver_that_conflicts_with_the_image_store_is_named() {
    let runner = RunnerFixture::new().await;
    runner.install("");
    let info = format!(r#"{{"ServerVersion": "28.5.2", "Driver": "overlay2", "DriverStatus": {CONTAINERD_STORE}}}"#);
    runner.console.install("docker", &format!("echo '{info}'"));
    let settings = r#"{"storage-driver": "overlay2", "features": {"containerd-snapshotter": true}}"#;
    runner.write("image/etc/docker/daemon.json", settings);

    for result in [runner.try_install(""), runner.console.doctor(&[]), runner.install_in_image("docker", "")] {
        let printed = format!("{}{}", result.out, result.err);
        assert!(result.code == Some(1) && printed.contains("`storage-driver`"), "{result:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_node_without_a_token_keeps_job_tokens_from_the_origin() {
    let runner = RunnerFixture::new().await;
    let file = || runner.read("image/etc/containerd/certs.d/ghcr.io/hosts.toml");

    for (options, is_reminded) in [("--no-token", true), ("", false)] {
        let installed = runner.install_in_image("containerd", options);
        assert!(installed.code == Some(0) && !installed.out.contains("DOCKER_AUTH_CONFIG"), "{installed:?}");
        assert_eq!(installed.out.contains("nerdctl"), is_reminded, "{installed:?}");
        let enforcing = file();
        assert_eq!([enforcing.contains("authorization"), enforcing.contains("ghcr.io")], [!is_reminded; 2]);

        let switched = runner.client_config("mode fallback --root image");
        assert_eq!(switched.out.contains("DOCKER_AUTH_CONFIG"), is_reminded, "{switched:?}");
        assert!(file().contains(r#"server = "https://ghcr.io""#));

        runner.client_config("mode enforce --root image");
        assert_eq!(file(), enforcing);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn docker_in_docker_gets_only_registry_settings_and_keeps_the_folder_that_pods_mount() {
    let runner = RunnerFixture::new().await;
    runner.console.does(&["upstream", "create", "plain", "http://plain.example", "--no-test", "--yes"]);
    let url = runner.url_for_containers();
    let folder = runner.console.env.path("image/etc/docker-in-docker/certs.d");

    let stopped = runner.install_in_image("dind", &url);
    assert!(stopped.code == Some(1) && stopped.err.contains("`--insecure-registry`"), "{stopped:?}");

    assert_eq!(runner.install_in_image("dind", &format!("{url} --exclude plain.example")).code, Some(0));
    assert!(files(&runner.console.env.path("image")).iter().all(|file| file.starts_with(&folder)));

    runner.client_config("remove dind --root image");
    assert!(folder.is_dir() && files(&folder).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_in_fallback_mode_gets_the_folder_that_pods_mount_while_the_server_is_down() {
    let runner = RunnerFixture::new().await;
    runner.console.roadstead.signal(Signal::KILL);

    for (options, has_folder) in [("enforce", false), ("fallback --dry-run", false), ("fallback", true)] {
        let result = runner.client_config(&format!("install dind --token-file pool.token --mode {options}"));

        assert_eq!(result.code, Some(1), "{result:?}");
        assert_eq!(runner.console.env.path("etc/docker-in-docker/certs.d").is_dir(), has_folder, "{options}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_with_another_trust_store_gets_the_cas_of_this_machine() {
    let runner = RunnerFixture::new().await.with_tls();
    runner.write("image/etc/hostname", "");
    let install = |client: &str| {
        let line = format!("client-config install {client} --mode enforce --token-file pool.token");
        let mut command = runner.console.command(&line.split(' ').collect::<Vec<_>>());
        command.args(runner.url_for_containers().split(' '));
        let mut command = runner.console.with_test_environment(command);
        command.env("SSL_CERT_FILE", "ca.pem").env_remove("SSL_CERT_DIR");
        let result = said(command);
        assert_eq!(result.code, Some(0), "{result:?}");
    };
    let copies = [
        ("dind", "etc/docker-in-docker/certs.d/ghcr.io", "hosts.toml"),
        ("buildx", "home/.docker/buildx", "buildkitd.default.toml"),
        ("containerd --root image", "image/etc/containerd/certs.d/ghcr.io", "hosts.toml"),
    ];
    let assert_is_trusted = |folder: &str, settings: &str| {
        assert!(runner.read(&format!("{folder}/roadstead-ca.pem")).ends_with(&runner.read("ca.pem")), "{folder}");
        assert!(runner.read(&format!("{folder}/{settings}")).contains("roadstead-ca.pem"), "{folder}");
    };

    install("docker");
    assert!(!runner.read(HUB_FILE).contains("roadstead-ca.pem"));
    for (client, folder, settings) in copies {
        install(client);
        assert_is_trusted(folder, settings);
    }

    // The copies are no option that an outage would have to refuse.
    runner.console.roadstead.signal(Signal::KILL);
    for (client, folder, settings) in copies {
        install(client);
        assert_is_trusted(folder, settings);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_whose_images_need_signatures_is_named_with_advice_that_works() {
    let policy = json!({
        "default": [{"type": "insecureAcceptAnything"}],
        "transports": {"docker": {"ghcr.io/acme": [{"type": "sigstoreSigned"}]}},
    });

    for file in ["image/etc/containers/policy.json", "image/root/.config/containers/policy.json"] {
        let runner = RunnerFixture::new().await;
        for broken in ["{", "{}"] {
            runner.write(file, broken);
            let stopped = runner.install_in_image("podman", "--yes");
            assert!(stopped.code == Some(1) && stopped.err.contains(file), "{stopped:?}");
        }
        runner.write(file, &policy.to_string());

        let stopped = runner.install_in_image("podman", "");

        assert!(stopped.code == Some(1) && stopped.err.contains("`--exclude ghcr.io`"), "{stopped:?}");
        assert_eq!(files(&runner.console.env.path("image")).len(), 1);
        assert_eq!(runner.install_in_image("podman", "--exclude ghcr.io").code, Some(0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn excluding_a_host_is_not_advised_for_a_file_that_all_hosts_need() {
    let runner = RunnerFixture::new().await;

    for (client, file) in [
        ("buildx", "image/root/.docker/buildx/buildkitd.default.toml"),
        ("podman", "image/etc/containers/registries.conf.d/50-roadstead.conf"),
        ("dind", "image/etc/docker-in-docker/certs.d/_roadstead.token"),
    ] {
        runner.write(file, "# ours");
        let install = || runner.install_in_image(client, &runner.url_for_containers());

        let stopped = install();

        assert!(stopped.err.contains(file) && !stopped.err.contains("--exclude"), "{stopped:?}");
        std::fs::remove_file(runner.console.env.path(file)).unwrap();
        assert_eq!(install().code, Some(0));
    }
}

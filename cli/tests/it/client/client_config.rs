//! `roadstead client-config install` and `remove`, and what `doctor` says about their files. The end-to-end job `runners`
//! covers real engines.

use std::os::unix::fs::PermissionsExt as _;

use roadstead_testkit::files;

use super::console::{CommandOutput, Console, said};

const HUB_FILE: &str = "etc/docker/certs.d/docker.io/hosts.toml";
const GHCR_FILE: &str = "etc/docker/certs.d/ghcr.io/hosts.toml";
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
        console.world.write("pool.token", &console.secret(&["create", "pool"]));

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
        std::fs::read_to_string(self.console.world.path(file)).unwrap()
    }

    fn file_count(&self) -> usize {
        files(&self.console.world.path("etc")).len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn install_writes_a_private_file_for_each_host_and_is_idempotent() {
    let runner = RunnerFixture::new().await;
    assert!(runner.install("--dry-run").contains(&format!("Would create {HUB_FILE}")));
    assert_eq!(runner.file_count(), 0);

    let output = runner.install("");

    for host in ["docker.io", "registry-1.docker.io", "index.docker.io", "registry.hub.docker.com", "ghcr.io"] {
        let path = runner.console.world.path(&format!("etc/docker/certs.d/{host}/hosts.toml"));
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{host}");
    }
    assert_eq!(runner.file_count(), 5, "a loopback address gets no file");
    assert!(output.contains("Mode      enforce") && output.contains("A job's own credentials"), "{output}");
    assert!(!output.contains(&runner.read("pool.token")));
    assert!(runner.install("").starts_with("No files need to change."));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mode_must_be_chosen() {
    let runner = RunnerFixture::new().await;
    assert_eq!(runner.client_config("install docker --token-file pool.token").code, Some(64));

    let output = runner.client_config("install docker --mode fallback --token-file pool.token").out;

    assert!(output.contains("recalls can be bypassed"), "{output}");
    assert!(!runner.read(HUB_FILE).contains("push") && !runner.read(HUB_FILE).contains("no-fallback"));
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_others_are_never_overwritten_or_removed() {
    let runner = RunnerFixture::new().await;
    runner.console.configure("docker/certs.d/ghcr.io/hosts.toml", "# ours");

    let refused = runner.try_install("");
    assert!(refused.code == Some(1) && refused.err.contains(GHCR_FILE), "{refused:?}");
    assert_eq!(runner.file_count(), 1);

    runner.install("--exclude ghcr.io");
    assert!(runner.client_config("remove docker").out.contains(&format!("Removed {HUB_FILE}")));
    assert_eq!((runner.file_count(), &*runner.read(GHCR_FILE)), (1, "# ours"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_is_no_longer_served_loses_its_file_and_keeps_its_certificates() {
    let runner = RunnerFixture::new().await;
    runner.console.configure("docker/certs.d/ghcr.io/ca.crt", "");
    runner.install("");
    assert!(runner.read(GHCR_FILE).contains(r#"ca = ["ca.crt"]"#), "pushes still trust the origin's CA");

    runner.console.does(&["upstream", "delete", "ghcr.io", "--yes"]);

    assert!(runner.install("").starts_with(&format!("Removed {GHCR_FILE}\n\n")));
    assert_eq!(runner.file_count(), 5);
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
    std::fs::create_dir(runner.console.world.path("image")).unwrap();

    for client in ["containerd", "podman"] {
        let result =
            runner.client_config(&format!("install {client} --mode enforce --token-file pool.token --root image"));
        assert_eq!(result.code, Some(0), "{result:?}");
    }

    assert!(runner.read("image/etc/containerd/certs.d/ghcr.io/hosts.toml").contains("header.authorization"));
    assert!(runner.read("image/root/.config/containers/auth.json").contains("auths"));
    for client in ["containerd", "podman"] {
        runner.client_config(&format!("remove {client} --root image"));
    }
    assert_eq!(files(&runner.console.world.path("image")).len() + runner.file_count(), 0);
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
        "refusals are enforced",
        "uses the token `pool`, which expires in 89 days",
    ] {
        assert!(doctor.out.contains(expected), "{expected}: {}", doctor.out);
    }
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
async fn a_podman_login_that_hides_the_pools_token_is_reported() {
    const INSTALL: &str = "install podman --mode enforce --token-file pool.token";
    let runner = RunnerFixture::new().await;
    let console = &runner.console;
    console.install("podman", "exit 1");

    // Installing another token writes a file of the kind that `podman login` leaves in the runtime directory.
    console.world.write("laptop.token", &console.secret(&["create", "laptop"]));
    let first = runner.client_config("install podman --mode enforce --token-file laptop.token");
    assert!(first.code == Some(0) && !first.out.contains("precedence"), "{first:?}");
    let login = console.world.path("run/containers/auth.json");
    std::fs::create_dir_all(login.parent().unwrap()).unwrap();
    std::fs::rename(console.world.path("home/.config/containers/auth.json"), &login).unwrap();

    let installed = runner.client_config(INSTALL).out.replace('\n', " ");
    let report = console.doctor(&[]).out;
    for output in [&installed, &report] {
        assert!(output.contains(&format!("the login in {} takes precedence", login.display())), "{output}");
    }
    assert!(report.contains("uses the token `laptop`") && !report.contains("uses the token `pool`"), "{report}");

    let mut doctor = console.with_test_environment(console.command(&["doctor"]));
    doctor.env("REGISTRY_AUTH_FILE", &login).env("XDG_RUNTIME_DIR", console.world.path("absent"));
    let report = said(doctor).out;
    assert!(report.contains("uses the token `laptop`") && report.contains("REGISTRY_AUTH_FILE"), "{report}");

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

    // podman finds the pool's token before it gets to Docker's file.
    std::fs::create_dir_all(console.world.path("home/.docker")).unwrap();
    console.world.write("home/.docker/config.json", "{");
    let doctor = console.doctor(&[]);
    assert!(doctor.code == Some(0) && doctor.out.contains("uses the token `pool`"), "{doctor:?}");

    let login = console.world.path("run/containers/auth.json");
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

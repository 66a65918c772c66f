//! `roadstead-loadtest upstream` as scripts use it.

use std::process::Command;

use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::Image;
use roadstead_testkit::Process;

use crate::registry_fixture::client;

const PROGRAM: &str = env!("CARGO_BIN_EXE_roadstead-loadtest");

/// A running program and what it printed until it was ready; killed when dropped.
struct Running {
    process: Process,
    printed: Vec<String>,
}

impl Running {
    fn start(args: &[&str]) -> Self {
        let mut command = Command::new(PROGRAM);
        command.args(["upstream", "--listen", "127.0.0.1:0"]).args(args);
        let process = Process::spawn(command);
        process.printed_line("ready");
        Self { printed: process.printed_so_far().lines().map(str::to_owned).collect(), process }
    }

    fn url(&self) -> &str {
        self.printed[0].split(' ').nth(1).unwrap()
    }
}

#[tokio::test]
async fn it_serves_the_printed_images_and_exits_cleanly() {
    let image = Image::builder(7).layers(&[1000, 2048]).build();
    let program = Running::start(&["--image", "a/b:1=7:1kB,2KiB", "--image", "c:2=8:0"]);
    let printed = program.printed.join("\n");
    assert!(printed.contains(&format!("/a/b:1  {}", image.digest())), "{printed}");
    assert!(printed.contains(&format!("{}  1000 bytes", image.layers()[0].digest())), "{printed}");
    let url = program.url().to_owned();
    let response = client().get(format!("{url}/v2/a/b/manifests/1")).send().await.unwrap();
    assert_eq!(digest_of(&response.bytes().await.unwrap()), image.digest());
    assert_eq!(client().get(format!("{url}/v2/c/manifests/2")).send().await.unwrap().status(), 200);
    program.process.stop();
}

#[tokio::test]
async fn it_serves_a_demo_image_by_default() {
    let program = Running::start(&["--profile", "dhi"]);
    assert!(program.printed.iter().any(|line| line.contains("/library/demo:latest  sha256:")));
    let url = program.url().to_owned();
    assert_eq!(client().get(format!("{url}/v2/")).send().await.unwrap().status(), 401);
    let token = format!("{url}/token?service=registry.docker.io");
    assert_eq!(client().get(&token).send().await.unwrap().status(), 401);
    assert_eq!(client().get(&token).basic_auth("user", Some("secret")).send().await.unwrap().status(), 200);
    program.process.stop();
}

#[tokio::test]
async fn it_serves_tls_and_prints_the_ca_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().display().to_string();
    let program = Running::start(&["--tls", &path]);
    let ca = directory.path().join("ca.pem");
    assert!(program.printed.contains(&format!("CA certificate: {}", ca.display())), "{:?}", program.printed);
    drop(client());
    let trusted = reqwest::Certificate::from_pem(&std::fs::read(&ca).unwrap()).unwrap();
    let client = reqwest::Client::builder().no_proxy().tls_certs_only([trusted]).build().unwrap();
    let response = client.get(format!("{}/v2/", program.url())).send().await.unwrap();
    assert_eq!(response.status(), 200);
    program.process.stop();
}

#[tokio::test]
async fn a_profile_can_be_combined_with_other_options() {
    let args = ["--profile", "harbor", "--basic-auth", "u:p", "--control-listen", "127.0.0.1:0"];
    let program = Running::start(&args);
    let printed = program.printed.join("\n");
    assert!(printed.contains("/proxy/library/demo:latest  sha256:"), "{printed}");
    let url = program.url().to_owned();
    let challenged = client().get(format!("{url}/v2/")).send().await.unwrap();
    assert_eq!(challenged.headers()["www-authenticate"], "Basic realm=\"synthetic\"");
    let control = program.printed.iter().find_map(|line| line.strip_prefix("control API: ")).unwrap();
    assert_eq!(client().post(format!("{control}down")).send().await.unwrap().status(), 204);
    assert!(client().get(format!("{url}/v2/")).send().await.is_err());
    program.process.stop();
}

#[test]
fn bad_usage_has_its_own_exit_code() {
    for args in [
        &["upstream", "--image", "nonsense"][..],
        &["no-such-command"],
        &["upstream", "--host-name", "registry.test"],
        &["upstream", "--profile", "no-such-registry"],
        &["run", "--scenario", "/no/such/file"],
    ] {
        let output = Command::new(PROGRAM).args(args).output().unwrap();
        assert_eq!(output.status.code(), Some(64), "{args:?}");
        assert!(!output.stderr.is_empty());
    }
    assert_eq!(Command::new(PROGRAM).arg("--help").output().unwrap().status.code(), Some(0));
}

//! Root has configured Docker, and another user runs the commands that read its files.

use roadstead_testkit::Sandbox;

use super::fixture::RunnerFixture;

/// Runs a command line as `nobody`, with a home directory, but without the server's address or a token.
fn as_user(line: &str) -> String {
    format!(
        "cd /run/user; setpriv --reuid 65534 --regid 65534 --clear-groups \
         env -i HOME=/run/user PATH=/run/user:/usr/local/bin:/usr/bin sh -ec '{line}' 2>&1"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn another_user_can_run_doctor_why_and_mode() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    runner.enforce();
    sandbox.fails("docker pull missing:1");
    sandbox.until("roadstead why missing:1");
    sandbox.run(
        "install -d -o 65534 /run/user; install -o 65534 runner.token company.pem /run/user
         install bin/roadstead bin/docker /run/user; chmod 666 /run/docker.sock",
    );
    let server = "--url https://images.example.com --token-file runner.token --ca company.pem";

    let report = sandbox.run(&as_user("roadstead doctor"));
    assert!(report.contains("https://images.example.com is ready") && report.contains("sudo"), "{report}");
    assert!(!report.contains("Permission denied"), "{report}");
    assert!(sandbox.fails(&as_user("roadstead why missing:1")).contains("run this command with sudo"));
    assert!(sandbox.fails(&as_user("roadstead client-config mode fallback")).contains("Only root can switch docker"));

    // With files of their own, the user has a token, and something to switch.
    sandbox.run(&as_user(&format!("roadstead client-config install buildx --mode enforce {server}")));
    assert!(sandbox.run(&as_user("roadstead why missing:1")).contains("The pull failed"));
    let report = sandbox.run(&as_user("roadstead doctor"));
    assert!(report.contains("configured to pull images of"), "{report}");

    let before_root = sandbox.run(&as_user("roadstead client-config mode fallback"));
    assert!(before_root.contains("Clients   buildx") && before_root.contains("Only root"), "{before_root}");
    sandbox.run("roadstead client-config mode fallback");
    let after_root = sandbox.run(&as_user("roadstead client-config mode fallback"));
    assert!(!after_root.contains("Only root"), "{after_root}");

    sandbox.run(&as_user(&format!("roadstead client-config remove buildx; roadstead login {server}")));
    sandbox.run(&as_user("roadstead doctor | grep -q \"is valid and has the reader role\"; roadstead why missing:1"));
}

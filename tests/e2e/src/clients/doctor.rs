//! `roadstead doctor` with real engines.

use roadstead_testkit::{Sandbox, Signal};

use super::content::MULTI;
use super::tools::HOSTS_TOML;
use crate::support::distribution::{ADDRESS, AS_UPSTREAM, Distribution};
use crate::support::engines::{DOCKER_SETTINGS, remove_images, start_containerd, start_docker};
use crate::support::{ADMIN_TOKEN_FILE, GATEWAY};

const ENGINES: [&str; 3] = ["docker", "podman", "containerd"];

/// `doctor` exits with `code`, and one of its lines begins with these words and contains the text.
#[track_caller]
fn says(sandbox: &Sandbox, options: &str, code: i32, beginning: &str, text: &str) {
    let ended = sandbox.output(&format!("roadstead doctor {options}"));
    let matches = |line: &str| line.starts_with(beginning) && line.contains(text);
    assert!(ended.code == Some(code) && ended.printed.lines().any(matches), "{}", ended.output());
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_knows_whether_an_engine_pulls_through_roadstead() {
    let sandbox = Sandbox::new();
    let registry = Distribution::start(&sandbox);
    registry.push_image("library/multi", &["amd64", "arm64"]).await;
    let docker = start_docker(&sandbox, "{}");
    let _containerd = start_containerd(&sandbox);
    let roadstead = sandbox.serve(AS_UPSTREAM);
    sandbox.set("ROADSTEAD_URL", format!("http://{GATEWAY}"));
    sandbox.set("ROADSTEAD_TOKEN", sandbox.read(ADMIN_TOKEN_FILE));
    let pull_with = |engine: &str| {
        sandbox.run(remove_images(engine));
        format!("--pull {MULTI} --with {engine}")
    };
    let until_docker_has_mirror = |mirror: &str| {
        docker.signal(Signal::HUP);
        sandbox.until(&format!("docker info -f '{{{{.RegistryConfig.Mirrors}}}}' | grep -F {mirror}"));
    };

    for engine in ENGINES {
        says(&sandbox, "", 0, &format!("    {engine} "), "no mirror configuration found");
        let by_prefix = format!("{GATEWAY}/all/{MULTI}` was served by Roadstead. This tests the prefix");
        says(&sandbox, &pull_with(engine), 0, "ok  pull ", &by_prefix);
    }

    let only_docker = sandbox.run(&format!("roadstead doctor {}", pull_with("docker")));
    assert!(!only_docker.contains("podman"), "{only_docker}");

    for client in ["docker-mirror", "podman", "containerd"] {
        let file = sandbox.json(&format!("roadstead client-config {client} --output json"));
        sandbox.write(file["path"].as_str().unwrap(), file["content"].as_str().unwrap());
    }
    until_docker_has_mirror(GATEWAY);
    for engine in ENGINES {
        says(&sandbox, "", 0, &format!("ok  {engine} "), "configured to pull images of docker.io");
        says(&sandbox, &pull_with(engine), 0, "ok  pull ", &format!(" docker.io/{MULTI}` was served by Roadstead"));
    }

    // The file still names Roadstead, but the engine has loaded another mirror.
    let printed_settings = sandbox.read(DOCKER_SETTINGS);
    sandbox.write(DOCKER_SETTINGS, &format!(r#"{{"registry-mirrors": ["http://{ADDRESS}"]}}"#));
    until_docker_has_mirror(ADDRESS);
    sandbox.write(DOCKER_SETTINGS, &printed_settings);
    let bypassed = format!(" docker.io/{MULTI}` came from elsewhere");
    says(&sandbox, &pull_with("docker"), 1, "NO  pull ", &bypassed);

    // containerd asks Roadstead first, which refuses.
    let second_host = format!("\n[host.'http://{ADDRESS}']\ncapabilities = ['pull', 'resolve']\n");
    sandbox.write(HOSTS_TOML, &(sandbox.read(HOSTS_TOML) + &second_host));
    sandbox.run("roadstead upstream filter create docker.io 'deny library/multi' --yes");
    says(&sandbox, &pull_with("containerd"), 1, "NO  pull ", &bypassed);
    says(&sandbox, &pull_with("podman"), 1, "NO  pull ", " failed: ");
    roadstead.stop();
}

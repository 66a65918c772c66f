//! The first pull with an imitation of Docker Desktop, whose engine runs in a virtual machine.
//!
//! A real engine runs in another network namespace, and a relay forwards `host.docker.internal` to the host's loopback
//! address.

use roadstead_testkit::documentation::{Text, page};
use roadstead_testkit::network::{OWN_ADDRESS, add_host, add_switch};
use roadstead_testkit::{Process, Sandbox};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::installation::follow;
use crate::support::GATEWAY;
use crate::support::engines::use_given_docker;
use crate::support::public_registries::{self, CA_FILE};

const DESKTOP_HOST: &str = "host.docker.internal:8080";

async fn relay_to_gateway(listener: TcpListener) {
    while let Ok((mut client, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut gateway = TcpStream::connect(GATEWAY).await?;
            copy_bidirectional(&mut client, &mut gateway).await
        });
    }
}

async fn start_docker_desktop(sandbox: &Sandbox, settings: &str) -> Process {
    add_switch();
    add_host("desktop", [10, 0, 0, 2]);
    tokio::spawn(relay_to_gateway(TcpListener::bind((OWN_ADDRESS, 8080)).await.unwrap()));
    sandbox.run(&format!("echo {OWN_ADDRESS} host.docker.internal >>/etc/hosts"));

    // `docker info` reports this name. The original file is a link that leads out of the sandbox.
    sandbox.run("rm /etc/os-release");
    sandbox.write("/etc/os-release", "PRETTY_NAME=\"Docker Desktop\"\n");

    // `ip netns exec` would hide the cgroups from the engine.
    sandbox.write(".docker/daemon.json", settings);
    use_given_docker(sandbox);
    let engine = sandbox.start(
        "dockerd",
        "nsenter --net=/run/netns/desktop dockerd --config-file .docker/daemon.json --bridge=none --iptables=false",
    );
    sandbox.until("docker version");
    engine
}

/// Changes the address in the `docker` commands of a page, as the quick start tells the reader to.
fn for_docker_desktop(text: &Text) -> Text {
    let lines = text
        .0
        .lines()
        .map(|line| if line.contains(" docker ") { line.replace(GATEWAY, DESKTOP_HOST) } else { line.to_owned() });
    Text(lines.collect::<Vec<_>>().join("\n"))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quick_start_works_with_docker_desktop() {
    let sandbox = Sandbox::new();
    let _upstreams = public_registries::start(&sandbox).await;
    let quick_start = page("start/quick-start");
    let _docker = start_docker_desktop(&sandbox, &quick_start.block_after("### With Docker Desktop").0).await;
    let _roadstead = sandbox.serve(&format!("--upstream-ca {CA_FILE}"));

    let refused = sandbox.fails(&format!("docker pull {GATEWAY}/all/library/alpine:3.20"));
    assert!(refused.contains("connection refused"), "{refused}");

    let printed = follow(&sandbox, &for_docker_desktop(&quick_start));
    assert!(printed.split_once("The pull is denied").unwrap().1.contains("end of life"));

    let report = sandbox.run("roadstead doctor --pull library/alpine:3.20 --with docker");
    assert!(report.contains(&format!("{DESKTOP_HOST}/all/library/alpine:3.20` was served by Roadstead")), "{report}");
}

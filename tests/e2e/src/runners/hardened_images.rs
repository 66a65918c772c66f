//! Follows the guides that use Docker Hardened Images, with Docker 28 and stand-ins for four public registries.

use roadstead_testkit::documentation::page;
use roadstead_testkit::{Process, Roadstead, Sandbox};

use super::fixture::{SERVER_ADDRESS, start_docker_28};
use crate::guides::installation::{follow, push, start_server};
use crate::guides::pulled;
use crate::support::public_registries::{self, CA_FILE};

/// Starts the server of "One server", at an address that containers can reach too, and a runner's engine.
fn start_server_and_runner(sandbox: &Sandbox) -> (Roadstead, Process) {
    sandbox.set("HUB_USER", "user");
    sandbox.write("hub.password", "secret");

    sandbox.run("ip address add 10.77.0.1/24 dev lo");
    let roadstead = start_server(sandbox, "", &format!("--listen {SERVER_ADDRESS}:443 --upstream-ca {CA_FILE}"));
    sandbox.run(&format!("sed -i '/images.example.com/s/127.0.0.1/{SERVER_ADDRESS}/' /etc/hosts"));

    (roadstead, start_docker_28(sandbox))
}

#[tokio::test(flavor = "multi_thread")]
async fn one_team_gets_a_hardened_image_under_the_usual_name() {
    let sandbox = Sandbox::new();
    let upstreams = public_registries::start(&sandbox).await;
    let [hub, dhi, ..] = &upstreams[..] else { panic!("there are four registries") };
    let ordinary = push(hub, "library/python", "3.13", 10).await;
    let hardened = push(dhi, "python", "3.13", 11).await;
    let _processes = start_server_and_runner(&sandbox);

    // The team pulls before the rule, tries the replacement, pulls with the rule, and pulls after deleting it.
    let guide = page("guides/hardened-images");
    assert_eq!(pulled(&follow(&sandbox, &guide)), [&ordinary, &hardened, &hardened, &ordinary]);

    sandbox.run("roadstead rule create 'replace library/python:3.13 with dhi.io/python:3.13 for token:shop' --yes");
    let of_another_team = sandbox.run(
        "roadstead token create billing --out billing.token
         roadstead client-config install docker --mode enforce --token-file billing.token
         docker pull python:3.13",
    );
    assert_eq!(pulled(&of_another_team), [&ordinary]);
}

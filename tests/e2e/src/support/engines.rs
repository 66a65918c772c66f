//! The container engines, at their usual sockets and with their usual configuration files.

use roadstead_testkit::{Process, Sandbox};

pub const DOCKER_SETTINGS: &str = "/etc/docker/daemon.json";

/// Starts the Docker engine with this `daemon.json`. It has no network for containers.
pub fn start_docker(sandbox: &Sandbox, settings: &str) -> Process {
    sandbox.write(DOCKER_SETTINGS, settings);
    let engine = sandbox.start(
        "dockerd",
        "dockerd --bridge=none --iptables=false --ip6tables=false --ip-forward=false --ip-masq=false",
    );
    sandbox.until("docker version");
    engine
}

pub fn start_containerd(sandbox: &Sandbox) -> Process {
    sandbox.write("/etc/containerd/config.toml", "version = 2\ndisabled_plugins = ['io.containerd.grpc.v1.cri']\n");
    let engine = sandbox.start("containerd", "containerd");
    sandbox.until("ctr version");
    engine
}

/// The command that removes all images of an engine.
pub fn remove_images(engine: &str) -> &'static str {
    match engine {
        // An image with several names is listed several times.
        "docker" => "docker image ls -aq | sort -u | xargs -r docker image rm -f",
        "podman" => "podman image rm -af",
        "containerd" => "ctr images ls -q | xargs -r ctr images rm --sync",
        _ => unreachable!("{engine} is no engine"),
    }
}

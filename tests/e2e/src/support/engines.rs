//! The container engines, at their usual sockets and with their usual configuration files.

use roadstead_testkit::{Process, Sandbox, repository};

pub const DOCKER_SETTINGS: &str = "/etc/docker/daemon.json";

/// Names a folder with the `dockerd` to test, and optionally with its `docker`, `docker-proxy` and `runc`.
const GIVEN_DOCKER: &str = "ROADSTEAD_TEST_DOCKER";

/// Makes `docker` and `dockerd` the programs of Debian unstable, or those in [`GIVEN_DOCKER`]. `$DOCKER_PACKAGES` then
/// has them in the layout of Debian's packages.
pub fn use_current_docker(sandbox: &Sandbox) {
    let packages = sandbox.path("docker-packages");
    if packages.exists() {
        return;
    }
    sandbox.set("DOCKER_PACKAGES", packages);
    sandbox.run("cp -rs $TOOLS/docker $DOCKER_PACKAGES");

    if let Some(folder) = std::env::var_os(GIVEN_DOCKER) {
        let folder = repository("").join(folder);
        assert!(folder.join("dockerd").is_file(), "{GIVEN_DOCKER} must name a folder with a `dockerd`: {folder:?}");
        sandbox.set("GIVEN", folder);
        sandbox.run(
            r#"for program in $DOCKER_PACKAGES/usr/{bin,sbin}/*; do
                   given=$GIVEN/${program##*/}; if [[ -e $given ]]; then ln -sf "$given" $program; fi
               done
               if [[ -e $GIVEN/runc ]]; then ln -s "$GIVEN/runc" bin/; fi"#,
        );
    }

    sandbox.run(
        "ln -s $DOCKER_PACKAGES/usr/{bin,sbin}/* bin/
         mkdir -p .docker; ln -s $DOCKER_PACKAGES/usr/libexec/docker/cli-plugins .docker/",
    );
}

/// Makes `docker` and `dockerd` the programs in [`GIVEN_DOCKER`]. Without that variable, they stay those of the system.
pub fn use_given_docker(sandbox: &Sandbox) {
    if std::env::var_os(GIVEN_DOCKER).is_some() {
        use_current_docker(sandbox);
    }
}

/// The major version of the `dockerd` that a test would start now.
pub fn docker_version(sandbox: &Sandbox) -> u32 {
    sandbox.run("dockerd --version").split([' ', '.']).nth(2).unwrap().parse().unwrap()
}

/// Starts the Docker engine with this `daemon.json`. It has no network for containers.
pub fn start_docker(sandbox: &Sandbox, settings: &str) -> Process {
    use_given_docker(sandbox);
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

//! Reads and generates the Docker engine's mirror configuration, which is in `daemon.json`.

use std::io;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::{Address, ConfigurationSnippet, HUB, Machine, MirrorState, read_json};

/// The first major version of Docker that accepts a mirror URL with a path. Earlier engines refuse to start with one.
pub(super) const MIRROR_PATH_SINCE: u32 = 25;
/// The first major version of Docker that by default adds `?ns=docker.io` to its requests to a mirror. Earlier versions
/// add the parameter only if they are configured to use containerd's image store.
pub(super) const NAMES_REGISTRY_SINCE: u32 = 29;

/// Whether the engine belongs to Docker Desktop. Returns `false` if the engine is stopped.
pub(super) fn is_desktop(program: &Path) -> bool {
    let output = Command::new(program).args(["info", "--format", "{{.OperatingSystem}}"]).output();
    output.is_ok_and(|output| output.stdout.starts_with(b"Docker Desktop"))
}

/// Reads the engine's `daemon.json`; `None` if it does not exist.
pub(super) fn settings(machine: &Machine, address: &Address) -> io::Result<Option<Value>> {
    match &machine.home {
        Some(home) if address.for_docker_desktop => read_json(&home.join(".docker/daemon.json")),
        _ => read_json(&machine.etc.join("docker/daemon.json")),
    }
}

/// The path of `daemon.json` as it is shown to the user.
fn settings_path(address: &Address) -> &'static str {
    if address.for_docker_desktop { "~/.docker/daemon.json" } else { "/etc/docker/daemon.json" }
}

pub(super) fn leads(settings: Option<&Value>, address: &Address) -> MirrorState {
    let Some(settings) = settings else {
        return MirrorState::Elsewhere(format!("it has no {}", settings_path(address)));
    };

    let listed =
        |name: &str| settings[name].as_array().into_iter().flatten().filter_map(Value::as_str).collect::<Vec<_>>();
    if let Some(path) = listed("registry-mirrors").iter().find_map(|mirror| address.mirror_path(mirror)) {
        return MirrorState::Here { names: vec![HUB.to_owned()], by: "registry-mirrors", path };
    }

    let trusted = address.loopback || !address.plain || listed("insecure-registries").contains(&&*address.host);
    let mut reason = format!("its `registry-mirrors` does not have {}", address.url);
    if !trusted {
        reason += &format!(", and its `insecure-registries` not {}", address.host);
    }
    MirrorState::Elsewhere(reason)
}

/// Whether the installed Docker engine has at least this major version. Returns `true` if the version cannot be
/// determined.
pub(super) fn is_at_least(program: &Path, version: u32) -> bool {
    // The engine is asked first, because the docker CLI may be newer than the engine. The CLI's own version is the
    // fallback while the engine is stopped.
    let queries = [&["version", "--format", "Docker version {{.Server.Version}}"][..], &["--version"]];
    let ask = |arguments| {
        let output = Command::new(program).args(arguments).output().ok()?;
        major_version(&String::from_utf8_lossy(&output.stdout))
    };
    queries.into_iter().find_map(ask).is_none_or(|major| major >= version)
}

/// Extracts the major version from a text such as `Docker version 20.10.24+dfsg1, build 297e128`.
pub(super) fn major_version(said: &str) -> Option<u32> {
    said.strip_prefix("Docker version ")?.split('.').next()?.parse().ok()
}

pub(super) fn paste(address: &Address, with_path: bool) -> ConfigurationSnippet {
    let mirror = if with_path { address.mirror() } else { address.url.clone() };
    let mut settings = json!({ "registry-mirrors": [mirror] });
    if address.plain && !address.loopback {
        settings["insecure-registries"] = json!([address.host]);
    }
    ConfigurationSnippet { path: settings_path(address), content: format!("{settings:#}\n") }
}

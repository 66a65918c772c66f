//! Reads and generates `registries.conf`, the mirror configuration of podman, buildah and skopeo.

use std::io;

use serde::Deserialize;

use super::{Address, ConfigurationSnippet, Machine, MirrorPath, MirrorState, entries, read_toml};

#[derive(Debug, Default, Deserialize)]
struct RegistriesConf {
    #[serde(default, rename = "registry")]
    registries: Vec<PodmanRegistry>,
}

#[derive(Debug, Deserialize)]
struct PodmanRegistry {
    prefix: Option<String>,
    #[serde(default)]
    location: String,
    #[serde(default, rename = "mirror")]
    mirrors: Vec<PodmanMirror>,
}

#[derive(Debug, Deserialize)]
struct PodmanMirror {
    #[serde(default)]
    location: String,
}

/// Reads the `registries.conf` files that podman uses. The user's own file replaces the one in `/etc`.
pub(super) fn files(machine: &Machine) -> io::Result<Vec<toml::Table>> {
    let own = match (&machine.registries_conf, &machine.home) {
        (Some(named), _) => read_toml(named)?,
        (None, Some(home)) => read_toml(&home.join(".config/containers/registries.conf"))?,
        (None, None) => None,
    };
    let first = match own {
        Some(own) => Some(own),
        None => read_toml(&machine.etc.join("containers/registries.conf"))?,
    };

    let mut files: Vec<toml::Table> = first.into_iter().collect();
    for path in entries(&machine.etc.join("containers/registries.conf.d"))? {
        if path.extension().is_some_and(|extension| extension == "conf") {
            files.extend(read_toml(&path)?);
        }
    }
    Ok(files)
}

pub(super) fn leads(files: &[toml::Table], address: &Address) -> MirrorState {
    let here = |location: &str| {
        location.strip_prefix(&address.host).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };

    let mut names = Vec::new();
    for file in files {
        // A `registries.conf` that does not match the expected version of the format is treated as empty.
        let file: RegistriesConf = file.clone().try_into().unwrap_or_default();
        for registry in file.registries {
            let is_redirected =
                here(&registry.location) && registry.prefix.as_deref().is_some_and(|prefix| !here(prefix));
            let is_mirrored = registry.mirrors.iter().any(|mirror| here(&mirror.location));
            if is_redirected || is_mirrored {
                names.push(registry.prefix.unwrap_or(registry.location));
            }
        }
    }

    if names.is_empty() {
        return MirrorState::Elsewhere(format!("no registry of its registries.conf has a mirror at {}", address.host));
    }
    MirrorState::Here { names, by: "registries.conf", path: MirrorPath::Prefix }
}

pub(super) fn paste(address: &Address) -> ConfigurationSnippet {
    let host = &address.host;
    let prefix = address.prefix();
    let insecure = if address.plain { "insecure = true\n" } else { "" };
    let itself =
        if address.plain { format!("[[registry]]\nlocation = \"{host}\"\n{insecure}\n") } else { String::new() };

    // The snippet redirects `docker.io` with `location`, so that every pull goes through Roadstead. With a
    // `[[registry.mirror]]` table, podman, buildah and skopeo would silently fall back to Docker Hub after a failure.
    // They send no `ns`, so the location ends with the host. Otherwise any upstream could answer for Docker Hub.
    let content =
        format!("{itself}[[registry]]\nprefix = \"docker.io\"\nlocation = \"{prefix}/docker.io\"\n{insecure}");
    ConfigurationSnippet { path: "/etc/containers/registries.conf", content }
}

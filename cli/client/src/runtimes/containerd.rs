//! containerd: a `hosts.toml` for each registry.

use std::io;

use super::{Address, ConfigurationSnippet, Machine, MirrorState, entries, read};

/// Below `/etc`. Contains a folder for each registry.
pub(super) const FOLDER: &str = "containerd/certs.d";
/// The folder for all registries that have none of their own.
pub(crate) const ANY: &str = "_default";

/// Registry and file content of each folder.
pub(super) fn files(machine: &Machine) -> io::Result<Vec<(String, toml::Table)>> {
    let mut files = Vec::new();
    for folder in entries(&machine.etc.join(FOLDER))? {
        let name = folder.file_name().map_or_else(String::new, |name| name.to_string_lossy().into_owned());
        let path = folder.join("hosts.toml");
        if let Some(text) = read(&path)? {
            files.push((name, super::toml(&path, &text)?));
        }
    }
    Ok(files)
}

pub(super) fn leads(files: &[(String, toml::Table)], address: &Address) -> MirrorState {
    let bare = |file: &toml::Table| {
        let hosts = file.get("host").and_then(toml::Value::as_table)?;
        hosts.keys().find_map(|host| address.is_bare(host))
    };
    let here: Vec<(String, bool)> = files.iter().filter_map(|(name, file)| Some((name.clone(), bare(file)?))).collect();
    let is_bare = here.iter().any(|(_, bare)| *bare);
    let names: Vec<String> = here.into_iter().map(|(name, _)| name).collect();
    if names.is_empty() {
        return MirrorState::Elsewhere(format!("no hosts.toml under /etc/containerd/certs.d has {}", address.url));
    }
    MirrorState::Here { names, by: "hosts.toml", bare: is_bare }
}

pub(super) fn paste(address: &Address) -> ConfigurationSnippet {
    ConfigurationSnippet {
        path: "/etc/containerd/certs.d/docker.io/hosts.toml",
        content: hosts_toml(&address.mirror()),
    }
}

/// The `hosts.toml` with which containerd pulls through the virtual registry at `url`, and never from the registry itself.
///
/// `server` is the fallback after any failure, also after a missing token. The table is needed too: containerd 1.6 reads `ca` and
/// `header` only there.
pub fn hosts_toml(url: &str) -> String {
    format!("server = \"{url}\"\n\n[host.\"{url}\"]\n  capabilities = [\"pull\", \"resolve\"]\n")
}

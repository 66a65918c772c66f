//! Reads and generates containerd's mirror configuration, which is one `hosts.toml` file for each registry host.

use std::io;

use super::{Address, ConfigurationSnippet, Machine, MirrorPath, MirrorState, entries, read_toml};

/// containerd's configuration folder, relative to `/etc`. It contains a folder for each registry host.
pub(super) const FOLDER: &str = "containerd/certs.d";
/// The fallback folder in `certs.d`. containerd uses its `hosts.toml` for every registry without a folder of its own.
pub(crate) const ANY: &str = "_default";

/// Reads all `hosts.toml` files. Returns each with the name of its folder, which is the registry host.
pub(super) fn files(machine: &Machine) -> io::Result<Vec<(String, toml::Table)>> {
    let mut files = Vec::new();
    for folder in entries(&machine.etc.join(FOLDER))? {
        let name = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if let Some(file) = read_toml(&folder.join("hosts.toml"))? {
            files.push((name, file));
        }
    }
    Ok(files)
}

pub(super) fn leads(files: &[(String, toml::Table)], address: &Address) -> MirrorState {
    let path_in = |file: &toml::Table| {
        let hosts = file.get("host").and_then(toml::Value::as_table)?;
        hosts.keys().find_map(|host| address.mirror_path(host))
    };
    let (names, paths): (Vec<String>, Vec<MirrorPath>) =
        files.iter().filter_map(|(name, file)| Some((name.clone(), path_in(file)?))).unzip();
    if names.is_empty() {
        return MirrorState::Elsewhere(format!("no hosts.toml under /etc/containerd/certs.d has {}", address.url));
    }

    let path = if paths.contains(&MirrorPath::Root) { MirrorPath::Root } else { MirrorPath::Prefix };
    MirrorState::Here { names, by: "hosts.toml", path }
}

pub(super) fn paste(address: &Address) -> ConfigurationSnippet {
    ConfigurationSnippet {
        path: "/etc/containerd/certs.d/docker.io/hosts.toml",
        content: hosts_toml(&address.mirror()),
    }
}

/// Generates a `hosts.toml` that makes containerd pull through the virtual registry at `url`, and never from the
/// original registry.
///
/// If the mirror in the `[host]` table fails, even for a missing token, containerd falls back to the URL in the
/// `server` key. Both are therefore set to `url`. `server` alone would not be enough, because containerd 1.6 reads the
/// keys `ca` and `header` only in a `[host]` table.
pub fn hosts_toml(url: &str) -> String {
    format!("server = \"{url}\"\n\n[host.\"{url}\"]\n  capabilities = [\"pull\", \"resolve\"]\n")
}

//! Reads and generates `registries.conf`, the mirror configuration of podman, buildah and skopeo.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use roadstead_proto::image::namespace::{HUB, Namespace};
use serde::Deserialize;

use super::podman_login::{PodmanLogin, unused_token_warning};
use super::{Address, HostRoute, Machine, Mode, entries, read_toml};

pub(crate) const FILE_NAME: &str = "registries.conf";
/// The folder with a user's own configuration, relative to the home directory.
pub(crate) const USER_DIR: &str = ".config/containers";
/// The file in [`USER_DIR`] with logins that survive a reboot. `podman login` writes to another one.
pub(crate) const AUTH_FILE: &str = "auth.json";

#[derive(Debug, Deserialize)]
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

/// Whether the user has a `registries.conf`, which makes podman ignore everything in `/etc/containers`.
pub(crate) fn ignores_system_files(machine: &Machine) -> bool {
    let has_own_file = machine.home.as_ref().is_some_and(|home| home.join(USER_DIR).join(FILE_NAME).exists());
    has_own_file && machine.registries_conf.is_none()
}

/// The files that podman reads, in order. A later file overrides an earlier one.
fn files(machine: &Machine) -> io::Result<Vec<PathBuf>> {
    let system = (!ignores_system_files(machine)).then(|| machine.etc.join("containers"));
    let user = machine.home.as_ref().map(|home| home.join(USER_DIR));
    let folders: Vec<_> = system.into_iter().chain(user).collect();

    let main = machine.registries_conf.clone().or_else(|| Some(folders.first()?.join(FILE_NAME)));
    let mut files = Vec::from_iter(main);
    for folder in folders {
        let drop_ins = entries(&folder.join("registries.conf.d"))?;
        files.extend(drop_ins.into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "conf")));
    }
    Ok(files)
}

/// Reads the routes to the server at `address`.
pub(super) fn routes(machine: &Machine, address: &Address) -> io::Result<Vec<HostRoute>> {
    let mut registries = BTreeMap::new();
    for path in files(machine)? {
        for registry in read_toml::<RegistriesConf>(&path)?.into_iter().flat_map(|file| file.registries) {
            registries.insert(registry.prefix.clone().unwrap_or_else(|| registry.location.clone()), registry);
        }
    }

    let path_in = |location: &str| address.path_in(&format!("{}://{location}", address.scheme()));

    let mut routes = Vec::new();
    for (host, registry) in registries {
        let mirrors = registry.mirrors.iter().map(|mirror| &mirror.location);
        let paths: Vec<_> = mirrors.chain([&registry.location]).map(|location| path_in(location)).collect();
        let is_roadstead_itself = path_in(&host).is_some();
        if !is_roadstead_itself && let Some(path) = paths.iter().flatten().next() {
            let mode = if paths.contains(&None) { Mode::Fallback } else { Mode::Enforce };
            let login = PodmanLogin::find(&machine.auth_files, &format!("{}/{path}", address.host))?;
            routes.push(HostRoute {
                host,
                path: path.clone(),
                mode,
                token: login.as_ref().and_then(PodmanLogin::token).cloned(),
                login,
                setting: FILE_NAME,
                sends_host: true,
            });
        }
    }
    Ok(routes)
}

/// Explains why podman would not use the token that `client-config install` has stored for the current user. `None` if
/// it would, or if there is no such token.
pub(crate) fn installed_token_warning(machine: &Machine, address: &Address) -> Option<String> {
    let own_file = machine.home.as_ref()?.join(USER_DIR).join(AUTH_FILE);
    let installed = PodmanLogin::read(&own_file, &address.host).ok()??;
    unused_token_warning(&machine.auth_files, &own_file, &address.prefix(), installed.token()?)
}

/// Generates a `registries.conf` that sends the pulls from `hosts` to the virtual registry at `address`.
pub(crate) fn registries_conf(address: &Address, hosts: &[Namespace], mode: Mode) -> String {
    let insecure = if address.is_plain_http { "insecure = true\n" } else { "" };
    let mut tables = Vec::new();
    if address.is_plain_http {
        tables.push(format!("[[registry]]\nlocation = \"{}\"\n{insecure}", address.host));
    }

    for host in hosts {
        // These clients send no `ns`, so the location ends with the host. Otherwise any upstream could answer for it.
        let in_name = if host.is_docker_hub() { HUB } else { host.without_port() };
        let location = format!("location = \"{}/{in_name}\"\n{insecure}", address.prefix());
        tables.push(match mode {
            Mode::Enforce => format!("[[registry]]\nprefix = \"{host}\"\n{location}"),
            Mode::Fallback => format!("[[registry]]\nlocation = \"{host}\"\n\n[[registry.mirror]]\n{location}"),
        });
    }
    tables.join("\n")
}

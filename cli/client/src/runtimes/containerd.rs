//! Finds out whether containerd reads the `hosts.toml` files.

use std::process::Command;

use super::{FileSupport, Machine};

/// The folder with the `hosts.toml` files, relative to `/etc`.
pub(crate) const CERTS_DIR: &str = "containerd/certs.d";

/// The ID of the plugin that serves Kubernetes, and the table with its registry settings in containerd 2 and 1.
const CRI_PLUGIN: &str = "io.containerd.grpc.v1.cri";
const CRI_REGISTRY_TABLES: [&str; 2] = ["io.containerd.cri.v1.images", CRI_PLUGIN];

/// Asks containerd for its effective configuration.
pub(super) fn file_support(machine: &Machine) -> FileSupport {
    let output =
        machine.program("containerd").and_then(|program| Command::new(program).args(["config", "dump"]).output().ok());
    let settings =
        output.filter(|output| output.status.success()).and_then(|output| String::from_utf8(output.stdout).ok());
    match settings.and_then(|text| text.parse().ok()) {
        Some(settings) => support_in(&settings),
        None => FileSupport::Unknown("`containerd config dump` failed".to_owned()),
    }
}

fn support_in(settings: &toml::Table) -> FileSupport {
    let disabled = settings.get("disabled_plugins").and_then(toml::Value::as_array);
    let is_cri = |plugin: &toml::Value| matches!(plugin.as_str(), Some("cri" | CRI_PLUGIN));
    if disabled.is_some_and(|plugins| plugins.iter().any(is_cri)) {
        return FileSupport::Supported;
    }

    let registry_settings = |table: &'static str| Some((table, settings.get("plugins")?.get(table)?.get("registry")?));
    let Some((table, registry)) = CRI_REGISTRY_TABLES.into_iter().find_map(registry_settings) else {
        return FileSupport::Supported;
    };

    let folder = format!("/etc/{CERTS_DIR}");
    let config_path = registry.get("config_path").and_then(toml::Value::as_str).unwrap_or_default();
    if config_path.split(':').any(|path| path.trim_end_matches('/') == folder) {
        return FileSupport::Supported;
    }

    FileSupport::Ignored(format!(
        "containerd is not configured to read {folder} for Kubernetes. In /etc/containerd/config.toml, set \
         `config_path = \"{folder}\"` under `[plugins.\"{table}\".registry]`, and restart containerd"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubernetes_needs_the_config_path() {
        let version_1 = "[plugins.'io.containerd.grpc.v1.cri'.registry]\nconfig_path";
        let version_2 = "[plugins.'io.containerd.cri.v1.images'.registry]\nconfig_path";
        for (settings, is_supported) in [
            (format!("{version_1} = ''"), false),
            (format!("{version_1} = '/etc/containerd/certs.d'"), true),
            (format!("disabled_plugins = ['cri']\n{version_1} = ''"), true),
            (format!("{version_2} = '/var/lib/rancher/k3s/agent/etc/containerd/certs.d'"), false),
            (format!("{version_2} = '/etc/containerd/certs.d:/etc/docker/certs.d'"), true),
        ] {
            assert_eq!(support_in(&settings.parse().unwrap()) == FileSupport::Supported, is_supported, "{settings}");
        }
    }
}

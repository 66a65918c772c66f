//! Finds out whether containerd's configuration lets Kubernetes use the `hosts.toml` files.
//!
//! The running daemon may have loaded another configuration, so only a pull through [`cri`] proves that it does.

use std::io;
use std::path::Path;
use std::process::Command;

use roadstead_proto::image::namespace::HUB;
use roadstead_proto::image_reference::ImageReference;
use toml::{Table, Value};

use super::{FileSupport, Machine, cri, read_toml};

/// The folder with the `hosts.toml` files, relative to `/etc`.
pub(crate) const CERTS_DIR: &str = "containerd/certs.d";
const SETTINGS_FILE: &str = "containerd/config.toml";

/// The ID of the plugin that serves Kubernetes, and the table with its image settings in containerd 2 and 1.
const CRI_PLUGIN: &str = "io.containerd.grpc.v1.cri";
const CRI_TABLES: [&str; 2] = ["io.containerd.cri.v1.images", CRI_PLUGIN];
/// What containerd reads if `config_path` is empty and there are no `mirrors`. `config dump` does not show this default.
const DEFAULT_FOLDERS: &str = "/etc/containerd/certs.d:/etc/docker/certs.d";
/// The version of the configuration format of containerd 2.3.
const DEFAULT_FOLDERS_SINCE: i64 = 4;
const DEFAULT_PAUSE_IMAGE: &str = "registry.k8s.io/pause";

/// The image that holds the namespaces of every pod.
#[derive(Debug)]
pub(crate) struct PauseImage {
    pub(crate) name: String,
    pub(crate) host: String,
}

/// containerd's effective configuration. For a machine image, only its main file.
fn settings(machine: &Machine) -> Option<Table> {
    if machine.is_image {
        return Some(read_toml(&machine.etc.join(SETTINGS_FILE)).ok()?.unwrap_or_default());
    }

    let output = Command::new(machine.program("containerd")?).args(["config", "dump"]).output().ok()?;
    output.status.success().then(|| String::from_utf8(output.stdout).ok()?.parse().ok())?
}

pub(super) fn file_support(machine: &Machine) -> FileSupport {
    if let Some(socket) = cri::bundled_socket(machine) {
        return FileSupport::Ignored(format!(
            "Kubernetes has its own containerd at {}, which does not read /etc/{CERTS_DIR}. For k3s and RKE2, see \
             `roadstead client-config k3s`",
            socket.display()
        ));
    }

    match settings(machine) {
        Some(settings) => support_in(&settings),
        None => FileSupport::Unknown("`containerd config dump` failed".to_owned()),
    }
}

/// What the `config.toml` of a machine image says. The machine may still change it when it boots.
pub(crate) fn file_support_of_image(etc: &Path) -> io::Result<FileSupport> {
    let settings: Table = read_toml(&etc.join(SETTINGS_FILE))?.unwrap_or_default();
    let requirement = match support_in(&settings) {
        FileSupport::Ignored(reason) => reason,
        _ => format!("for Kubernetes, its `config_path` must be /etc/{CERTS_DIR}"),
    };
    Ok(FileSupport::Unknown(requirement))
}

/// `None` if containerd does not serve Kubernetes.
pub(crate) fn pause_image(machine: &Machine) -> Option<PauseImage> {
    let settings = settings(machine).filter(|settings| !is_cri_disabled(settings))?;
    let configured = cri_tables(&settings).find_map(|(_, table)| {
        table.get("pinned_images").and_then(|images| images.get("sandbox")).or(table.get("sandbox_image"))?.as_str()
    });

    let name = configured.filter(|name| !name.is_empty()).unwrap_or(DEFAULT_PAUSE_IMAGE);
    let host = name.parse::<ImageReference>().ok()?.namespace.map_or_else(|| HUB.to_owned(), |host| host.to_string());
    Some(PauseImage { name: name.to_owned(), host })
}

fn is_cri_disabled(settings: &Table) -> bool {
    let disabled = settings.get("disabled_plugins").and_then(Value::as_array);
    disabled.is_some_and(|plugins| plugins.iter().any(|plugin| matches!(plugin.as_str(), Some("cri" | CRI_PLUGIN))))
}

fn cri_tables(settings: &Table) -> impl Iterator<Item = (&'static str, &Value)> {
    CRI_TABLES.into_iter().filter_map(|name| Some((name, settings.get("plugins")?.get(name)?)))
}

fn support_in(settings: &Table) -> FileSupport {
    let found = cri_tables(settings).find_map(|(name, table)| Some((name, table, table.get("registry")?)));
    let Some((name, table, registry)) = found.filter(|_| !is_cri_disabled(settings)) else {
        return FileSupport::Supported;
    };

    // Since 2.1, containerd takes a list for the name of one folder, unless it pulls as it did before.
    let splits_list = pulls_locally(table, registry);
    let folder = format!("/etc/{CERTS_DIR}");
    let version = settings.get("version").and_then(Value::as_integer).unwrap_or_default();
    let config_path = match registry.get("config_path").and_then(Value::as_str).unwrap_or_default() {
        "" if version >= DEFAULT_FOLDERS_SINCE && !has_entries(registry, "mirrors") => DEFAULT_FOLDERS,
        path => path,
    };
    let reads_folder =
        config_path.split(|char| splits_list && char == ':').any(|path| path.trim_end_matches('/') == folder);

    let conflicts = older_settings(registry).join(" and ");
    let problem = match (reads_folder, conflicts.is_empty()) {
        (true, true) => return FileSupport::Supported,
        (true, false) => format!("containerd cannot serve Kubernetes with both `config_path` and {conflicts}"),
        (false, _) => format!("containerd is not configured to read {folder} for Kubernetes"),
    };

    let mut steps = Vec::new();
    if !conflicts.is_empty() {
        steps.push(format!(
            "replace {conflicts} with hosts.toml files, because they cannot be combined with `config_path`"
        ));
    }
    if !reads_folder {
        let only = if config_path.contains(':') { ", without other folders" } else { "" };
        steps.push(format!("set `config_path = \"{folder}\"` under `[plugins.\"{name}\".registry]`{only}"));
    }
    FileSupport::Ignored(format!(
        "{problem}. In /etc/{SETTINGS_FILE}, {}. Then restart containerd",
        steps.join(", and ")
    ))
}

/// Whether the CRI plugin pulls by itself. It also does so if it has a setting that the transfer service lacks.
fn pulls_locally(table: &Value, registry: &Value) -> bool {
    let flag = |key| table.get(key).and_then(Value::as_bool);
    flag("use_local_image_pull").unwrap_or(true)
        || flag("discard_unpacked_layers") == Some(true)
        || flag("image_pull_with_sync_fs") == Some(true)
        || table.get("max_concurrent_downloads").and_then(Value::as_integer).is_some_and(|number| number != 3)
        || ["configs", "auths"].into_iter().any(|key| has_entries(registry, key))
}

fn has_entries(registry: &Value, key: &str) -> bool {
    registry.get(key).and_then(Value::as_table).is_some_and(|entries| !entries.is_empty())
}

/// The settings that keep the CRI plugin from loading once `config_path` is set.
fn older_settings(registry: &Value) -> Vec<&'static str> {
    let entries = |key| registry.get(key).and_then(Value::as_table).into_iter().flat_map(Table::values);

    let mut names = Vec::new();
    if has_entries(registry, "mirrors") {
        names.push("`registry.mirrors`");
    }
    if entries("configs").any(|host| host.get("tls").is_some()) {
        names.push("the `tls` tables of `registry.configs`");
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str = "plugins.'io.containerd.grpc.v1.cri'";
    const VERSION_2: &str = "plugins.'io.containerd.cri.v1.images'";

    #[test]
    fn kubernetes_needs_the_config_path() {
        let list = "registry.config_path = '/etc/containerd/certs.d:/etc/docker/certs.d'";
        for (settings, is_supported) in [
            (format!("[{VERSION_1}]\nregistry.config_path = ''"), false),
            (format!("[{VERSION_1}]\nregistry.config_path = '/etc/containerd/certs.d'"), true),
            (format!("disabled_plugins = ['cri']\n[{VERSION_1}]\nregistry.config_path = ''"), true),
            (
                format!("[{VERSION_2}]\nregistry.config_path = '/var/lib/rancher/k3s/agent/etc/containerd/certs.d'"),
                false,
            ),
            (format!("[{VERSION_1}]\n{list}"), true),
            (format!("[{VERSION_2}]\nuse_local_image_pull = true\n{list}"), true),
            (format!("[{VERSION_2}]\nuse_local_image_pull = false\n{list}"), false),
            (format!("[{VERSION_2}]\nuse_local_image_pull = false\ndiscard_unpacked_layers = true\n{list}"), true),
            (format!("version = 3\n[{VERSION_2}]\nuse_local_image_pull = true\nregistry.config_path = ''"), false),
            (format!("version = 4\n[{VERSION_2}]\nuse_local_image_pull = true\nregistry.config_path = ''"), true),
            (format!("version = 4\n[{VERSION_2}]\nuse_local_image_pull = false\nregistry.config_path = ''"), false),
        ] {
            assert_eq!(support_in(&settings.parse().unwrap()) == FileSupport::Supported, is_supported, "{settings}");
        }
    }

    #[test]
    fn settings_that_cannot_be_combined_with_the_config_path_are_named() {
        for (setting, name) in [
            ("mirrors.'docker.io'.endpoint = []", "registry.mirrors"),
            ("configs.a.tls.ca_file = 'a'", "registry.configs"),
        ] {
            for path in ["", "/etc/containerd/certs.d"] {
                let settings = format!("[{VERSION_1}.registry]\nconfig_path = '{path}'\n{setting}");

                let support = support_in(&settings.parse().unwrap());

                assert!(matches!(&support, FileSupport::Ignored(reason) if reason.contains(name)), "{support:?}");
            }
        }
    }
}

//! Makes the containerd of a machine pull through Roadstead, for as long as this process runs.
//!
//! The `hosts.toml` files have no fallback to the original registry, so they are removed at shutdown. If they stayed
//! after Roadstead is uninstalled, the machine could not pull from these registries any more.
//!
//! Without the files, the machine would bypass every rule and recall. In an upgrade, the chart therefore starts the
//! successor first, and only the last process on a machine removes them.

use std::fs::{File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use reqwest::Url;
use roadstead_cli_common::exit::progress;
use roadstead_client::HostsToml;
use tokio_util::sync::CancellationToken;

use super::flags::Mirror;
use crate::startup::signals;

/// The start of each `hosts.toml` that this command writes. Files without it are never replaced or removed.
const MARK: &str = "# Written by `roadstead kubernetes mirror`";
const FILE: &str = "hosts.toml";

pub(super) async fn run(flags: &Mirror) -> Result<()> {
    let shutdown = CancellationToken::new();
    signals::watch(shutdown.clone()).context("cannot watch for signals")?;

    let presence = Presence::announce(&flags.directory).context(cannot_change(&flags.directory))?;
    let url = resolve_service_name(flags.url.clone())?;
    write_hosts_files(&flags.directory, &flags.registries, &url)?;
    progress(format_args!("containerd pulls from {} through {url}", flags.registries.join(", ")));

    shutdown.cancelled().await;
    presence.leave(&flags.directory).context(cannot_change(&flags.directory))
}

/// A shared lock on containerd's directory, by which the processes on a machine know of each other.
struct Presence(File);

impl Presence {
    fn announce(directory: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(directory)?;
        let lock = File::open(directory)?;
        lock.lock_shared()?;
        Ok(Self(lock))
    }

    /// Removes the files, unless another process still needs them.
    fn leave(self, directory: &Path) -> io::Result<()> {
        self.0.unlock()?;
        match self.0.try_lock() {
            Ok(()) => remove_except(directory, &[]),
            Err(TryLockError::WouldBlock) => Ok(()),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

/// Replaces the DNS name of a Kubernetes Service by its IP address, because containerd does not use the cluster's DNS.
/// The address stays the same for as long as the Service exists.
fn resolve_service_name(mut url: Url) -> Result<Url> {
    if url.domain().is_some_and(|domain| domain.split('.').nth(2) == Some("svc")) {
        let addresses = url.socket_addrs(|| None).context(format!("cannot resolve {url}"))?;
        if let Some(address) = addresses.first() {
            // The result is ignored: `set_ip_host` fails only for URLs that cannot have a host, and this URL has one.
            let _ = url.set_ip_host(address.ip());
        }
    }
    Ok(url)
}

fn write_hosts_files(directory: &Path, registries: &[String], url: &Url) -> Result<()> {
    let path = |registry: &String| directory.join(registry).join(FILE);
    if let Some(registry) = registries.iter().find(|registry| path(registry).exists() && !is_own(&path(registry))) {
        bail!(
            "the machine already has its own hosts.toml for {registry}; remove it, or remove {registry} from \
             machines.mirrors"
        );
    }

    for registry in registries {
        // A pod's login is a token for Roadstead.
        let hosts = HostsToml::enforced(registry, url.as_str()).without_origin();
        let content = format!("{MARK}. Uninstalling the Helm chart removes this file.\n{hosts}");
        let folder = directory.join(registry);
        replace(&folder, &content).context(cannot_change(&folder))?;
    }

    // If an earlier run was killed, its `hosts.toml` files are still there. This removes them for the registries that
    // are no longer listed.
    remove_except(directory, registries).context(cannot_change(directory))
}

fn cannot_change(path: &Path) -> String {
    format!("cannot change {}", path.display())
}

/// Replaces `hosts.toml` atomically, because containerd reads the file for each pull.
fn replace(folder: &Path, content: &str) -> io::Result<()> {
    std::fs::create_dir_all(folder)?;
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(content.as_bytes())?;
    file.as_file().set_permissions(std::fs::Permissions::from_mode(0o644))?;
    file.as_file().sync_all()?;
    file.persist(folder.join(FILE))?;
    Ok(())
}

fn remove_except(directory: &Path, registries: &[String]) -> io::Result<()> {
    for folder in std::fs::read_dir(directory)? {
        let folder = folder?;
        let file = folder.path().join(FILE);
        if is_own(&file) && !registries.iter().any(|registry| folder.file_name() == registry.as_str()) {
            std::fs::remove_file(file)?;
            // The registry's folder is removed too: as long as it exists, containerd does not apply the `_default`
            // configuration to that registry. The removal fails harmlessly if the folder contains other files.
            drop(std::fs::remove_dir(folder.path()));
        }
    }
    Ok(())
}

fn is_own(file: &Path) -> bool {
    std::fs::read_to_string(file).is_ok_and(|text| text.starts_with(MARK))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_process_on_a_machine_removes_the_files() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let file = directory.join("docker.io").join(FILE);
        let [old, new] = [(); 2].map(|()| Presence::announce(directory).unwrap());
        write_hosts_files(directory, &["docker.io".to_owned()], &"http://10.96.0.7/all".parse().unwrap()).unwrap();

        old.leave(directory).unwrap();
        assert!(file.exists());
        new.leave(directory).unwrap();
        assert!(!file.exists());
    }

    #[test]
    fn only_its_own_files_are_replaced_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let url = "http://10.96.0.7/all".parse().unwrap();
        let mirror = |registry: &str| write_hosts_files(directory, &[registry.to_owned()], &url);
        replace(&directory.join("quay.io"), "server = 'https://other.example'").unwrap();

        mirror("docker.io").unwrap();
        let content = std::fs::read_to_string(directory.join("docker.io").join(FILE)).unwrap();
        assert!(content.contains("server = \"http://10.96.0.7/all\"") && !content.contains("docker.io"), "{content}");
        assert!(mirror("quay.io").unwrap_err().to_string().contains("has its own hosts.toml for quay.io"));
        mirror("ghcr.io").unwrap();
        let exist = || ["docker.io", "ghcr.io", "quay.io"].map(|registry| directory.join(registry).exists());
        assert_eq!(exist(), [false, true, true]);
        remove_except(directory, &[]).unwrap();
        assert_eq!(exist(), [false, false, true]);
    }
}

//! Makes the containerd of a machine pull through Roadstead, for as long as this process runs.
//!
//! The `hosts.toml` files have no fallback to the original registry, so they are removed at shutdown. If they stayed
//! after Roadstead is uninstalled, the machine could not pull from these registries any more.
//!
//! Without the files, the machine would bypass every rule and recall. In an upgrade, the chart therefore starts the
//! successor first, and only the last process on a machine removes them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use reqwest::Url;
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::saved_logins::host_of;
use roadstead_client::hosts_toml::{
    self, ANY_HOST, DAEMON_SET_MARK, EXCLUSION_FILE, EXCLUSION_TEXT, FILE_NAME, HostsToml, is_of_daemon_set,
};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::text_file;
use tokio_util::sync::CancellationToken;

use super::flags::Mirror;
use crate::startup::signals;

/// How soon a rotated token is noticed. The kubelet itself takes about a minute to update a mounted Secret.
const TOKEN_READ_EVERY: Duration = Duration::from_secs(10);

pub(super) async fn run(flags: &Mirror) -> Result<()> {
    let shutdown = CancellationToken::new();
    signals::watch(shutdown.clone()).context("cannot watch for signals")?;

    let presence = Presence::announce(&flags.directory).context(cannot_change(&flags.directory))?;
    let url = resolve_service_name(flags.url.clone())?;
    let mut token = read_token(flags)?;
    write_files(flags, &url, token.as_ref())?;
    let hosts = if flags.all_hosts { "all hosts".to_owned() } else { flags.registries.join(", ") };
    progress(format_args!("containerd pulls from {hosts} through {url}"));

    while tokio::time::timeout(TOKEN_READ_EVERY, shutdown.cancelled()).await.is_err() {
        let current = read_token(flags)?;
        if current != token {
            token = current;
            write_files(flags, &url, token.as_ref())?;
            progress(format_args!("containerd has the new token"));
        }
    }
    presence.leave(&flags.directory).context(cannot_change(&flags.directory))
}

fn read_token(flags: &Mirror) -> Result<Option<Secret>> {
    let Some(path) = &flags.machine_token_file else { return Ok(None) };
    let token = text_file::secret_in(path).with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(!token.expose().is_empty(), "the key `token` of the Secret in machines.tokenSecret is empty");
    Ok(Some(token))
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
            Ok(()) => remove_except(directory, &BTreeMap::new()),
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

fn write_files(flags: &Mirror, url: &Url, token: Option<&Secret>) -> Result<()> {
    let directory = &flags.directory;
    let files = desired_files(flags, url, token).context(cannot_change(directory))?;
    for path in files.keys() {
        ensure!(
            !path.exists() || is_of_daemon_set(path),
            "the machine already has its own {}; remove it, or leave its host out of machines.mirrors, or turn off \
             machines.allHosts",
            path.strip_prefix(directory).unwrap_or(path).display()
        );
    }

    // `_default` comes last, so that it never applies to a host that has a folder in the end.
    let (last, first): (Vec<_>, Vec<_>) =
        files.iter().partition(|(path, _)| path.starts_with(directory.join(ANY_HOST)));
    for (path, content) in first.into_iter().chain(last) {
        replace(path, content, if token.is_some() { 0o600 } else { 0o644 }).context(cannot_change(path))?;
    }

    // If an earlier run was killed, its files are still there.
    remove_except(directory, &files).context(cannot_change(directory))
}

/// The content of each file, by its path.
fn desired_files(flags: &Mirror, url: &Url, token: Option<&Secret>) -> io::Result<BTreeMap<PathBuf, String>> {
    let mut files = BTreeMap::new();
    let mut hosts: BTreeSet<String> = flags.registries.iter().cloned().collect();
    if flags.all_hosts {
        let excluded = flags.exclude.iter().cloned().flat_map(Namespace::aliases).map(|host| host.to_string());
        let exempt: BTreeSet<String> = excluded.chain([host_of(url)]).filter(|host| !hosts.contains(host)).collect();
        for host in &exempt {
            files.insert(hosts_toml::folder_of(&flags.directory, host).join(EXCLUSION_FILE), EXCLUSION_TEXT.to_owned());
        }

        let with_folder = hosts_toml::hosts_that_need_a_file(&flags.directory, is_of_daemon_set)?;
        hosts.extend(with_folder.difference(&exempt).cloned());
        hosts.insert(ANY_HOST.to_owned());
    }

    for host in &hosts {
        let folder = hosts_toml::folder_of(&flags.directory, host);
        let file = HostsToml::enforced(host, url.as_str());
        let file = match token {
            Some(token) => file.with_token(token.clone()).with_certificates_in(&folder)?,
            // A pod's login is a token for Roadstead.
            None => file.without_origin(),
        };
        files.insert(folder.join(FILE_NAME), file.to_string());
    }
    Ok(files)
}

fn cannot_change(path: &Path) -> String {
    format!("cannot change {}", path.display())
}

/// Replaces a file atomically, because containerd reads it for each pull.
fn replace(path: &Path, content: &str, mode: u32) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    std::fs::create_dir_all(folder)?;
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    write!(file, "{DAEMON_SET_MARK}. Uninstalling the Helm chart removes this file.\n{content}")?;
    file.as_file().set_permissions(std::fs::Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

fn remove_except(directory: &Path, kept: &BTreeMap<PathBuf, String>) -> io::Result<()> {
    let mut folders = vec![directory.join(ANY_HOST)];
    for entry in std::fs::read_dir(directory)? {
        folders.push(entry?.path());
    }

    for folder in folders {
        for file in [FILE_NAME, EXCLUSION_FILE].map(|name| folder.join(name)) {
            if is_of_daemon_set(&file) && !kept.contains_key(&file) {
                std::fs::remove_file(file)?;
                // The registry's folder is removed too: as long as it exists, containerd does not apply the `_default`
                // configuration to that registry. The removal fails harmlessly if the folder contains other files.
                drop(std::fs::remove_dir(&folder));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(directory: &Path, registries: &[&str]) -> Mirror {
        Mirror {
            url: "http://10.96.0.7/all".parse().unwrap(),
            directory: directory.to_owned(),
            machine_token_file: None,
            all_hosts: false,
            exclude: Vec::new(),
            registries: registries.iter().map(|registry| (*registry).to_owned()).collect(),
        }
    }

    fn mirror(directory: &Path, registry: &str) -> Result<()> {
        let flags = flags(directory, &[registry]);
        write_files(&flags, &flags.url, None)
    }

    fn write_own(directory: &Path, file: &str) {
        let path = directory.join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "server = 'https://other.example'").unwrap();
    }

    #[test]
    fn only_the_last_process_on_a_machine_removes_the_files() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let file = directory.join("docker.io").join(FILE_NAME);
        let [old, new] = [(); 2].map(|()| Presence::announce(directory).unwrap());
        mirror(directory, "docker.io").unwrap();

        old.leave(directory).unwrap();
        assert!(file.exists());
        new.leave(directory).unwrap();
        assert!(!file.exists());
    }

    #[test]
    fn only_its_own_files_are_replaced_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        write_own(directory, "quay.io/hosts.toml");

        mirror(directory, "docker.io").unwrap();
        let content = std::fs::read_to_string(directory.join("docker.io").join(FILE_NAME)).unwrap();
        assert!(content.contains("server = \"http://10.96.0.7/all\"") && !content.contains("docker.io"), "{content}");
        assert!(mirror(directory, "quay.io").unwrap_err().to_string().contains("has its own quay.io/hosts.toml"));
        mirror(directory, "ghcr.io").unwrap();
        let exist = || ["docker.io", "ghcr.io", "quay.io"].map(|registry| directory.join(registry).exists());
        assert_eq!(exist(), [false, true, true]);
        remove_except(directory, &BTreeMap::new()).unwrap();
        assert_eq!(exist(), [false, false, true]);
    }

    #[test]
    fn all_hosts_include_those_with_a_ca_but_not_the_excluded_ones() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        write_own(directory, "own.example/ca.crt");
        let flags =
            Mirror { all_hosts: true, exclude: vec!["registry.k8s.io".parse().unwrap()], ..flags(directory, &[]) };

        write_files(&flags, &flags.url, Some(&Secret::new("rst_nodes"))).unwrap();

        let file = |host: &str| directory.join(host).join(FILE_NAME);
        assert!(std::fs::read_to_string(file(ANY_HOST)).unwrap().contains("server = \"http://10.96.0.7/all/_direct\""));
        assert_eq!(file(ANY_HOST).metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert!(std::fs::read_to_string(file("own.example")).unwrap().contains("ca = [\"ca.crt\"]"));
        for host in ["registry.k8s.io", "10.96.0.7"] {
            assert!(directory.join(host).is_dir() && !file(host).exists(), "{host}");
        }

        remove_except(directory, &BTreeMap::new()).unwrap();
        assert_eq!(directory.read_dir().unwrap().count(), 1);
    }
}

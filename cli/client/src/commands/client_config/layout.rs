//! Where each client's files are, and what they contain.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::ValueEnum as _;
use rustix::process::geteuid;
use serde_json::json;

use super::managed_files::{MARKER, ManagedFile};
use super::policy_files;
use super::setup::{self, CoveredHost, Setup};
use crate::error::Result;
use crate::runtimes::hosts_toml::{self, ANY_HOST, EXCLUSION_FILE, EXCLUSION_TEXT, HostsToml, OriginTransport};
use crate::runtimes::{
    Machine, Mode, Runtime, buildx, containerd, docker, entries, podman, podman_policy, runner_login,
};

/// The copy of the server's CA. In a host's folder, the extension `.crt` would also make it a CA of the origin.
const CA_FILE: &str = "roadstead-ca.pem";
/// The copy in the folder of the server's own host, which clients find by its extension.
const SERVER_CA_FILE: &str = "roadstead-ca.crt";
const HOST_FILES: [&str; 4] = [hosts_toml::FILE_NAME, CA_FILE, SERVER_CA_FILE, EXCLUSION_FILE];
/// The folder that becomes `/etc/docker/certs.d` in a Docker-in-Docker container, relative to `/etc`. The rest of
/// `/etc/docker` belongs to the job, because a `daemon.json` would change how it builds and what it pushes.
pub(super) const DIND_DIR: &str = "docker-in-docker/certs.d";

/// A client that `install` can configure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Client {
    /// The Docker engine, with its default builder
    Docker,
    /// containerd, including on Kubernetes nodes
    Containerd,
    /// podman, buildah and skopeo
    Podman,
    /// Docker-in-Docker containers, which mount /etc/docker-in-docker/certs.d
    Dind,
    /// The current user's builders from `docker buildx create`
    Buildx,
}

impl Client {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Containerd => "containerd",
            Self::Podman => "podman",
            Self::Dind => "dind",
            Self::Buildx => "buildx",
        }
    }

    /// `None` for a client that runs in a container.
    pub(super) fn runtime(self) -> Option<Runtime> {
        match self {
            Self::Docker => Some(Runtime::Docker),
            Self::Containerd => Some(Runtime::Containerd),
            Self::Podman => Some(Runtime::Podman),
            Self::Dind | Self::Buildx => None,
        }
    }

    /// Whether a pull's login may be meant for Roadstead, although the client gives it to every host that it tries.
    pub(super) fn may_forward_job_tokens(self, setup: &Setup) -> bool {
        self == Self::Containerd && !setup.options.has_token
    }
}

/// Where a client's files are.
pub(super) enum Layout {
    /// Docker and containerd have a folder for each host.
    HostFolders { certs_dir: PathBuf, client: Client },
    /// podman's login always belongs to a user, even if the rest of its configuration applies to all users.
    Podman {
        config_dir: PathBuf,
        is_for_user: bool,
        login_file: PathBuf,
        /// The places of the policies that the user may change. The user's own comes first.
        policies: Vec<PathBuf>,
    },
    Buildx {
        folder: PathBuf,
        /// The path of `folder` on the running machine, which differs while a machine image is built.
        final_folder: PathBuf,
    },
}

impl Layout {
    pub(super) fn of(client: Client, machine: &Machine) -> Result<Self> {
        const NO_HOME: &str = "this client's files belong in the home directory; set HOME";

        Ok(match client {
            Client::Docker => Self::HostFolders { certs_dir: machine.etc.join(docker::CERTS_DIR), client },
            Client::Containerd => Self::HostFolders { certs_dir: machine.etc.join(containerd::CERTS_DIR), client },
            Client::Dind => Self::HostFolders { certs_dir: machine.etc.join(DIND_DIR), client },
            Client::Podman => {
                let user_dir = machine.home.as_ref().context(NO_HOME)?.join(podman::USER_DIR);
                let is_root = machine.is_image || geteuid().is_root();
                let is_for_user = !is_root || podman::ignores_system_files(machine);
                let system_policy = is_root.then(|| podman_policy::system_file(machine));
                Self::Podman {
                    policies: podman_policy::user_file(machine).into_iter().chain(system_policy).collect(),
                    login_file: user_dir.join(runner_login::FILE_NAME),
                    config_dir: if is_for_user { user_dir } else { machine.etc.join("containers") },
                    is_for_user,
                }
            }
            Client::Buildx => {
                let folder = machine.docker_dir.as_ref().context(NO_HOME)?.join("buildx");
                let final_folder = if machine.is_image {
                    PathBuf::from("/root/.docker/buildx")
                } else {
                    std::path::absolute(&folder)?
                };
                Self::Buildx { folder, final_folder }
            }
        })
    }

    /// The places of all clients. A user without a home directory has no files there.
    pub(super) fn all(machine: &Machine) -> impl Iterator<Item = (Client, Self)> {
        Client::value_variants().iter().filter_map(|client| Some((*client, Self::of(*client, machine).ok()?)))
    }

    /// The folder in which the [`Setup`] is stored.
    pub(super) fn setup_folder(&self) -> &Path {
        match self {
            Self::HostFolders { certs_dir: folder, .. }
            | Self::Podman { config_dir: folder, .. }
            | Self::Buildx { folder, .. } => folder,
        }
    }

    /// The desired files. Each comes after the files that it depends on, so that pulls work at every moment.
    pub(super) fn files(&self, setup: &Setup) -> Result<Vec<ManagedFile>> {
        let mut files = match self {
            Self::HostFolders { certs_dir, client } => host_folders(setup, certs_dir, *client)?,
            Self::Podman { config_dir, login_file, .. } => podman_files(setup, config_dir, login_file),
            Self::Buildx { folder, final_folder } => buildx_files(setup, folder, final_folder),
        };
        files.extend(self.policy_files(scopes_for_podman(setup).as_deref())?);
        files.extend(setup.files(self.setup_folder()));

        if matches!(self, Self::Podman { is_for_user: true, .. } | Self::Buildx { .. }) {
            return Ok(files.into_iter().map(ManagedFile::in_home).collect());
        }
        Ok(files)
    }

    /// The policies of podman that a setup changes, if it refuses other hosts.
    pub(super) fn editable_policies(&self) -> Vec<&PathBuf> {
        let Self::Podman { policies, is_for_user, .. } = self else { return Vec::new() };
        let in_use = policies.iter().filter(|policy| policy.exists()).take(if *is_for_user { 1 } else { usize::MAX });
        in_use.filter(|policy| policy_files::is_editable(policy)).collect()
    }

    /// The files that make podman refuse all images outside the `kept` scopes. Without `kept`, they undo that.
    pub(super) fn policy_files(&self, kept: Option<&[String]>) -> Result<Vec<ManagedFile>> {
        let Self::Podman { policies, .. } = self else { return Ok(Vec::new()) };

        let editable = self.editable_policies();
        let mut files = Vec::new();
        for policy in policies {
            files.extend(policy_files::files(policy, kept.filter(|_| editable.contains(&policy)))?);
        }
        Ok(files)
    }

    /// The paths at which an earlier run may have written a file, in the order in which they can be removed.
    pub(super) fn candidates(&self) -> Result<Vec<PathBuf>> {
        let mut paths = match self {
            Self::HostFolders { certs_dir, .. } => {
                // Otherwise, a host would fall to `_default` for a moment.
                let mut paths = in_each_folder(certs_dir, &HOST_FILES)?;
                paths.sort_by_key(|path| !path.starts_with(certs_dir.join(ANY_HOST)));
                paths
            }
            Self::Podman { config_dir, login_file, policies, .. } => {
                let mut paths = vec![config_dir.join(podman::DROP_IN), login_file.clone()];
                paths.extend(policies.iter().map(|policy| policy_files::record_of(policy)));
                paths.extend(in_each_folder(&config_dir.join("certs.d"), &[SERVER_CA_FILE])?);
                paths
            }
            Self::Buildx { folder, .. } => {
                [buildx::SETTINGS_FILE, buildx::POLICY_FILE, CA_FILE].map(|name| folder.join(name)).into()
            }
        };
        paths.extend([setup::SETUP_FILE, setup::TOKEN_FILE].map(|name| self.setup_folder().join(name)));
        Ok(paths)
    }
}

fn in_each_folder(parent: &Path, names: &[&str]) -> Result<Vec<PathBuf>> {
    Ok(entries(parent)?.iter().flat_map(|folder| names.iter().map(|name| folder.join(name))).collect())
}

/// Lets the client verify Roadstead when an image name begins with its host.
fn server_ca(setup: &Setup, certs_dir: &Path) -> Option<ManagedFile> {
    let path = certs_dir.join(setup.address().host).join(SERVER_CA_FILE);
    Some(ManagedFile::commented(path, &setup.authorities()?))
}

fn host_folders(setup: &Setup, certs_dir: &Path, client: Client) -> Result<Vec<ManagedFile>> {
    let mut files = Vec::from_iter(server_ca(setup, certs_dir));
    let mut hosts = setup.hosts.clone();
    if setup.covers_all_hosts() {
        files.extend(setup.exempt_hosts().iter().filter_map(|host| exclusion(certs_dir, host)));
        hosts.push(CoveredHost { name: ANY_HOST.to_owned(), origin: OriginTransport::Tls });
    }

    for CoveredHost { name, origin } in &hosts {
        let folder = hosts_toml::folder_of(certs_dir, name);
        if folder.is_symlink() {
            bail!(
                "nothing was changed: {} is a link, but each host needs a hosts.toml of its own. Replace the link with \
                 a copy, or skip the host with --exclude",
                folder.display()
            );
        }

        let mut hosts = HostsToml {
            origin_transport: *origin,
            knows_referrers: setup.knows_referrers,
            token: setup.token(),
            mode: setup.mode,
            ..HostsToml::enforced(name, &setup.address().mirror()).with_certificates_in(&folder)?
        };
        if setup.mode == Mode::Enforce && client.may_forward_job_tokens(setup) {
            hosts = hosts.without_origin();
        }

        // Each folder has its own copy of the CA, so that it also works where it is mounted into a container.
        let mut in_folder = Vec::new();
        if let Some(pem) = setup.authorities() {
            in_folder.push(ManagedFile::commented(folder.join(CA_FILE), &pem));
            hosts.mirror_ca = Some(CA_FILE);
        }
        let file = ManagedFile::commented(folder.join(hosts_toml::FILE_NAME), &hosts.to_string());
        in_folder.push(if hosts.token.is_some() { file.secret() } else { file });
        files.extend(in_folder.into_iter().map(|file| if name == ANY_HOST { file } else { file.for_one_host() }));
    }
    Ok(files)
}

/// Keeps `_default` from applying to `host`. A link does so already, and may lead to another host's folder.
fn exclusion(certs_dir: &Path, host: &str) -> Option<ManagedFile> {
    let folder = hosts_toml::folder_of(certs_dir, host);
    (!folder.is_symlink()).then(|| ManagedFile::commented(folder.join(EXCLUSION_FILE), EXCLUSION_TEXT))
}

/// The scopes outside which podman must refuse all images. `None` if it should refuse none.
pub(super) fn scopes_for_podman(setup: &Setup) -> Option<Vec<String>> {
    let allowed = setup.allowlist.as_ref()?;
    if setup.mode != Mode::Enforce || !setup.covers_all_hosts() {
        return None;
    }

    // For the hosts that it serves, Roadstead applies the rules itself.
    let hosts = setup.host_names();
    let on_other_hosts = allowed.iter().filter(|scope| !hosts.contains(&scope.split('/').next().unwrap_or_default()));
    Some(
        hosts
            .iter()
            .map(|host| (*host).to_owned())
            .chain(setup.exempt_hosts())
            .chain(on_other_hosts.cloned())
            .collect(),
    )
}

fn podman_files(setup: &Setup, config_dir: &Path, login_file: &Path) -> Vec<ManagedFile> {
    let address = setup.address();
    let mut files = Vec::from_iter(server_ca(setup, &config_dir.join("certs.d")));

    let mut settings = String::new();
    if let Some(token) = setup.token() {
        let login = runner_login::content(&address.host, &token);
        files.push(ManagedFile::commented(login_file.to_owned(), &login).secret().in_home());
        settings = podman::helpers_setting(&setup.credential_helpers);
    }

    settings += &podman::registries_conf(&address, &setup.host_names(), setup.mode);
    files.push(ManagedFile::commented(config_dir.join(podman::DROP_IN), &settings));
    files
}

fn buildx_files(setup: &Setup, folder: &Path, final_folder: &Path) -> Vec<ManagedFile> {
    let (address, hosts) = (setup.address(), setup.host_names());
    let mut files = Vec::new();
    let mut authorities = None;
    if let Some(pem) = setup.authorities() {
        files.push(ManagedFile::commented(folder.join(CA_FILE), &pem));
        authorities = Some(final_folder.join(CA_FILE));
    }

    let settings = buildx::buildkitd_toml(&address, &hosts, authorities.as_deref());
    files.push(ManagedFile::commented(folder.join(buildx::SETTINGS_FILE), &settings));

    // `fallback` has no rules, so that the variable that names the policy can stay set in both modes.
    let mut rules = Vec::new();
    if setup.mode == Mode::Enforce {
        rules = buildx::rules_for_hosts(&address, &hosts);
        if setup.covers_all_hosts() {
            rules.extend(buildx::rules_for_other_hosts(&address, &setup.exempt_hosts()));
        }
    }

    // JSON has no comments, but Buildx ignores unknown keys.
    let policy = json!({"//": MARKER, "rules": rules});
    files.push(ManagedFile::verbatim(folder.join(buildx::POLICY_FILE), format!("{policy:#}\n")));
    files
}

/// The script that gives podman the runner's token. `None` if the user can rely on the one that root has installed.
pub(super) fn podman_helper(machine: &Machine, is_for_user: bool) -> Result<Option<ManagedFile>> {
    let script = |folder: &Path| {
        let content = format!("#!/bin/sh\n# {MARKER}\n{}", runner_login::SCRIPT);
        ManagedFile::verbatim(folder.join(runner_login::PROGRAM), content).executable()
    };

    let installed = system_folders(machine).into_iter().find(|folder| folder.join(runner_login::PROGRAM).is_file());
    if is_for_user {
        if installed.is_some() {
            return Ok(None);
        }
        if let Some(folder) = own_program_folders(machine).next() {
            return Ok(Some(script(folder).in_home()));
        }
        if !machine.is_image && !geteuid().is_root() {
            bail!(
                "nothing was changed: podman needs the script {} in PATH. Run this command as root first, or add a \
                 directory such as ~/.local/bin to PATH",
                runner_login::PROGRAM
            );
        }
    }

    // On some distributions, `sudo` leaves /usr/local/bin out of PATH. On others, /usr/bin is read-only.
    let [local, usual] = system_folders(machine);
    let folder = installed.unwrap_or(if machine.search.contains(&local) { local } else { usual });
    Ok(Some(script(&folder)))
}

/// The scripts that `remove` deletes. That of a running system stays, because podman fails for any user whose
/// configuration names a missing helper.
pub(super) fn removable_helpers(machine: &Machine) -> Vec<PathBuf> {
    if machine.is_image {
        return system_folders(machine).map(|folder| folder.join(runner_login::PROGRAM)).into();
    }
    own_program_folders(machine).map(|folder| folder.join(runner_login::PROGRAM)).collect()
}

fn system_folders(machine: &Machine) -> [PathBuf; 2] {
    ["usr/local/bin", "usr/bin"].map(|folder| machine.root.join(folder))
}

/// The usual directories for a user's own programs, if they are in `PATH`.
fn own_program_folders(machine: &Machine) -> impl Iterator<Item = &PathBuf> {
    let usual: Vec<_> = machine.home.iter().flat_map(|home| [home.join(".local/bin"), home.join("bin")]).collect();
    machine.search.iter().filter(move |folder| usual.contains(folder))
}

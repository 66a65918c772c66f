//! `roadstead client-config install` and `remove`: manage the files with which Docker, containerd or podman sends its
//! pulls to a virtual registry.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use roadstead_api::{Caller, FullRegistry, Role, v1};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::saved_logins::host_of;
use roadstead_cli_common::text_forms::{LINE_WIDTH, wrapped};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image::namespace::Namespace;
use rustix::process::geteuid;
use serde_json::json;
use url::Url;

use super::managed_files::{FilePlan, MARKER, ManagedFile};
use crate::error::{InputError, Result};
use crate::find::{self, Named as _};
use crate::output::{CommandOutput, cell, time};
use crate::runtimes::hosts_toml::{self, HostsToml, OriginTls};
use crate::runtimes::podman_login::unused_token_warning;
use crate::runtimes::{
    Address, FileSupport, InstalledClient, Machine, Mode, Runtime, containerd, docker, entries, podman, remote_hosts,
};

pub(super) const LONG_ABOUT: &str = "\
Configure Docker, containerd or podman on this machine to pull through Roadstead.

Pulls from every host that the registry serves then go through Roadstead under their usual names. Pushes and logins
still go to the origin. No restart is needed.

The token that you run this command with is written to the configuration files, so use the runner pool's token,
which must have the reader role. Run it again after you rotate the token or add an upstream. It never changes a file
that it did not write.";

/// The copy of the server's CA. In a host's folder, the extension `.crt` would also make it a CA of the origin.
const CA_FILE: &str = "roadstead-ca.pem";
const PODMAN_CA_FILE: &str = "roadstead-ca.crt";
const PODMAN_DROP_IN: &str = "registries.conf.d/50-roadstead.conf";

// Not a doc comment: clap would print it.
#[derive(Debug, clap::Args)]
pub(super) struct Target {
    /// The client to configure
    #[arg(value_enum)]
    client: Runtime,
    /// Write the files under this directory instead of /, for example to build a machine image
    #[arg(long, value_name = "DIRECTORY")]
    root: Option<PathBuf>,
    /// Show what would change, without changing anything
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct InstallFlags {
    #[command(flatten)]
    target: Target,
    /// What happens when Roadstead refuses a pull or is unreachable
    #[arg(long, value_enum)]
    mode: Mode,
    /// Do not send pulls from this host through Roadstead; can be repeated
    #[arg(long, value_name = "HOST")]
    exclude: Vec<Namespace>,
    /// Do not store a token; the registry must allow anonymous pulls
    #[arg(long)]
    anonymous: bool,
}

/// Where a client's files are.
enum Layout {
    /// Docker and containerd have a folder for each host.
    HostFolders { certs_dir: PathBuf },
    /// podman's logins always belong to a user, even if the rest of its configuration applies to all users.
    Podman { config_dir: PathBuf, auth_file: PathBuf },
}

/// Everything that goes into the files.
struct ClientSetup {
    address: Address,
    hosts: Vec<Namespace>,
    /// The hosts whose origin has no TLS.
    plain_origins: Vec<String>,
    mode: Mode,
    token: Option<Secret>,
    /// The PEM certificates of the server's private CA.
    authorities: Option<String>,
}

pub(super) async fn install(
    api: &Api,
    flags: &InstallFlags,
    registry: Option<&str>,
    authorities: Option<&Path>,
    machine: &Machine,
) -> Result {
    let InstallFlags { target, mode, exclude, anonymous } = flags;
    let layout = target.layout(machine)?;
    let mut warnings = Vec::from_iter(target.check_client(machine)?);

    let registry = find::registry(api, registry).await?.into_value();
    let pool = if *anonymous { None } else { Some(pool_token(api).await?) };
    ensure!(
        pool.is_some() || !registry.needs_token,
        "registry `{}` needs a token; remove --anonymous",
        cell(registry.name())
    );

    let setup = ClientSetup {
        address: Address::of_registry(api.address(), &registry),
        hosts: served_hosts(&registry, exclude)?,
        plain_origins: plain_origins(api).await?,
        mode: *mode,
        token: if *anonymous { None } else { api.token().cloned() },
        authorities: authorities.map(read_certificates).transpose()?,
    };
    let plan = FilePlan::new(layout.files(&setup)?, layout.candidates()?)?;
    if !target.dry_run {
        plan.apply()?;
    }

    warnings.extend(setup.warnings(target.client));
    // The logins and the environment of this machine do not apply to a machine image.
    if let Layout::Podman { auth_file, .. } = &layout
        && let Some(token) = &setup.token
        && target.root.is_none()
    {
        warnings.extend(unused_token_warning(&machine.auth_files, auth_file, &setup.address.prefix(), token));
    }

    let mut text = format!("{}\n{}", plan.describe(target.dry_run), setup.summary(&registry, pool.as_ref()));
    for warning in &warnings {
        text += &format!("\n{}\n", wrapped(&format!("Warning: {warning}"), LINE_WIDTH).join("\n"));
    }

    let hosts: Vec<_> = setup.hosts.iter().map(Namespace::as_str).collect();
    Ok(CommandOutput::new(text, json!({"files": plan, "mode": mode, "hosts": hosts, "warnings": warnings})))
}

pub(super) fn remove(target: &Target, machine: &Machine) -> Result {
    let layout = target.layout(machine)?;
    let plan = FilePlan::new(Vec::new(), layout.candidates()?)?;
    if !target.dry_run {
        plan.apply()?;
    }

    let mut text = plan.describe(target.dry_run);
    // `podman login --authfile` rewrites the file without the marker, and keeps the pool's token in it.
    if let Layout::Podman { auth_file, .. } = &layout
        && auth_file.exists()
        && !plan.includes(auth_file)
    {
        let path = auth_file.display();
        text += &format!("\nWarning: {path} was kept, because another program wrote it.\n");
        text += "If it contains a login for Roadstead, remove the login with `podman logout --authfile`.\n";
    }
    Ok(CommandOutput::new(text, json!({"files": plan})))
}

/// Checks that the command's own token may be stored on a runner, where jobs may be able to read it.
async fn pool_token(api: &Api) -> Result<Caller> {
    let caller = api.call("check the token", v1::WHOAMI).await?.into_value();
    ensure!(
        caller.token_id.is_some() && caller.role == Role::Reader,
        "`{}` cannot be stored on a runner, which needs a token with the reader role. Create one with `roadstead token \
         create NAME`, and pass it with --token-file",
        cell(&caller.name)
    );
    Ok(caller)
}

/// The hosts that the registry serves, without the excluded ones.
fn served_hosts(registry: &FullRegistry, excluded: &[Namespace]) -> Result<Vec<Namespace>> {
    let mut hosts = remote_hosts(registry);
    if let Some(unknown) = excluded.iter().find(|host| !hosts.contains(host)) {
        let served = registry.mirrors.join(", ");
        bail!(InputError::Invalid(format!("cannot exclude {unknown}: the registry serves only {}", cell(served))));
    }

    hosts.retain(|host| !excluded.iter().any(|other| other.is_same_registry(host)));
    ensure!(
        !hosts.is_empty(),
        "registry `{}` serves no host that could be configured; add an upstream with `roadstead upstream create`, \
         or name the host that an existing one mirrors with `roadstead upstream update UPSTREAM --stands-for HOST`",
        cell(registry.name())
    );
    Ok(hosts)
}

async fn plain_origins(api: &Api) -> Result<Vec<String>> {
    let upstreams = api.list("list upstreams", v1::LIST_UPSTREAMS.unfiltered()).await?;
    let urls = upstreams.iter().filter_map(|upstream| Url::parse(&upstream.common.url).ok());
    Ok(urls.filter(|url| url.scheme() == "http").map(|url| host_of(&url)).collect())
}

/// Reads only the certificates of a PEM file, because it may also contain a private key.
fn read_certificates(path: &Path) -> Result<String> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";

    let pem =
        std::fs::read_to_string(path).map_err(|source| InputError::Authorities { path: path.to_owned(), source })?;
    let bodies = pem.split(BEGIN).skip(1).filter_map(|block| block.split_once(END));
    Ok(bodies.map(|(body, _)| format!("{BEGIN}{body}{END}\n")).collect())
}

impl Target {
    fn etc(&self, machine: &Machine) -> PathBuf {
        self.root.as_ref().map_or_else(|| machine.etc.clone(), |root| root.join("etc"))
    }

    fn layout(&self, machine: &Machine) -> Result<Layout> {
        if let Some(root) = &self.root
            && !root.is_dir()
        {
            bail!(InputError::Invalid(format!("--root {} is not a directory", root.display())));
        }

        let etc = self.etc(machine);
        match self.client {
            Runtime::Docker => Ok(Layout::HostFolders { certs_dir: etc.join(docker::CERTS_DIR) }),
            Runtime::Containerd => Ok(Layout::HostFolders { certs_dir: etc.join(containerd::CERTS_DIR) }),
            Runtime::Podman => {
                let home = match &self.root {
                    Some(root) => root.join("root"),
                    None => machine
                        .home
                        .clone()
                        .context("cannot store podman's login without a home directory; set HOME")?,
                };
                let user_dir = home.join(podman::USER_DIR);
                let is_for_user = match self.root {
                    // A user's own `registries.conf` makes podman ignore the files of the system.
                    Some(_) => user_dir.join(podman::FILE_NAME).exists(),
                    None => !geteuid().is_root() || podman::ignores_system_files(machine),
                };
                Ok(Layout::Podman {
                    auth_file: user_dir.join(podman::AUTH_FILE),
                    config_dir: if is_for_user { user_dir } else { etc.join("containers") },
                })
            }
        }
    }

    /// Fails if the client would ignore the files. The client in a machine image cannot be asked, so that gives a
    /// warning.
    fn check_client(&self, machine: &Machine) -> Result<Option<String>> {
        let name = self.client.name();
        let support = match (&self.root, self.client) {
            (None, _) => match InstalledClient::find(self.client, machine) {
                Some(client) => client.file_support(machine),
                None => FileSupport::Unknown("it is not installed".to_owned()),
            },
            (Some(_), Runtime::Docker) => docker::file_support_of_image(&self.etc(machine))?,
            (Some(_), Runtime::Containerd) => FileSupport::Unknown(format!(
                "for Kubernetes, its `config_path` must be /etc/{}",
                containerd::CERTS_DIR
            )),
            (Some(_), Runtime::Podman) => FileSupport::Supported,
        };

        match support {
            FileSupport::Supported => Ok(None),
            FileSupport::Ignored(reason) => bail!("nothing was changed: {reason}"),
            FileSupport::Unknown(requirement) if self.root.is_some() => {
                Ok(Some(format!("{name} was not checked: {requirement}. Run `roadstead doctor` on a running machine.")))
            }
            FileSupport::Unknown(reason) => bail!(
                "nothing was changed: cannot check whether {name} would read the files, because {reason}. Install and \
                 start it, or skip the check with `--root /`"
            ),
        }
    }
}

impl Layout {
    /// The desired files. Each comes after the files that it depends on, so that pulls work at every moment.
    fn files(&self, setup: &ClientSetup) -> Result<Vec<ManagedFile>> {
        match self {
            Self::HostFolders { certs_dir } => {
                let mut files = Vec::new();
                for host in &setup.hosts {
                    files.extend(setup.host_files(certs_dir, host.as_str())?);
                }
                Ok(files)
            }
            Self::Podman { config_dir, auth_file } => Ok(setup.podman_files(config_dir, auth_file)),
        }
    }

    /// The paths at which an earlier run may have written a file.
    fn candidates(&self) -> Result<Vec<PathBuf>> {
        match self {
            Self::HostFolders { certs_dir } => {
                let folders = entries(certs_dir)?;
                Ok(folders
                    .iter()
                    .flat_map(|folder| [folder.join(hosts_toml::FILE_NAME), folder.join(CA_FILE)])
                    .collect())
            }
            Self::Podman { config_dir, auth_file } => {
                let mut paths = vec![config_dir.join(PODMAN_DROP_IN), auth_file.clone()];
                paths.extend(entries(&config_dir.join("certs.d"))?.iter().map(|folder| folder.join(PODMAN_CA_FILE)));
                Ok(paths)
            }
        }
    }
}

impl ClientSetup {
    fn host_files(&self, certs_dir: &Path, host: &str) -> Result<Vec<ManagedFile>> {
        // Clients use the first of the two folders that exists.
        let portable = hosts_toml::portable_folder_name(host).map(|name| certs_dir.join(name));
        let folder = portable.filter(|folder| folder.exists()).unwrap_or_else(|| certs_dir.join(host));

        let mut hosts = HostsToml {
            origin_tls: OriginTls::in_folder(&folder)?,
            token: self.token.clone(),
            mode: self.mode,
            ..HostsToml::enforced(host, &self.address.mirror())
        };
        if self.plain_origins.iter().any(|plain| plain == host) {
            hosts.origin = format!("http://{host}");
        }

        // Each folder has its own copy of the CA, so that it also works where it is mounted into a container.
        let mut files = Vec::new();
        if let Some(pem) = &self.authorities {
            files.push(ManagedFile::commented(folder.join(CA_FILE), pem));
            hosts.mirror_ca = Some(CA_FILE);
        }
        let file = ManagedFile::commented(folder.join(hosts_toml::FILE_NAME), &hosts.to_string());
        files.push(if self.token.is_some() { file.secret() } else { file });
        Ok(files)
    }

    fn podman_files(&self, config_dir: &Path, auth_file: &Path) -> Vec<ManagedFile> {
        let server = &self.address.host;
        let mut files = Vec::new();
        if let Some(pem) = &self.authorities {
            files.push(ManagedFile::commented(config_dir.join("certs.d").join(server).join(PODMAN_CA_FILE), pem));
        }
        if let Some(token) = &self.token {
            // JSON has no comments, but podman ignores unknown keys.
            let logins = json!({"//": MARKER, "auths": {server: {"auth": hosts_toml::encode_login(token)}}});
            files.push(ManagedFile::verbatim(auth_file.to_owned(), format!("{logins:#}\n")).secret());
        }

        let registries = podman::registries_conf(&self.address, &self.hosts, self.mode);
        files.push(ManagedFile::commented(config_dir.join(PODMAN_DROP_IN), &registries));
        files
    }

    fn summary(&self, registry: &FullRegistry, pool: Option<&Caller>) -> String {
        let token = match pool {
            Some(Caller { name, expires_at: Some(end), .. }) => {
                format!("{}, valid until {} UTC", cell(name), time(end))
            }
            Some(Caller { name, .. }) => cell(name),
            None => "none".to_owned(),
        };
        let mode = match self.mode {
            Mode::Enforce => "enforce: if Roadstead refuses a pull or is unreachable, the pull fails",
            Mode::Fallback => "fallback: if Roadstead refuses a pull or is unreachable, the client uses the origin",
        };
        let hosts: Vec<_> = self.hosts.iter().map(Namespace::as_str).collect();
        let hosts = wrapped(&hosts.join(", "), LINE_WIDTH - 10).join("\n          ");
        format!("Registry  {}\nHosts     {hosts}\nToken     {token}\nMode      {mode}\n", cell(registry.name()))
    }

    fn warnings(&self, client: Runtime) -> Vec<String> {
        let mut warnings = vec![match self.mode {
            Mode::Enforce => {
                "A job's own credentials no longer give access to private images on these hosts. To keep using them, \
                 exclude the host with --exclude, or add an upstream that can read the images."
            }
            Mode::Fallback => {
                "Rules, checks and recalls can be bypassed on this machine. To enforce them, use `--mode enforce`."
            }
        }];
        if self.token.is_some() && self.address.is_plain_http && !self.address.is_loopback {
            warnings.push("The server does not use TLS, so the token is sent unencrypted.");
        }
        if self.token.is_some() && client == Runtime::Podman {
            warnings.push("podman stores logins per user. Run this command as each user that pulls images.");
        }
        warnings.into_iter().map(str::to_owned).collect()
    }
}

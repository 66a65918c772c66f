//! Reads and generates `hosts.toml`, with which containerd and Docker choose where to send the requests for a registry
//! host. Both look for it in `certs.d/HOST/`, or in `certs.d/_default/` if the host has no folder, and read it again for
//! every pull.
//!
//! In `enforce` mode, a file with a token names Roadstead twice. The first entry serves images. The *direct entry* has no
//! token, and redirects the client to the origin of an image that Roadstead may not read, if the rules allow that.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use roadstead_api::NO_FALLBACK_HEADER;
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_proto::configuration::direct_entry::{
    ANNOUNCES_DIRECT_ENTRY, BEFORE_ORIGIN_HEADER, DIRECT_PATH, DirectEntry, TICKET_HEADER,
};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image::namespace::{HUB, Namespace};
use roadstead_proto::text_file;
use serde::{Deserialize, Serialize};

use super::{Address, HostRoute, Mode, entries, is_local, read_toml};

pub const FILE_NAME: &str = "hosts.toml";
/// The folder whose `hosts.toml` applies to every host without a folder of its own.
pub const ANY_HOST: &str = "_default";
/// A file that clients ignore. It keeps a host's folder in place, so that the host is treated as without Roadstead.
pub const EXCLUSION_FILE: &str = "roadstead-excluded";
pub const EXCLUSION_TEXT: &str = "While this directory exists, pulls from its host do not use `_default`.\n";
/// The start of each file that the Helm chart's DaemonSet writes.
pub const DAEMON_SET_MARK: &str = "# Written by `roadstead kubernetes mirror`";

/// How long a client with a fallback waits for a connection to Roadstead. It waits again for every request of a pull,
/// by default for 30 seconds each. This leaves time to repeat one lost packet. containerd before 2.1 ignores it.
const DIAL_TIMEOUT: &str = "1500ms";
const PUSH_ONLY: &str = r#"capabilities = ["push"]"#;
const PULL_ONLY: &str = r#"capabilities = ["pull", "resolve"]"#;
/// An entry without a list also has `referrers`. Docker 29 then asks it during every pull of an image with an
/// attestation, and fails if it is down.
const PULL_AND_PUSH: &str = r#"capabilities = ["pull", "resolve", "push"]"#;

/// The content of a `hosts.toml` that sends pulls to Roadstead, and pushes to the origin.
#[derive(Debug, Clone)]
pub struct HostsToml {
    pub(crate) origin: Origin,
    pub(crate) origin_transport: OriginTransport,
    /// The files with which the client verifies the origin and identifies itself there.
    pub(crate) origin_tls: OriginTls,
    /// The URL of the virtual registry.
    pub(crate) mirror: String,
    /// The file with the CA of Roadstead's certificate, relative to the `hosts.toml`.
    pub(crate) mirror_ca: Option<&'static str>,
    pub(crate) token: Option<Secret>,
    pub(crate) mode: Mode,
    /// Whether the client tells Roadstead that it has no fallback. Only managed files do, because a copy that is
    /// maintained by hand may gain a fallback and keep the claim.
    pub(crate) declares_mode: bool,
    /// Whether the client knows the capability `referrers`. The others ignore a file that names it.
    pub(crate) knows_referrers: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Origin {
    Host(String),
    /// The host in the image's name. A file cannot limit what such an origin is used for.
    AnyHost,
    /// The client must never contact the origin.
    Unused,
}

/// How a client connects to the origin. Anything but verified TLS must come from the machine's own settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OriginTransport {
    Tls,
    /// TLS with any certificate, or else plain HTTP, as for Docker's `insecure-registries`.
    #[serde(alias = "unverified_tls", alias = "plain_http")]
    Insecure,
}

/// The certificate files in a host's folder. Clients use them by their extension, but only until the folder has a
/// `hosts.toml`, which must then name them.
#[derive(Debug, Clone, Default)]
pub(crate) struct OriginTls {
    authorities: Vec<String>,
    /// Pairs of a certificate and its key.
    client_certificates: Vec<Vec<String>>,
}

impl OriginTls {
    fn in_folder(folder: &Path) -> io::Result<Self> {
        let mut tls = Self::default();
        for path in entries(folder)? {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if name.ends_with(".crt") {
                tls.authorities.push(name);
            } else if let Some(stem) = name.strip_suffix(".cert") {
                tls.client_certificates.push(vec![name.clone(), format!("{stem}.key")]);
            }
        }
        Ok(tls)
    }
}

impl HostsToml {
    /// The file for `host`, such as `docker.io` or [`ANY_HOST`], whose pulls go only to the virtual registry at `mirror`.
    pub fn enforced(host: &str, mirror: &str) -> Self {
        let origin = match host {
            ANY_HOST => Origin::AnyHost,
            HUB => Origin::Host("registry-1.docker.io".to_owned()),
            host => Origin::Host(host.to_owned()),
        };
        Self {
            origin,
            origin_transport: OriginTransport::Tls,
            origin_tls: OriginTls::default(),
            mirror: mirror.to_owned(),
            mirror_ca: None,
            token: None,
            mode: Mode::Enforce,
            declares_mode: true,
            knows_referrers: false,
        }
    }

    /// Keeps a pull's login from the origin, at the price that pushes fail. containerd heeds `capabilities` only when it
    /// resolves a name. After a failed download, it tries every host in the file, and signs in there.
    #[must_use]
    pub fn without_origin(self) -> Self {
        Self { origin: Origin::Unused, ..self }
    }

    #[must_use]
    pub fn with_token(self, token: Secret) -> Self {
        Self { token: Some(token), ..self }
    }

    /// Keeps the certificates in the file's `folder` in use.
    ///
    /// # Errors
    /// If the folder exists, but cannot be listed.
    pub fn with_certificates_in(self, folder: &Path) -> io::Result<Self> {
        Ok(Self { origin_tls: OriginTls::in_folder(folder)?, ..self })
    }

    /// Without a token, a pull's login may be a job's token, which no origin must get.
    fn direct_entry(&self) -> Option<DirectEntry> {
        let token = self.token.as_ref()?;
        let has_entry = self.mode == Mode::Enforce && self.origin != Origin::Unused;
        has_entry.then(|| DirectEntry::new(&self.mirror, Some(token.expose())))
    }

    fn write_origin(&self, f: &mut fmt::Formatter<'_>, host: &str) -> fmt::Result {
        // Given `http` and a setting for TLS, clients try TLS first, and then plain HTTP.
        if self.origin_transport == OriginTransport::Insecure || is_local(host) {
            writeln!(f, "server = \"http://{host}\"\nskip_verify = true")?;
        } else {
            writeln!(f, "server = \"https://{host}\"")?;
        }
        writeln!(f, "{}", if self.mode == Mode::Enforce { PUSH_ONLY } else { PULL_AND_PUSH })?;
        self.write_certificates(f, None)
    }

    /// Clients follow a redirect with the settings of the entry that has sent it, so the direct entry needs those for
    /// Roadstead and those for the origin.
    fn write_direct_entry(&self, f: &mut fmt::Formatter<'_>, DirectEntry { url, ticket }: &DirectEntry) -> fmt::Result {
        if self.origin_transport == OriginTransport::Insecure {
            writeln!(f, "\n[host.\"{}\"]\nskip_verify = true", url.replacen("https://", "http://", 1))?;
        } else {
            writeln!(f, "\n[host.\"{url}\"]")?;
        }

        // Without a file of its own, a host can only get pushes through a redirect.
        let capabilities = if self.origin == Origin::AnyHost { PULL_AND_PUSH } else { PULL_ONLY };
        writeln!(f, "{capabilities}\nheader.{TICKET_HEADER} = \"{ticket}\"")?;
        if self.origin != Origin::AnyHost {
            writeln!(f, "header.{BEFORE_ORIGIN_HEADER} = \"true\"")?;
        }
        self.write_certificates(f, self.mirror_ca)
    }

    fn write_certificates(&self, f: &mut fmt::Formatter<'_>, further_authority: Option<&str>) -> fmt::Result {
        let OriginTls { authorities, client_certificates } = &self.origin_tls;
        let authorities: Vec<&str> = authorities.iter().map(String::as_str).chain(further_authority).collect();
        if !authorities.is_empty() {
            writeln!(f, "ca = {}", toml::Value::from(authorities))?;
        }
        if !client_certificates.is_empty() {
            writeln!(f, "client = {}", toml::Value::from(client_certificates.clone()))?;
        }
        Ok(())
    }

    /// Writes the settings for connections to the virtual registry.
    fn write_connection(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.mode == Mode::Fallback {
            writeln!(f, "dial_timeout = \"{DIAL_TIMEOUT}\"")?;
        }
        if let Some(file) = self.mirror_ca {
            writeln!(f, "ca = \"{file}\"")?;
        }
        if let Some(token) = &self.token {
            writeln!(f, "header.authorization = \"Basic {}\"", encode_login(token))?;
        }
        if self.declares_mode && self.mode == Mode::Enforce {
            let value = if self.direct_entry().is_some() { ANNOUNCES_DIRECT_ENTRY } else { "true" };
            writeln!(f, "header.{NO_FALLBACK_HEADER} = \"{value}\"")?;
        }
        Ok(())
    }
}

impl fmt::Display for HostsToml {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direct_entry = self.direct_entry();
        let mut capabilities = PULL_ONLY;

        // The top-level keys describe the host that clients try after all `[host]` tables. Without `server`, they ignore
        // `capabilities` and fall back to the origin. Some versions also do so if there is no `[host]` table.
        match (&self.origin, &direct_entry) {
            (Origin::Host(host), _) => self.write_origin(f, host)?,
            // This only takes the origin's place. Some builds of containerd 1.6 ignore all other top-level keys.
            (Origin::AnyHost, Some(entry)) => writeln!(f, "server = \"{}\"\n{PUSH_ONLY}", entry.url)?,
            (Origin::AnyHost, None) if self.mode == Mode::Fallback => {
                self.write_certificates(f, None)?;
                // This origin has the capability, so it would be the only host that is asked for referrers.
                if self.knows_referrers {
                    capabilities = r#"capabilities = ["pull", "resolve", "referrers"]"#;
                }
            }
            (Origin::AnyHost | Origin::Unused, _) => {
                writeln!(f, "server = \"{}\"\n{PUSH_ONLY}", self.mirror)?;
                self.write_connection(f)?;
            }
        }

        writeln!(f, "\n[host.\"{}\"]\n{capabilities}", self.mirror)?;
        self.write_connection(f)?;

        direct_entry.map_or(Ok(()), |entry| self.write_direct_entry(f, &entry))
    }
}

/// Whether the server at `mirror` has a direct entry. It answers 403 there to a request without a ticket.
pub(crate) async fn has_direct_entry(api: &Api, mirror: &str) -> Result<bool, ApiError> {
    let url = format!("{}/v2/", DirectEntry::new(mirror, None).url);
    let response = api.probe("check the server's direct entry", &url).await?;
    Ok(!matches!(response.status().as_u16(), 401 | 404))
}

/// Encodes a token as the credentials of HTTP basic authentication. Roadstead accepts any user name.
pub(crate) fn encode_login(token: &Secret) -> String {
    STANDARD.encode(format!("ci:{}", token.expose()))
}

/// The token in the credentials of HTTP basic authentication.
pub(super) fn decode_login(encoded: &str) -> Option<Secret> {
    let login = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
    Some(Secret::new(login.split_once(':')?.1))
}

/// The parts of a `hosts.toml` that decide where pulls go.
#[derive(Debug, Deserialize)]
struct HostsFile {
    #[serde(default)]
    server: String,
    #[serde(default)]
    capabilities: Vec<Capability>,
    #[serde(default)]
    header: BTreeMap<String, toml::Value>,
    #[serde(default)]
    host: BTreeMap<String, Endpoint>,
}

#[derive(Debug, Deserialize)]
struct Endpoint {
    #[serde(default)]
    capabilities: Vec<Capability>,
    #[serde(default)]
    header: BTreeMap<String, toml::Value>,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Capability {
    Pull,
    Resolve,
    Push,
    Referrers,
}

impl Endpoint {
    /// Whether pulls are sent there. An empty list means all capabilities.
    fn serves_pulls(&self) -> bool {
        let capabilities = &self.capabilities;
        capabilities.is_empty()
            || capabilities.contains(&Capability::Pull)
            || capabilities.contains(&Capability::Resolve)
    }

    fn token(&self) -> Option<Secret> {
        let (_, value) = self.header.iter().find(|(name, _)| name.eq_ignore_ascii_case("authorization"))?;
        let value = value.as_array().and_then(|values| values.first()).unwrap_or(value);
        match value.as_str()?.split_once(' ')? {
            ("Basic", login) => decode_login(login),
            (_, token) => Some(Secret::new(token)),
        }
    }
}

impl HostsFile {
    /// `None` if the file sends no pulls to the server at `address`.
    fn route(self, host: String, address: &Address) -> Option<HostRoute> {
        let root = if self.server.is_empty() {
            (host.clone(), Endpoint { capabilities: Vec::new(), header: BTreeMap::new() })
        } else {
            (self.server, Endpoint { capabilities: self.capabilities, header: self.header })
        };
        let for_pulls = self.host.into_iter().chain([root]).filter(|(_, endpoint)| endpoint.serves_pulls());
        let (direct_entries, endpoints): (Vec<_>, Vec<_>) =
            for_pulls.partition(|(url, _)| is_direct_entry(url, address));

        let (path, endpoint) = endpoints.iter().find_map(|(url, endpoint)| Some((address.path_in(url)?, endpoint)))?;
        let has_fallback = endpoints.iter().any(|(url, _)| address.path_in(url).is_none());
        Some(HostRoute {
            host,
            path,
            mode: if has_fallback { Mode::Fallback } else { Mode::Enforce },
            token: endpoint.token(),
            login: None,
            setting: FILE_NAME,
            sends_host: true,
            has_direct_entry: !direct_entries.is_empty(),
        })
    }
}

fn is_direct_entry(url: &str, address: &Address) -> bool {
    url.split('/').nth(2) == Some(address.host.as_str()) && url.ends_with(DIRECT_PATH)
}

/// The folder that clients read for `host`. If the host has a port, they first try a name such as
/// `registry.example_5000_`.
pub fn folder_of(certs_dir: &Path, host: &str) -> PathBuf {
    let portable = host.rsplit_once(':').map(|(name, port)| certs_dir.join(format!("{name}_{port}_")));
    portable.filter(|folder| folder.exists()).unwrap_or_else(|| certs_dir.join(host))
}

fn host_of_folder(name: &str) -> String {
    match name.strip_suffix('_').and_then(|rest| rest.rsplit_once('_')) {
        Some((host, port)) => format!("{host}:{port}"),
        None => name.to_owned(),
    }
}

/// The folders of hosts, with those hosts. Clients do not apply [`ANY_HOST`] to them, whatever the folders contain.
pub(crate) fn host_folders(certs_dir: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let with_host = |folder: PathBuf| {
        let host = host_of_folder(folder.file_name()?.to_str()?);
        (folder.is_dir() && Namespace::host(&host).is_ok()).then_some((host, folder))
    };
    Ok(entries(certs_dir)?.into_iter().filter_map(with_host).collect())
}

/// The hosts that would escape [`ANY_HOST`] through their folder, and can be given a file there.
///
/// That leaves out a folder whose `hosts.toml` does not satisfy `is_own`, and one that hosts share through a link: a file
/// there would send the pushes for one host to another.
///
/// # Errors
/// If `certs_dir` exists, but cannot be listed.
pub fn hosts_that_need_a_file(certs_dir: &Path, is_own: impl Fn(&Path) -> bool) -> io::Result<BTreeSet<String>> {
    let folders = host_folders(certs_dir)?;
    let links = folders.iter().map(|(_, folder)| folder).filter(|folder| folder.is_symlink());
    let shared: Vec<PathBuf> = links.filter_map(|link| link.canonicalize().ok()).collect();

    let can_have_file = |host: &String| {
        let folder = folder_of(certs_dir, host);
        let file = folder.join(FILE_NAME);
        let is_shared = folder.canonicalize().is_ok_and(|real| shared.contains(&real));
        !is_shared && (file.symlink_metadata().is_err() || is_own(&file))
    };
    Ok(folders.into_iter().map(|(host, _)| host).filter(can_have_file).collect())
}

/// Whether the Helm chart's DaemonSet has written `file`.
pub fn is_of_daemon_set(file: &Path) -> bool {
    text_file::COMMENTED.open(file).is_ok_and(|text| text.starts_with(DAEMON_SET_MARK))
}

/// Reads the routes to the server at `address` from all `hosts.toml` files below `certs_dir`.
///
/// # Errors
/// If a file cannot be read or is invalid. Clients ignore such a file, and pull from the origin.
pub(super) fn routes(certs_dir: &Path, address: &Address) -> io::Result<Vec<HostRoute>> {
    let mut routes = Vec::new();
    for folder in entries(certs_dir)? {
        let host = host_of_folder(&folder.file_name().unwrap_or_default().to_string_lossy());
        if let Some(file) = read_toml::<HostsFile>(&folder.join(FILE_NAME))? {
            routes.extend(file.route(host, address));
        }
    }
    Ok(routes)
}

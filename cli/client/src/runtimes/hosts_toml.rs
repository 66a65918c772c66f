//! Reads and generates `hosts.toml`, with which containerd and Docker choose where to send the requests for a registry
//! host. Both look for it in `certs.d/HOST/`, and read it again for every pull.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use roadstead_api::NO_FALLBACK_HEADER;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image::namespace::HUB;
use serde::{Deserialize, Serialize};

use super::{Address, HostRoute, Mode, entries, read_toml};

pub(crate) const FILE_NAME: &str = "hosts.toml";
/// The folder whose `hosts.toml` applies to every host without a folder of its own.
pub(crate) const ANY_HOST: &str = "_default";

/// How long a client with a fallback waits for a connection to Roadstead. It waits again for every request of a pull,
/// by default for 30 seconds each. This leaves time to repeat one lost packet. containerd before 2.1 ignores it.
const DIAL_TIMEOUT: &str = "1500ms";
const PUSH_ONLY: &str = r#"capabilities = ["push"]"#;

/// The content of a `hosts.toml` that sends pulls to Roadstead, and pushes to the origin.
#[derive(Debug, Clone)]
pub struct HostsToml {
    /// The host of the origin. `None` if the client must never contact it.
    pub(crate) origin: Option<String>,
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
}

/// How a client connects to the origin. Anything but verified TLS must come from the machine's own settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OriginTransport {
    Tls,
    UnverifiedTls,
    PlainHttp,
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
    pub(crate) fn in_folder(folder: &Path) -> io::Result<Self> {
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
    /// The file for `host`, such as `docker.io`, whose pulls go only to the virtual registry at `mirror`.
    pub fn enforced(host: &str, mirror: &str) -> Self {
        Self {
            origin: Some(if host == HUB { "registry-1.docker.io" } else { host }.to_owned()),
            origin_transport: OriginTransport::Tls,
            origin_tls: OriginTls::default(),
            mirror: mirror.to_owned(),
            mirror_ca: None,
            token: None,
            mode: Mode::Enforce,
            declares_mode: true,
        }
    }

    /// Keeps a pull's login from the origin, at the price that pushes fail. containerd heeds `capabilities` only when it
    /// resolves a name. After a failed download, it tries every host in the file, and signs in there.
    #[must_use]
    pub fn without_origin(self) -> Self {
        Self { origin: None, ..self }
    }

    fn write_origin(&self, f: &mut fmt::Formatter<'_>, origin: &str) -> fmt::Result {
        let scheme = if self.origin_transport == OriginTransport::PlainHttp { "http" } else { "https" };
        writeln!(f, "server = \"{scheme}://{origin}\"")?;
        if self.origin_transport == OriginTransport::UnverifiedTls {
            writeln!(f, "skip_verify = true")?;
        }
        // An entry without a list also has `referrers`. Docker 29 then asks it during every pull of an image with an
        // attestation, and fails if it is down. No entry can name that capability, because older engines reject it.
        match self.mode {
            Mode::Enforce => writeln!(f, "{PUSH_ONLY}")?,
            Mode::Fallback => writeln!(f, r#"capabilities = ["pull", "resolve", "push"]"#)?,
        }

        let OriginTls { authorities, client_certificates } = &self.origin_tls;
        if !authorities.is_empty() {
            writeln!(f, "ca = {}", toml::Value::from(authorities.clone()))?;
        }
        if !client_certificates.is_empty() {
            writeln!(f, "client = {}", toml::Value::from(client_certificates.clone()))?;
        }
        Ok(())
    }

    /// Writes the settings for connections to Roadstead.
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
            writeln!(f, "header.{NO_FALLBACK_HEADER} = \"true\"")?;
        }
        Ok(())
    }
}

impl fmt::Display for HostsToml {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The top-level keys describe the host that clients try after all `[host]` tables. Without `server`, they would
        // ignore `capabilities` and fall back to the origin. Some versions also do so if there is no `[host]` table.
        if let Some(origin) = &self.origin {
            self.write_origin(f, origin)?;
        } else {
            writeln!(f, "server = \"{}\"\n{PUSH_ONLY}", self.mirror)?;
            self.write_connection(f)?;
        }

        writeln!(f, "\n[host.\"{}\"]", self.mirror)?;
        writeln!(f, "capabilities = [\"pull\", \"resolve\"]")?;
        self.write_connection(f)
    }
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
    server: Option<String>,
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
        let root = match self.server {
            Some(url) => (url, Endpoint { capabilities: self.capabilities, header: self.header }),
            None => (host.clone(), Endpoint { capabilities: Vec::new(), header: BTreeMap::new() }),
        };
        let endpoints: Vec<_> =
            self.host.into_iter().chain([root]).filter(|(_, endpoint)| endpoint.serves_pulls()).collect();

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
        })
    }
}

/// The folder that clients read for `host`. If the host has a port, they first try a name such as
/// `registry.example_5000_`.
pub(crate) fn folder_of(certs_dir: &Path, host: &str) -> PathBuf {
    let portable = host.rsplit_once(':').map(|(name, port)| certs_dir.join(format!("{name}_{port}_")));
    portable.filter(|folder| folder.exists()).unwrap_or_else(|| certs_dir.join(host))
}

fn host_of_folder(name: &str) -> String {
    match name.strip_suffix('_').and_then(|rest| rest.rsplit_once('_')) {
        Some((host, port)) => format!("{host}:{port}"),
        None => name.to_owned(),
    }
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

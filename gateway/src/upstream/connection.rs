//! Connection settings by origin: trusted authorities, client certificate and HTTP version. All values are validated.
//!
//! These settings belong to the process and apply by origin, not by upstream. Redirects and token realms lead to
//! origins that no upstream names, and what one origin is shown (above all a client certificate) is never shown to
//! another.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use super::network::NetworkPolicy;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use roadstead_proto::domain::registry::GroupId;
use roadstead_proto::domain::time::Timestamp;
use roadstead_proto::rpc::identity::first_expiry;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use url::Url;

/// Longest silence within an upstream's body. There is no total limit, because a large layer may take hours.
const UPSTREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Settings of the connections to upstreams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transport {
    /// Certificate authorities that are trusted for all origins, besides those of the system.
    pub authorities: Option<Certificates>,
    /// Settings of single origins.
    pub connections: Vec<OriginConnection>,
    /// Which addresses may be connected to.
    pub network: NetworkPolicy,
    /// Longest silence before a response and within a body.
    pub idle_timeout: Duration,
}

impl Default for Transport {
    fn default() -> Self {
        Self {
            authorities: None,
            connections: Vec::new(),
            network: NetworkPolicy::default(),
            idle_timeout: UPSTREAM_IDLE_TIMEOUT,
        }
    }
}

impl Transport {
    /// The same settings for any address. For connections that only an administrator can configure.
    #[must_use]
    pub fn to_any_address(self) -> Self {
        Self { network: NetworkPolicy::open(), ..self }
    }
}

/// The settings of one origin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OriginConnection {
    /// The origin.
    pub host: ConnectionHost,
    /// Its settings.
    pub settings: ConnectionSettings,
    /// With a client certificate, only upstreams of these groups may connect to the origin.
    pub groups: Vec<GroupId>,
}

impl OriginConnection {
    /// Whether a request for an upstream of `group` is refused. It is not sent without the certificate instead, because upstreams with
    /// the same address and account share their content.
    pub(super) fn refuses(&self, url: &Url, group: GroupId) -> bool {
        self.settings.identity.is_some() && self.host.is_host_of(url) && !self.groups.contains(&group)
    }
}

/// Connection settings of an origin. Two origins with equal settings share a client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectionSettings {
    /// Certificate authorities that are trusted besides those for all origins.
    pub authorities: Option<Certificates>,
    /// Client certificate for servers that ask for one.
    pub identity: Option<ClientIdentity>,
    /// The version of HTTP.
    pub http: HttpVersion,
}

/// The version of HTTP.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum HttpVersion {
    /// HTTP/1.1 for blobs, so that each has a connection and thereby a TCP window of its own. HTTP/2 on one connection
    /// for all other requests, which are small and frequent, if the server offers it; otherwise HTTP/1.1.
    #[default]
    Auto,
    /// HTTP/1.1 for everything.
    Http1,
    /// HTTP/2 for everything, without negotiation. The server has to support it, even for `http://` URLs.
    Http2,
}

/// A host with an optional port. Without one, it stands for the default ports of URLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionHost {
    /// In the form that URLs use: lower case, and an IPv6 address in brackets.
    name: String,
    port: Option<u16>,
}

/// The text is not a host with an optional port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected a host or host:port without scheme and path, such as registry.internal:5000")]
pub struct ConnectionHostError;

impl ConnectionHost {
    /// The host in the form that URLs use.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The port, or the default ports of URLs if none is given.
    pub fn ports(&self) -> impl Iterator<Item = u16> + use<> {
        let (configured, defaults) = match self.port {
            Some(port) => (Some(port), &[][..]),
            None => (None, &[443, 80][..]),
        };
        configured.into_iter().chain(defaults.iter().copied())
    }

    /// Whether the settings for this host apply to a URL.
    pub(super) fn is_host_of(&self, url: &Url) -> bool {
        url.host_str() == Some(&*self.name) && self.ports().any(|port| url.port_or_known_default() == Some(port))
    }

    /// Whether an origin belongs to both.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.name == other.name && self.ports().any(|port| other.ports().any(|other_port| port == other_port))
    }
}

impl FromStr for ConnectionHost {
    type Err = ConnectionHostError;

    fn from_str(text: &str) -> Result<Self, ConnectionHostError> {
        // Parsed as a URL, so that the host has the same form as the URLs that it is compared with. Parsing as `http`
        // keeps a port 443, and parsing as `https` keeps a port 80.
        //
        // The URL standard silently removes these characters: `ho\nst`, `/host`, `\host` and `@host` would all be
        // `host`.
        if text.contains(|c: char| c.is_whitespace() || c.is_control() || matches!(c, '/' | '\\' | '@')) {
            return Err(ConnectionHostError);
        }
        let (http, https) = (Url::parse(&format!("http://{text}/")), Url::parse(&format!("https://{text}/")));
        let (Ok(http), Ok(https)) = (http, https) else { return Err(ConnectionHostError) };
        let is_authority = http.path() == "/" && http.username().is_empty() && http.password().is_none();
        let is_host_and_port = is_authority && http.query().is_none() && http.fragment().is_none();
        match http.host_str() {
            Some(name) if is_host_and_port => Ok(Self { name: name.to_owned(), port: http.port().or(https.port()) }),
            _ => Err(ConnectionHostError),
        }
    }
}

impl fmt::Display for ConnectionHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) => write!(f, "{}:{port}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

/// Why a PEM text is invalid. The text is never shown, because it may be a private key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// No certificates.
    #[error("it holds no readable PEM certificate (`-----BEGIN CERTIFICATE-----`)")]
    NoCertificate,
    /// A certificate that cannot be parsed, by its position from 1.
    #[error("its certificate number {0} cannot be parsed")]
    BadCertificate(usize),
    /// No private key.
    #[error(
        "it holds no readable PEM private key (`-----BEGIN PRIVATE KEY-----`, `-----BEGIN RSA PRIVATE KEY-----` or `-----BEGIN EC PRIVATE KEY-----`)"
    )]
    NoKey,
    /// A private key that needs a password.
    #[error("its private key is encrypted: decrypt it with `openssl pkey`, and restrict access to the file")]
    EncryptedKey,
    /// A kind of key that is not supported.
    #[error("its private key has an unsupported type: use ECDSA P-256 or P-384, Ed25519 or RSA")]
    UnusableKey,
    /// The key belongs to another certificate.
    #[error("the private key does not belong to the first certificate of the certificate file")]
    OtherKey,
}

/// Certificates of certificate authorities.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificates(Vec<CertificateDer<'static>>);

impl Certificates {
    /// All certificates of a PEM text.
    pub fn from_pem(pem: &[u8]) -> Result<Self, PemError> {
        let certificates = certificates(pem)?;
        let mut roots = RootCertStore::empty();
        for (number, certificate) in (1..).zip(&certificates) {
            roots.add(certificate.clone()).map_err(|_| PemError::BadCertificate(number))?;
        }
        Ok(Self(certificates))
    }

    /// The earliest time at which one of them expires.
    pub fn expires_at(&self) -> Option<Timestamp> {
        first_expiry(&self.0)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.0.iter()
    }

    pub(super) fn and(&self, others: &Self) -> Self {
        Self(self.iter().chain(others.iter()).cloned().collect())
    }

    /// The certificates alone, without anything else that the text contained.
    pub fn to_pem(&self) -> String {
        self.iter().map(|certificate| section("CERTIFICATE", certificate)).collect()
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} certificates", self.0.len())
    }
}

/// A client certificate with the rest of its chain, and its private key.
#[derive(PartialEq, Eq)]
pub struct ClientIdentity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

impl ClientIdentity {
    /// Reads a certificate, followed by any intermediate ones, and the private key that belongs to it.
    pub fn from_pem(certificate: &[u8], key: &[u8]) -> Result<Self, PemError> {
        let chain = certificates(certificate)?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| {
            let encrypted = key.windows(9).any(|word| word == b"ENCRYPTED");
            if encrypted { PemError::EncryptedKey } else { PemError::NoKey }
        })?;
        let provider = rustls::crypto::ring::default_provider();
        let signing = provider.key_provider.load_private_key(key.clone_key()).map_err(|_| PemError::UnusableKey)?;
        match CertifiedKey::new(chain.clone(), signing).keys_match() {
            Ok(()) => Ok(Self { chain, key }),
            Err(rustls::Error::InconsistentKeys(_)) => Err(PemError::OtherKey),
            Err(_) => Err(PemError::BadCertificate(1)),
        }
    }

    /// The earliest time at which a certificate of the chain expires.
    pub fn expires_at(&self) -> Option<Timestamp> {
        first_expiry(&self.chain)
    }

    /// Key and certificates as one PEM text for the HTTP client, without anything else that the files contained.
    pub(super) fn to_pem(&self) -> String {
        let kind = match &self.key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        let mut pem = section(kind, self.key.secret_der());
        for certificate in &self.chain {
            pem.push_str(&section("CERTIFICATE", certificate));
        }
        pem
    }
}

impl Clone for ClientIdentity {
    fn clone(&self) -> Self {
        Self { chain: self.chain.clone(), key: self.key.clone_key() }
    }
}

impl fmt::Debug for ClientIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientIdentity")
    }
}

fn section(kind: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    // Base64 is ASCII. RFC 7468 has lines of 64 characters.
    let lines: Vec<&str> = (0..text.len()).step_by(64).map(|at| &text[at..text.len().min(at + 64)]).collect();
    format!("-----BEGIN {kind}-----\n{}\n-----END {kind}-----\n", lines.join("\n"))
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let found = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    found.ok().filter(|found| !found.is_empty()).ok_or(PemError::NoCertificate)
}

#[cfg(test)]
#[path = "connection_tests.rs"]
mod tests;

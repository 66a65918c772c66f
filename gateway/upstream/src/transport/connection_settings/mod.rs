//! Validated connection settings for each origin (host and port): trusted certificate authorities, client certificate
//! and HTTP version.
//!
//! The settings are configured per origin and not per upstream, because one upstream uses several origins: it may
//! redirect to a CDN, or have a separate token endpoint. The client certificate of one origin is never presented to
//! another.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use super::private_addresses::NetworkPolicy;
pub use roadstead_https::{Certificates, ClientIdentity, HttpVersion, PemError};
use roadstead_proto::configuration::registry::GroupId;
use url::Url;

/// How long to wait for the next bytes of an upstream's response body. The whole body has no time limit, because a
/// large layer may take hours.
const UPSTREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Settings of the connections to upstreams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transport {
    /// Certificate authorities that are trusted for all origins, besides those of the system.
    pub authorities: Option<Certificates>,
    /// The TLS and HTTP settings that apply only to particular origins.
    pub connections: Vec<OriginConnection>,
    /// Which addresses may be connected to.
    pub network: NetworkPolicy,
    /// How long to wait for the next bytes of a response body.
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
    /// Allows connections to every IP address, including private ones. Use this only for URLs that an administrator has
    /// configured, such as those of identity providers.
    #[must_use]
    pub fn to_any_address(self) -> Self {
        Self { network: NetworkPolicy::open(), ..self }
    }

    /// These settings without any exception for private networks, and without the origins that have a client certificate.
    pub(super) fn public(&self) -> Self {
        let mut public = Self { network: NetworkPolicy::default(), ..self.clone() };
        public.connections.retain(|connection| connection.settings.identity.is_none());
        for connection in &mut public.connections {
            connection.settings.private_blob_redirects = false;
        }
        public
    }
}

/// The TLS and HTTP settings for connections to one host and port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OriginConnection {
    pub host: ConnectionHost,
    pub settings: ConnectionSettings,
    /// The groups (tenants) that may use the client certificate in `settings`. If there is a certificate, other groups
    /// cannot connect to this origin.
    pub groups: Vec<GroupId>,
}

impl OriginConnection {
    /// Whether a request of `group` (a tenant) to `url` must be refused, because the origin has a client certificate
    /// that the group may not use.
    ///
    /// Leaving out the certificate would not be enough. Upstreams with the same URL and account share their cache, so
    /// the group could read content that another group has fetched with the certificate.
    pub(super) fn refuses(&self, url: &Url, group: GroupId) -> bool {
        self.settings.identity.is_some() && self.host.is_host_of(url) && !self.groups.contains(&group)
    }
}

/// Connection settings of an origin. Two origins with equal settings share a client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectionSettings {
    /// Certificate authorities that are trusted for this origin, in addition to the globally trusted ones.
    pub authorities: Option<Certificates>,
    /// Client certificate for servers that ask for one.
    pub identity: Option<ClientIdentity>,
    /// The version of HTTP. With `Auto`, blobs use HTTP/1.1, so that each has a connection and thereby a TCP window of its own.
    pub http: HttpVersion,
    /// Whether the origin's name may resolve to a private address when a blob download is redirected to it.
    pub private_blob_redirects: bool,
}

/// A host with an optional port. Without a port, it matches ports 443 and 80.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionHost {
    /// The host name or IP address in the form that URLs use: lower case, and an IPv6 address in brackets.
    name: String,
    port: Option<u16>,
}

/// The text is not a host with an optional port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected a host or host:port without scheme and path, such as registry.internal:5000")]
pub struct ConnectionHostError;

impl ConnectionHost {
    /// The host without its port.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The ports that this host matches: the configured port, or 443 and 80 if there is none.
    pub fn ports(&self) -> impl Iterator<Item = u16> + use<> {
        let (configured, defaults) = match self.port {
            Some(port) => (Some(port), &[][..]),
            None => (None, &[443, 80][..]),
        };
        configured.into_iter().chain(defaults.iter().copied())
    }

    /// Whether the settings for this host apply to a URL.
    pub(crate) fn is_host_of(&self, url: &Url) -> bool {
        url.host_str() == Some(&*self.name) && self.ports().any(|port| url.port_or_known_default() == Some(port))
    }

    /// Whether the two have a host and port in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.name == other.name && self.ports().any(|port| other.ports().any(|other_port| port == other_port))
    }
}

impl FromStr for ConnectionHost {
    type Err = ConnectionHostError;

    fn from_str(text: &str) -> Result<Self, ConnectionHostError> {
        // The text is parsed as a URL, so that the host is normalised like the hosts of request URLs. It is parsed as
        // both `http` and `https`, because each scheme drops its own default port.
        //
        // Some characters are rejected first, because the URL parser would silently remove them. For example, `ho\nst`,
        // `/host`, `\host` and `@host` would all become `host`.
        if text.contains(|c: char| c.is_whitespace() || c.is_control() || matches!(c, '/' | '\\' | '@')) {
            return Err(ConnectionHostError);
        }

        let http = Url::parse(&format!("http://{text}/"));
        let https = Url::parse(&format!("https://{text}/"));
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

#[cfg(test)]
mod tests;

//! Reads and validates the `[[upstream_connection]]` tables of the configuration file. Each sets the certificates or
//! the HTTP version for connections to one upstream host.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_upstream::transport::connection_settings::{
    Certificates, ClientIdentity, ConnectionHost, ConnectionSettings, HttpVersion, OriginConnection, PemError,
};
use serde::{Deserialize, Serialize};

/// The ID of the group `default`, which a new server creates on its first start.
const FIRST_GROUP: u64 = 1;

/// One `[[upstream_connection]]` table of the configuration file: the TLS and HTTP settings for one upstream host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConnectionTable {
    /// The upstream host that these settings apply to, as `host` or `host:port`.
    host: String,
    /// File with the certificate authorities to trust for this host.
    ca: Option<PathBuf>,
    /// File with the client certificate.
    client_certificate: Option<PathBuf>,
    /// File with the private key of the client certificate.
    client_key: Option<PathBuf>,
    /// The IDs of the groups (tenants) whose upstreams may use the client certificate.
    client_certificate_groups: Option<Vec<u64>>,
    http: Option<Http>,
}

/// The HTTP version to use with an upstream host, as it is written in the configuration file. Converted to
/// [`HttpVersion`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Http {
    /// Blobs are downloaded with HTTP/1.1. Other requests use the HTTP version that the upstream prefers.
    #[serde(rename = "auto")]
    Auto,
    #[serde(rename = "1.1")]
    Http1,
    #[serde(rename = "2")]
    Http2,
}

/// Validates the tables and reads the files that they name.
pub(crate) fn read(tables: &[ConnectionTable]) -> Result<Vec<OriginConnection>> {
    let mut connections: Vec<OriginConnection> = Vec::new();
    for (number, table) in (1..).zip(tables) {
        let host = table.host.parse().with_context(|| format!("host of [[upstream_connection]] number {number}"))?;
        if connections.iter().any(|other| other.host.overlaps(&host)) {
            bail!(
                "two [[upstream_connection]] tables apply to `{host}` (a table without a port applies to ports 443 \
                 and 80); merge them into one"
            );
        }
        connections.push(read_one(host, table)?);
    }
    Ok(connections)
}

fn read_one(host: ConnectionHost, table: &ConnectionTable) -> Result<OriginConnection> {
    let ConnectionTable { host: _, ca, client_certificate, client_key, client_certificate_groups, http } = table;
    if ca.is_none() && client_certificate.is_none() && client_key.is_none() && http.is_none() {
        bail!(
            "[[upstream_connection]] `{host}` sets nothing; add `ca`, `client_certificate` with `client_key`, or `http`"
        );
    }

    let authorities = match ca {
        None => None,
        Some(path) => {
            let pem = read_file(&host, "ca", path)?;
            Some(Certificates::from_pem(&pem).map_err(|error| unusable(&host, "ca", path, error))?)
        }
    };

    let incomplete = |present, missing| {
        anyhow!(
            "[[upstream_connection]] `{host}` has {present} but no {missing}; set both, even if they name the same file"
        )
    };
    let identity = match (client_certificate, client_key) {
        (None, None) => None,
        (Some(certificate), Some(key)) => Some(read_identity(&host, certificate, key)?),
        (Some(_), None) => return Err(incomplete("client_certificate", "client_key")),
        (None, Some(_)) => return Err(incomplete("client_key", "client_certificate")),
    };

    let http = match http {
        None | Some(Http::Auto) => HttpVersion::Auto,
        Some(Http::Http1) => HttpVersion::Http1,
        Some(Http::Http2) => HttpVersion::Http2,
    };
    let groups = client_certificate_groups.as_deref().unwrap_or(&[FIRST_GROUP]).iter().copied().map(GroupId).collect();
    Ok(OriginConnection { host, groups, settings: ConnectionSettings { authorities, identity, http } })
}

fn read_identity(host: &ConnectionHost, certificate: &Path, key: &Path) -> Result<ClientIdentity> {
    let chain = read_file(host, "client_certificate", certificate)?;
    let secret = read_file(host, "client_key", key)?;
    ClientIdentity::from_pem(&chain, &secret).map_err(|error| match error {
        PemError::NoCertificate | PemError::BadCertificate(_) => {
            unusable(host, "client_certificate", certificate, error)
        }
        _ => unusable(host, "client_key", key, error),
    })
}

fn read_file(host: &ConnectionHost, key: &'static str, path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path)
        .with_context(|| format!("cannot read {key} of [[upstream_connection]] `{host}` from {}", path.display()))
}

fn unusable(host: &ConnectionHost, key: &'static str, path: &Path, source: PemError) -> anyhow::Error {
    anyhow!(source).context(format!("{key} of [[upstream_connection]] `{host}`, {}", path.display()))
}

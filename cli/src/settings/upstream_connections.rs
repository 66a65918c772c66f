//! Reads and validates the `[[upstream_connection]]` tables of the configuration file. Each sets the certificates,
//! the HTTP version or the allowed addresses for connections to one upstream host.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::text_file;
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
    /// Whether the host may resolve to a private address when a blob download is redirected to it.
    private_blob_redirects: Option<bool>,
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
    let ConnectionTable {
        host: _,
        ca,
        client_certificate,
        client_key,
        client_certificate_groups,
        http,
        private_blob_redirects,
    } = table;
    let has_certificates = ca.is_some() || client_certificate.is_some() || client_key.is_some();
    if !has_certificates && http.is_none() && private_blob_redirects.is_none() {
        bail!(
            "[[upstream_connection]] `{host}` sets nothing; add `ca`, `client_certificate` with `client_key`, `http`, \
             or `private_blob_redirects`"
        );
    }

    let private_blob_redirects = private_blob_redirects.unwrap_or(false);
    if private_blob_redirects {
        check_private_host(&host)?;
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
    let settings = ConnectionSettings { authorities, identity, http, private_blob_redirects };
    Ok(OriginConnection { host, groups, settings })
}

/// Refuses hosts for `private_blob_redirects` that cannot work, or that would expose more than one bucket.
fn check_private_host(host: &ConnectionHost) -> Result<()> {
    let name = host.name().trim_end_matches('.');
    if name.contains('*') || name.parse::<IpAddr>().is_ok() || name.starts_with('[') {
        bail!("[[upstream_connection]] `{host}` needs an exact host name for private_blob_redirects");
    }

    // At these hosts the path selects the bucket, so a redirect could read any bucket that trusts the private network.
    let is_at_aws = name.ends_with(".amazonaws.com") || name.ends_with(".amazonaws.com.cn");
    let is_s3_label = |label: &str| label == "s3" || label.starts_with("s3-");
    let has_no_bucket =
        name.split_once('.').is_some_and(|(first, rest)| is_s3_label(first) && !rest.split('.').any(is_s3_label));
    if is_at_aws && has_no_bucket {
        bail!(
            "[[upstream_connection]] `{host}` serves all S3 buckets, including yours; private_blob_redirects needs the \
             host of one bucket, such as BUCKET.{name}"
        );
    }
    Ok(())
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
    text_file::COMMENTED
        .open(path)
        .map(String::into_bytes)
        .with_context(|| format!("cannot read {key} of [[upstream_connection]] `{host}` from {}", path.display()))
}

fn unusable(host: &ConnectionHost, key: &'static str, path: &Path, source: PemError) -> anyhow::Error {
    anyhow!(source).context(format!("{key} of [[upstream_connection]] `{host}`, {}", path.display()))
}

//! Asks a host that has no upstream yet for a manifest or a tag list, and says what the outcome shows about the host.
//!
//! The requests are those of an ordinary pull, so they are repeated and read in the same way.

use http::StatusCode;
use roadstead_base::http_exchange::{ConnectionError, ConnectionErrorKind};
use roadstead_base::limits::concurrency::Requesters;
use roadstead_https::Proxies;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::limits;
use tracing::info;

use super::{list_requests, manifest_requests};
use crate::client::UpstreamClient;
use crate::error::{MissKind, Result, UpstreamAnswer, UpstreamFault, UpstreamMiss};
use crate::protocol::deadline::Deadline;
use crate::request_kind::Purpose;

/// How the resolvers of glibc, musl and macOS say that a name has no address. The standard library keeps only the text
/// of their errors. Any other text may stand for an outage of DNS.
const NO_SUCH_NAME: [&str; 4] =
    ["Name or service not known", "No address associated", "Name does not resolve", "nodename nor servname"];

/// Why a host has not served a manifest or a tag list to an anonymous client. `Display` follows the name of the host, and does not
/// tell a private name from an unknown one.
#[derive(Debug, Clone, thiserror::Error)]
pub enum NotServed {
    /// The host has only private addresses, or no such name exists.
    #[error("{NO_ADDRESS}")]
    NotPublic,
    /// DNS gave no answer.
    #[error("{NO_ADDRESS}")]
    LookupFailed,
    /// No HTTPS connection to the host itself could be made.
    #[error("could not be reached by HTTPS on port 443")]
    Unreachable,
    /// The text says what is wrong with the certificate.
    #[error("has no trusted certificate")]
    Untrusted(String),
    /// A firewall in front of a registry responds like this too, so it says nothing about the image.
    #[error("does not respond like a registry, or leads to an address that is not public")]
    NoRegistry,
    /// A 404 that may have come from a proxy or a web server.
    #[error("responded with 404, but not like a registry (the image may exist)")]
    UnprovenNotFound,
    #[error("denies access to the image without an account, or does not have it")]
    Refused,
    #[error("does not have the image")]
    NotFound,
    /// A 429, a 5xx, a timeout or an explicit denial.
    #[error("{0}")]
    Fault(UpstreamFault),
}

const NO_ADDRESS: &str = "is misspelt or has no public address";

/// Whether this process reaches the internet through a proxy, which resolves names itself. No address can be checked then.
pub fn is_behind_proxy() -> bool {
    Proxies::of_process().https.is_some()
}

/// Finds out whether the host is a registry that serves the manifest or, without a `reference`, the repository's tags.
pub async fn request(
    client: &UpstreamClient,
    view: &UpstreamView,
    repository: &RepositoryName,
    reference: Option<&Reference>,
    clients: &Requesters,
) -> Result<(), NotServed> {
    let timeout = if reference.is_some() { limits::UPSTREAM_HEADER_TIMEOUT } else { limits::LIST_TIMEOUT };
    let deadline = Deadline::of(clients, timeout);
    match ask(client, view, repository, reference, &deadline).await {
        Ok(UpstreamAnswer::Here(_)) => Ok(()),
        Ok(UpstreamAnswer::NotHere(miss)) if miss.kind == MissKind::NotFound => Err(NotServed::NotFound),
        Ok(UpstreamAnswer::NotHere(_)) => Err(NotServed::Refused),
        Err(fault) => {
            info!(host = &*view.host, %repository, cause = fault.detail(), "no upstream was created for a host");
            let is_at_host = deadline.host().is_some_and(|host| *host == *view.host);
            Err(meaning(fault, is_at_host))
        }
    }
}

async fn ask(
    client: &UpstreamClient,
    view: &UpstreamView,
    repository: &RepositoryName,
    reference: Option<&Reference>,
    deadline: &Deadline,
) -> Result<UpstreamAnswer<()>> {
    let Some(reference) = reference else {
        return Ok(match list_requests::tags(client, view, repository, deadline).await? {
            // Only a tag is proof. Some servers answer with an empty list for any name.
            UpstreamAnswer::Here(tags) if tags.is_empty() => UpstreamAnswer::NotHere(UpstreamMiss::NOT_FOUND),
            answer => answer.map(drop),
        });
    };

    // The pull downloads the manifest once the upstream exists, and registries count each GET towards their pull limit.
    // But any web server may answer a HEAD with 200, so without a digest only the manifest itself is proof.
    match manifest_requests::head(client, view, repository, reference, deadline).await? {
        UpstreamAnswer::Here(head) if head.digest.is_none() => {
            Ok(manifest_requests::get(client, view, repository, reference, Purpose::Pull, deadline).await?.map(drop))
        }
        answer => Ok(answer.map(drop)),
    }
}

/// `is_at_host` says that the failed request went to the host itself, and not to a token realm or a redirect target.
fn meaning(fault: UpstreamFault, is_at_host: bool) -> NotServed {
    match fault {
        UpstreamFault::ForbiddenAddress(_) if is_at_host => NotServed::NotPublic,
        UpstreamFault::Connection(ConnectionError { kind, text }) if is_at_host => match kind {
            ConnectionErrorKind::Unresolved if NO_SUCH_NAME.iter().any(|words| text.contains(words)) => {
                NotServed::NotPublic
            }
            ConnectionErrorKind::Unresolved => NotServed::LookupFailed,
            ConnectionErrorKind::Certificate => {
                // The remedy in parentheses is for an upstream that exists.
                NotServed::Untrusted(text.split(" (").next().unwrap_or_default().to_owned())
            }
            ConnectionErrorKind::Broken | ConnectionErrorKind::Other => NotServed::Unreachable,
        },
        UpstreamFault::Status { status: StatusCode::NOT_FOUND, .. } => NotServed::UnprovenNotFound,
        // A web server that asks for a password in front of a registry sends its own page. This has to count as a
        // refusal, or no runner could pull from that registry directly.
        UpstreamFault::Status { status: StatusCode::UNAUTHORIZED, .. } if is_at_host => NotServed::Refused,
        UpstreamFault::Status { status, .. } if !status.is_server_error() => NotServed::NoRegistry,
        UpstreamFault::ForbiddenAddress(_)
        | UpstreamFault::Redirect(_)
        | UpstreamFault::RedirectTarget(..)
        | UpstreamFault::BadAnswer(_) => NotServed::NoRegistry,
        other => NotServed::Fault(other),
    }
}

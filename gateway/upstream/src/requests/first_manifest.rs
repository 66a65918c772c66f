//! Asks a host that has no upstream yet for a manifest, and says what the outcome shows about the host.

use std::time::Duration;

use http::StatusCode;
use roadstead_base::http_exchange::{ConnectionError, ConnectionErrorKind};
use roadstead_base::limits::concurrency::Requester;
use roadstead_https::Proxies;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::name::{Reference, RepositoryName};
use tracing::info;

use super::manifest_requests;
use crate::client::UpstreamClient;
use crate::error::{MissKind, UpstreamAnswer, UpstreamFault};
use crate::protocol::deadline::Deadline;
use crate::request_kind::Purpose;

/// Time limit for the challenge, the token and the manifest together. It is short, because the host may be a typo.
pub const FIRST_MANIFEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How the resolvers of glibc, musl and macOS say that a name has no address. The standard library keeps only the text
/// of their errors. Any other text may stand for an outage of DNS.
const NO_SUCH_NAME: [&str; 4] =
    ["Name or service not known", "No address associated", "Name does not resolve", "nodename nor servname"];

/// Why a host has not served a manifest to an anonymous client. `Display` follows the name of the host, and does not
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
    #[error("does not respond like a registry, or leads to an address that is not public")]
    NoRegistry,
    #[error("denies access to the image without an account, or does not have it")]
    Refused,
    #[error("does not have the image, or is no registry")]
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

/// Downloads and verifies a manifest, and discards it.
pub async fn request(
    client: &UpstreamClient,
    view: &UpstreamView,
    repository: &RepositoryName,
    reference: &Reference,
    requester: Requester,
) -> Result<(), NotServed> {
    let deadline = Deadline::of_one(requester, FIRST_MANIFEST_TIMEOUT);
    match manifest_requests::get(client, view, repository, reference, Purpose::Probe, &deadline).await {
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
        UpstreamFault::Status { status: StatusCode::NOT_FOUND, .. } => NotServed::NotFound,
        // A web server that asks for a password in front of a registry sends its own page.
        UpstreamFault::Status { status: StatusCode::UNAUTHORIZED, .. } if is_at_host => NotServed::Refused,
        UpstreamFault::Status { status, .. } if !status.is_server_error() => NotServed::NoRegistry,
        UpstreamFault::ForbiddenAddress(_)
        | UpstreamFault::Redirect(_)
        | UpstreamFault::RedirectTarget(..)
        | UpstreamFault::BadAnswer(_) => NotServed::NoRegistry,
        other => NotServed::Fault(other),
    }
}

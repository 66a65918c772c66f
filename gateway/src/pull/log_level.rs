//! Decides which pulls are logged, and at which level.

use http::{HeaderValue, StatusCode};
use roadstead_base::headers::cache_status::CacheStatus;
use tracing::{debug, info, warn};

use super::error::PullError;
use super::request::RequestHead;

/// Longer paths are cut, so that a client cannot fill the log. Real image paths are shorter.
const LOGGED_PATH_MAX: usize = 600;

/// Hits are logged only at debug level: a log line takes longer than the rest of a hit, and the metrics count hits.
pub(super) fn answered(RequestHead { head, id, .. }: RequestHead<'_>, status: StatusCode, cache: &str) {
    let path = head.uri.path().get(..LOGGED_PATH_MAX).unwrap_or(head.uri.path());
    let status = status.as_u16();
    if CacheStatus::is_hit(cache) {
        debug!(request = ?id, method = %head.method, path, status, cache, "pull");
    } else {
        info!(request = ?id, method = %head.method, path, status, cache, "pull");
    }
}

/// Logs the cause of a failure with the request id, which the response contains. A refused mirror request is logged
/// too, because its client silently pulls from the original registry.
pub(super) fn failed(id: &HeaderValue, error: &PullError) {
    match error {
        PullError::Fetch { name, error, .. } | PullError::UnprovenNotFound { name, error, .. } => {
            warn!(request = ?id, %name, error = error.detail(), "pull failed");
        }
        PullError::UnknownNamespace { registry, namespace, reason, .. } => warn!(
            request = ?id, %registry, %namespace, reason = reason.as_ref().map(|why| why.reason.to_string()),
            "refused a mirror request, so the client bypasses the cache: the registry has no upstream for the \
             requested host"
        ),
        _ => {}
    }
}

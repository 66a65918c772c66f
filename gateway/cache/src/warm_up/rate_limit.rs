//! Retries a request that hit a short rate limit while an image is downloaded ahead of its first pull. Such a download
//! can afford to wait, because no client waits for it.

use std::time::Duration;

use roadstead_proto::error::ErrorCode;
use roadstead_proto::limits;

use crate::fetch::error::FetchError;

/// How long a request waits in total for the rate limit of its upstream. This covers limits by the second, as at ECR
/// Public, but not limits by the hour, as at Docker Hub.
const RATE_LIMIT_WAIT: Duration = Duration::from_secs(30);

/// Repeats a request while it is rate-limited and the limit ends soon. A successful result may be a stale copy that was
/// served because of a rate limit. For such a result, `hidden` returns the upstream's error.
pub(super) async fn within_rate_limit<T, F: Future<Output = Result<T, FetchError>>>(
    request: impl Fn() -> F,
    hidden: impl Fn(&T) -> Option<FetchError>,
) -> Result<T, FetchError> {
    let mut left = RATE_LIMIT_WAIT;
    loop {
        let result = request().await;
        let error = result.as_ref().map_or_else(|error| Some(error.clone()), &hidden);
        let Some(limit) = error.filter(|error| error.code() == ErrorCode::ResourceExhausted) else { return result };
        let wait = limit.retry_after().unwrap_or(limits::RETRY_AFTER_DEFAULT).max(Duration::from_secs(1));
        let Some(rest) = left.checked_sub(wait) else { return result };
        left = rest;
        tokio::time::sleep(wait).await;
    }
}

//! Retries a request that hit a short rate limit while an image is downloaded ahead of its first pull. Such a download
//! can afford to wait, because no client waits for it.

use std::time::Duration;

use roadstead_proto::error::ErrorCode;
use roadstead_proto::limits;

use crate::fetch::error::FetchError;

/// How long a request waits in total for the rate limit of its upstream. This covers limits by the second, as at ECR
/// Public, but not limits by the hour, as at Docker Hub.
const RATE_LIMIT_WAIT: Duration = Duration::from_secs(30);

/// Runs `request`, and retries it after a pause as long as the upstream reports a rate limit that ends soon.
///
/// A rate limit can also lead to an `Ok` result, if a stale copy was served instead. `hidden` detects that case: it
/// returns the upstream error behind an `Ok` result, if there is one.
pub(super) async fn within_rate_limit<T, F: Future<Output = Result<T, FetchError>>>(
    request: impl Fn() -> F,
    hidden: impl Fn(&T) -> Option<FetchError>,
) -> Result<T, FetchError> {
    let mut left = RATE_LIMIT_WAIT;
    loop {
        let result = request().await;
        let error = match &result {
            Ok(value) => hidden(value),
            Err(error) => Some(error.clone()),
        };
        let Some(limit) = error.filter(|error| error.code() == ErrorCode::ResourceExhausted) else { return result };

        let wait = limit.retry_after().unwrap_or(limits::RETRY_AFTER_DEFAULT).max(Duration::from_secs(1));
        let Some(rest) = left.checked_sub(wait) else { return result };
        left = rest;
        tokio::time::sleep(wait).await;
    }
}

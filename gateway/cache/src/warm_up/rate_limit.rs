//! No client waits for a warm-up, so it waits out short rate limits.

use std::time::Duration;

use roadstead_proto::error::ErrorCode;
use roadstead_proto::limits;

use crate::fetch::error::FetchError;

/// How long a request waits for the rate limit of its upstream in all. ECR Public limits by the second, Docker Hub by the hour.
const RATE_LIMIT_WAIT: Duration = Duration::from_secs(30);

/// Repeats a request while a rate limit is about to end. `hidden` returns the error behind a result that is only a stale copy.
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

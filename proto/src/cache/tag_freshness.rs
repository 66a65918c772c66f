//! Decides by its age whether a cached tag is fresh, stale or expired.

use std::time::Duration;

use super::entry::{Freshness, TagEntry};
use crate::time::Timestamp;

impl TagEntry {
    /// Whether the cached tag may be served at `now`. The tag is fresh for `ttl` after its last check, or for ever
    /// if `ttl` is zero. It is then stale for `stale_if_error`, and expired after that. A tag whose `checked_at`
    /// lies in the future is stale, because its age is unknown.
    pub fn freshness(&self, now: Timestamp, ttl: Duration, stale_if_error: Duration) -> Freshness {
        let age = now.age_of(self.checked_at);
        if ttl.is_zero() || age.is_some_and(|age| age < ttl) {
            Freshness::Fresh
        } else if age.is_none_or(|age| age < ttl.saturating_add(stale_if_error)) {
            Freshness::Stale
        } else {
            Freshness::Expired
        }
    }
}

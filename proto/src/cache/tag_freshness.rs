//! Decides by its age whether a cached tag is fresh, stale or expired.

use std::time::Duration;

use super::entry::{Freshness, TagAnswer, TagEntry};
use crate::configuration::upstream::{OnNotFound, UpstreamSettings};
use crate::limits;
use crate::time::Timestamp;

/// How long after its TTL a tag still counts as recently confirmed.
const RECENT_AFTER_TTL: Duration = Duration::from_hours(7 * 24);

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

    /// Whether the upstream was asked for the tag within `ttl` and a week. An older copy is served only if there is no
    /// other way to answer.
    pub fn is_recent(&self, now: Timestamp, ttl: Duration) -> bool {
        self.freshness(now, ttl, RECENT_AFTER_TTL) != Freshness::Expired
    }

    /// The answer to store when the upstream says at `now` that it does not serve the tag. `is_final` means that the
    /// image must not be served for it again.
    pub fn answer_after_miss(&self, now: Timestamp, settings: &UpstreamSettings, is_final: bool) -> TagAnswer {
        match self.answer {
            _ if is_final => TagAnswer::Withdrawn,
            TagAnswer::Gone { since } => TagAnswer::Gone { since: since.min(now) },
            // With `OnNotFound::Stale`, the day of grace of an older copy may have ended long ago.
            TagAnswer::Image if settings.on_not_found == OnNotFound::Gone || self.is_recent(now, settings.ttl) => {
                TagAnswer::Gone { since: now }
            }
            TagAnswer::Image | TagAnswer::Withdrawn | TagAnswer::Missing => TagAnswer::Withdrawn,
        }
    }

    /// Whether the upstream first reported the tag as missing less than a day ago.
    pub fn is_in_grace(&self, now: Timestamp) -> bool {
        self.end_of_grace(now).is_some()
    }

    /// When that day ends. `None` if the tag is not [in it](Self::is_in_grace).
    pub fn end_of_grace(&self, now: Timestamp) -> Option<Timestamp> {
        let TagAnswer::Gone { since } = self.answer else { return None };
        (now.since(since) < limits::TAG_GRACE).then(|| since.after(limits::TAG_GRACE))
    }
}

//! How soon an upstream that lacked a tag is asked for it again.

use crate::configuration::registry::UpstreamId;
use crate::limits;
use crate::time::Timestamp;
use std::time::Duration;

/// How long an upstream is not asked for a tag after its first 404 for that tag. An upstream with a lower priority
/// serves the tag meanwhile. Further 404 responses lengthen the pause.
pub(crate) const ABSENCE_MIN: Duration = Duration::from_secs(5);

/// A cached negative answer: this upstream did not have the tag, so an upstream with a lower priority serves it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Absence {
    pub upstream: UpstreamId,
    /// When the upstream was last asked for the tag.
    pub asked_at: Timestamp,
    /// How many times in a row the upstream has answered that it does not have the tag.
    pub times: u32,
}

impl Absence {
    /// How long to wait before the upstream is asked for the missing tag again. The pause starts at [`ABSENCE_MIN`],
    /// and doubles with each further negative answer, but never exceeds the upstream's TTL for tags (`ttl`).
    pub fn pause(&self, ttl: Duration) -> Duration {
        let longest = if ttl.is_zero() { limits::GITLAB_TAG_TTL } else { ttl };
        let doubled = ABSENCE_MIN.saturating_mul(1 << self.times.saturating_sub(1).min(20));
        doubled.min(longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upstream_without_a_tag_is_asked_less_and_less_often() {
        let hour = Duration::from_secs(3600);
        for (times, ttl, seconds) in [
            (1, hour, 5),
            (1, Duration::from_secs(2), 2),
            (2, hour, 10),
            (3, hour, 20),
            (30, hour, 3600),
            (u32::MAX, Duration::ZERO, 24 * 3600),
            (9, Duration::ZERO, 1280),
        ] {
            let absence = Absence { upstream: UpstreamId(1), asked_at: Timestamp(7), times };
            assert_eq!(absence.pause(ttl), Duration::from_secs(seconds), "{times} times, {ttl:?}");
        }
    }
}

//! The digests that a tag has pointed to.

use std::ops::Deref;
use std::sync::Arc;

use crate::image::digest::Digest;
use crate::image::name::Tag;
use crate::limits;
use crate::time::Timestamp;

/// The maximum number of digests in the history of a tag. A rule can make clients get a tag's digest from up to 30 days
/// ago. This limit covers those 30 days for a tag that changes every night. A full history takes about 2 kB.
pub const HISTORY_MAX: usize = 50;
/// This many of a tag's most recent digests always stay in its history, because the tag may be rolled back to one of
/// them.
const RECENT: usize = 10;

/// A digest, and when Roadstead first saw the tag point to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeenDigest {
    pub digest: Digest,
    pub first_seen_at: Timestamp,
    /// When the upstream was last known to have the digest.
    pub last_seen_at: Timestamp,
}

impl SeenDigest {
    pub fn new(digest: Digest, seen_at: Timestamp) -> Self {
        Self { digest, first_seen_at: seen_at, last_seen_at: seen_at }
    }
}

/// The digests that a tag has pointed to, without duplicates. The current digest comes first, and the previous one
/// second. Clones share the list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TagHistory(Arc<[SeenDigest]>);

/// The tags that have pointed to one manifest.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DigestTags {
    pub tags: Vec<DigestTag>,
    /// When a client last downloaded the manifest by its digest. Zero if none has.
    pub served_at: Timestamp,
}

/// A tag that has pointed to a manifest, either directly or through an image index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DigestTag {
    /// The tag. `None` for a signature tag, and if the manifest belongs to an image index that has never had a tag.
    /// For such an index, `first_seen_at` is when it was first downloaded.
    pub tag: Option<Tag>,
    pub seen: SeenDigest,
    /// Whether this is the oldest digest in the tag's history.
    pub is_first: bool,
}

impl TagHistory {
    /// Returns the history with `current` at the front. If the tag has pointed to that digest before, the digest keeps
    /// its original `first_seen_at`.
    #[must_use]
    pub fn with(&self, current: SeenDigest) -> Self {
        let known = self.iter().find(|seen| seen.digest == current.digest);
        let first_seen_at = known.unwrap_or(&current).first_seen_at;

        let others = self.iter().filter(|seen| seen.digest != current.digest).copied();
        let mut digests: Vec<_> = [SeenDigest { first_seen_at, ..current }].into_iter().chain(others).collect();
        if digests.len() > HISTORY_MAX {
            digests.remove(least_needed(&digests, current.first_seen_at));
        }
        Self(digests.into())
    }

    /// Returns the history with the knowledge that the upstream had `digest` at the time `at`.
    #[must_use]
    pub fn confirmed(&self, digest: Digest, at: Timestamp) -> Self {
        self.iter()
            .map(|seen| if seen.digest == digest { SeenDigest { last_seen_at: at, ..*seen } } else { *seen })
            .collect()
    }
}

/// Chooses the digest to drop from a tag's full history, and returns its index.
///
/// The history must keep an old digest, because a `cooldown` rule serves one while newer digests are too young. So the
/// oldest digest is dropped only if the second oldest is old enough for every such rule. Otherwise the function drops
/// the digest that leaves the smallest time gap in the history.
fn least_needed(digests: &[SeenDigest], now: Timestamp) -> usize {
    let last = digests.len() - 1;
    if now.since(digests[last - 1].first_seen_at) >= limits::COOLDOWN_MAX {
        return last;
    }

    let gap = |at: &usize| digests[at - 1].first_seen_at.distance(digests[at + 1].first_seen_at);
    (RECENT..last).min_by_key(gap).unwrap_or(last)
}

impl Deref for TagHistory {
    type Target = [SeenDigest];

    fn deref(&self) -> &[SeenDigest] {
        &self.0
    }
}

impl FromIterator<SeenDigest> for TagHistory {
    fn from_iter<I: IntoIterator<Item = SeenDigest>>(digests: I) -> Self {
        Self(digests.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3600 * 1000;

    fn seen(number: u64, hour: u64) -> SeenDigest {
        SeenDigest::new(Digest::sha256(&number.to_be_bytes()), Timestamp(hour * HOUR))
    }

    #[test]
    fn a_digest_that_returns_is_the_current_one_with_its_first_time() {
        let history = TagHistory::default().with(seen(1, 1)).with(seen(2, 2)).with(seen(2, 3)).with(seen(1, 4));
        assert_eq!(
            *history,
            [(1, 1, 4), (2, 2, 3)].map(|(number, first, last)| SeenDigest {
                last_seen_at: Timestamp(last * HOUR),
                ..seen(number, first)
            })
        );
    }

    #[test]
    fn a_tag_that_moves_every_hour_has_a_digest_for_every_cooldown() {
        let mut history = TagHistory::default();
        for hour in 0..100 * 24 {
            history = history.with(seen(hour, hour));
            assert!(history.len() <= HISTORY_MAX);
            for cooldown in [1, 9, 72, 30 * 24].into_iter().filter(|cooldown| *cooldown <= hour) {
                let age = history.iter().map(|seen| hour - seen.first_seen_at.0 / HOUR).find(|age| *age >= cooldown);
                assert!(age.is_some_and(|age| age <= cooldown + 48), "{age:?} for {cooldown} h at {hour}");
            }
        }
    }
}

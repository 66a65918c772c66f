//! The digests that a tag has pointed to.

use std::ops::Deref;
use std::sync::Arc;

use crate::image::digest::Digest;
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
    /// When the tag was last seen to point to the digest before it first moved away. `None` while that is `last_seen_at`.
    pub left_at: Option<Timestamp>,
    /// When the tag last came back to the digest.
    pub returned_at: Option<Timestamp>,
}

impl SeenDigest {
    pub fn new(digest: Digest, seen_at: Timestamp) -> Self {
        Self { digest, first_seen_at: seen_at, last_seen_at: seen_at, left_at: None, returned_at: None }
    }

    /// Adds the knowledge that the upstream had the digest at the time `at`. `is_current` says that the tag had not moved
    /// away from it.
    #[must_use]
    pub fn confirmed(&self, at: Timestamp, is_current: bool) -> Self {
        let left_at = self.left_at.or((!is_current).then_some(self.last_seen_at));
        Self { last_seen_at: at, left_at, ..*self }
    }
}

/// The digests that a tag has pointed to, without duplicates. The current digest comes first, and the previous one
/// second. Clones share the list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TagHistory(Arc<[SeenDigest]>);

impl TagHistory {
    /// Returns the history with `current` at the front. If the tag has pointed to that digest before, the digest keeps
    /// its original `first_seen_at`.
    ///
    /// The result may exceed [`HISTORY_MAX`]. Only the metadata [trims](Self::trimmed) a history, because only it knows
    /// which digests the rules of all groups need. A gateway that cannot record the tag keeps at most twice as many.
    #[must_use]
    pub fn with(&self, current: SeenDigest) -> Self {
        let at = current.last_seen_at;
        let current = match self.iter().position(|seen| seen.digest == current.digest) {
            None => current,
            Some(0) => self[0].confirmed(at, true),
            Some(position) => SeenDigest { returned_at: Some(at), ..self[position].confirmed(at, false) },
        };

        let others = self.iter().filter(|seen| seen.digest != current.digest).copied();
        let mut digests: Vec<_> = [current].into_iter().chain(others).collect();
        if digests.len() > 2 * HISTORY_MAX {
            digests.remove(1);
        }
        Self(digests.into())
    }

    /// Returns the history without the digests that exceed [`HISTORY_MAX`]. It always keeps the `spared` digests.
    #[must_use]
    pub fn trimmed(&self, spared: &[Digest], now: Timestamp) -> Self {
        let mut digests = self.to_vec();
        while digests.len() > HISTORY_MAX
            && let Some(position) = least_needed(&digests, spared, now)
        {
            digests.remove(position);
        }
        Self(digests.into())
    }

    /// Returns the history with the knowledge that the upstream had `digest` at the time `at`.
    #[must_use]
    pub fn confirmed(&self, digest: Digest, at: Timestamp) -> Self {
        let confirm = |(position, seen): (usize, &SeenDigest)| {
            if seen.digest == digest { seen.confirmed(at, position == 0) } else { *seen }
        };
        self.iter().enumerate().map(confirm).collect()
    }
}

/// The digest that Roadstead saw first for a tag.
pub fn first_image(history: &[SeenDigest]) -> Option<&SeenDigest> {
    history.iter().rev().min_by_key(|seen| seen.first_seen_at)
}

/// Chooses the digest to drop from a tag's full history, and returns its position.
///
/// A cooldown serves an old digest while newer ones are too young, so the history must span the longest delay. An old
/// digest is dropped only if the next newer one is old enough for every cooldown. Otherwise the function drops the
/// digest that leaves the smallest gap in time. The tag's first image stays, because a default cooldown does not hold
/// that one, and no later image may inherit the exemption.
fn least_needed(digests: &[SeenDigest], spared: &[Digest], now: Timestamp) -> Option<usize> {
    let first = first_image(digests)?.digest;
    let droppable =
        (RECENT..digests.len()).filter(|at| digests[*at].digest != first && !spared.contains(&digests[*at].digest));

    let is_superseded = |at: &usize| now.since(digests[at - 1].first_seen_at) >= limits::COOLDOWN_MAX;
    let gap = |at: &usize| {
        let older = digests.get(at + 1).map_or(Timestamp(0), |older| older.first_seen_at);
        digests[at - 1].first_seen_at.distance(older)
    };
    droppable.clone().rfind(is_superseded).or_else(|| droppable.min_by_key(gap))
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
        let hour = |hour| Timestamp(hour * HOUR);
        assert_eq!(
            *history,
            [
                SeenDigest { last_seen_at: hour(4), left_at: Some(hour(1)), returned_at: Some(hour(4)), ..seen(1, 1) },
                SeenDigest { last_seen_at: hour(3), ..seen(2, 2) },
            ]
        );
    }

    #[test]
    fn a_tag_that_moves_every_hour_has_a_digest_for_every_cooldown() {
        let mut history = TagHistory::default();
        for hour in 0..100 * 24 {
            history = history.with(seen(hour, hour)).trimmed(&[], Timestamp(hour * HOUR));
            assert!(history.len() <= HISTORY_MAX);
            for cooldown in [1, 9, 72, 30 * 24].into_iter().filter(|cooldown| *cooldown <= hour) {
                let age = history.iter().map(|seen| hour - seen.first_seen_at.0 / HOUR).find(|age| *age >= cooldown);
                assert!(age.is_some_and(|age| age <= cooldown + 48), "{age:?} for {cooldown} h at {hour}");
            }
        }
    }

    #[test]
    fn trimming_keeps_the_spared_digests_and_the_first_image() {
        let kept = [seen(0, 0).digest, seen(7, 7).digest];
        let mut history = TagHistory::default();
        for hour in 0..100 * 24 {
            history = history.with(seen(hour, hour)).trimmed(&kept[1..], Timestamp(hour * HOUR));
        }

        assert_eq!(history.len(), HISTORY_MAX);
        assert!(kept.iter().all(|digest| history.iter().any(|seen| seen.digest == *digest)));
    }
}

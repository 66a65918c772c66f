//! The pulls of the last 15 minutes at this gateway, in memory. The writer of the audit log adds them, so no pull waits for it.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use roadstead_proto::domain::image::Reference;
use roadstead_proto::domain::registry::{GroupId, UpstreamId};
use roadstead_proto::domain::time::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::daily;
use super::record::PullRecord;
use crate::hashing::SeededHasher;
use crate::meta::snapshot::Snapshot;

/// The time that is reported.
pub const RECENT_SPAN: Duration = Duration::from_secs(15 * 60);
const MINUTE: u64 = 60;
const LATEST_MAX: usize = 10;
const WAITS_MAX: usize = 1000;
/// After a tag, a client requests the manifests that it names by digest. Within this time, they are not listed as further pulls.
const SAME_PULL: Duration = Duration::from_secs(10);

/// The pulls of one minute, counted as in the traffic over time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PullCounts {
    /// Manifests that were served.
    pub pulls: u64,
    /// Those that needed no request to an upstream.
    pub hits: u64,
    /// Requests that failed, except for those that a rule refused.
    pub failed_pulls: u64,
    /// Requests that a rule refused.
    pub refused_pulls: u64,
}

impl PullCounts {
    fn of(record: &PullRecord) -> Self {
        let served = daily::counts(record).unwrap_or_default();
        let is_refused = record.outcome.refusal.is_some();
        Self {
            pulls: served.pulls,
            hits: served.hits,
            failed_pulls: (has_failed(record) && !is_refused).into(),
            refused_pulls: is_refused.into(),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            pulls: self.pulls + other.pulls,
            hits: self.hits + other.hits,
            failed_pulls: self.failed_pulls + other.failed_pulls,
            refused_pulls: self.refused_pulls + other.refused_pulls,
        }
    }
}

fn has_failed(record: &PullRecord) -> bool {
    record.outcome.status >= 400 || record.outcome.error.is_some()
}

/// The recent pulls of each group, so that a busy group does not displace those of another. `None` stands for all groups.
#[derive(Default)]
pub struct RecentPulls(Mutex<HashMap<Option<GroupId>, GroupPulls, SeededHasher>>);

/// The recent pulls of one group, or of all. Each list has its oldest entry first.
#[derive(Clone, Default)]
pub struct GroupPulls {
    /// By second since 1970. Seconds without a pull are left out.
    seconds: VecDeque<(u64, PullCounts)>,
    pub latest: VecDeque<PullRecord>,
    /// The end, the upstream and the duration of pulls that waited for an upstream.
    pub waits: VecDeque<(Timestamp, UpstreamId, Duration)>,
}

impl RecentPulls {
    fn lock(&self) -> MutexGuard<'_, HashMap<Option<GroupId>, GroupPulls, SeededHasher>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ignores pulls from registries that do not exist, of which clients can name any number.
    pub(super) fn add<'a>(&self, records: impl Iterator<Item = &'a PullRecord>, snapshot: &Snapshot) {
        let mut all = Vec::new();
        let mut by_group: HashMap<GroupId, Vec<&PullRecord>, SeededHasher> = HashMap::default();
        for record in records.filter(|record| record.pull.operation == "manifest" || has_failed(record)) {
            if let Some(view) = snapshot.registries.get(&record.pull.registry) {
                all.push(record);
                if record.pull.is_visible_to(view.registry.group) {
                    by_group.entry(view.registry.group).or_default().push(record);
                }
            }
        }
        let mut groups = self.lock();
        groups.entry(None).or_default().add(&all);
        for (group, records) in by_group {
            groups.entry(Some(group)).or_default().add(&records);
        }
        if groups.len() > snapshot.groups.len() + 1 {
            groups.retain(|group, _| group.is_none_or(|group| snapshot.groups.contains_key(&group)));
        }
    }

    /// A copy, so that the writer does not wait while a report is computed.
    pub fn of(&self, group: Option<GroupId>) -> GroupPulls {
        self.lock().get(&group).cloned().unwrap_or_default()
    }
}

impl GroupPulls {
    fn add(&mut self, records: &[&PullRecord]) {
        for record in records {
            self.count(record.at.0 / 1000, PullCounts::of(record));
            let has_waited = matches!(record.outcome.cache, "miss" | "revalidated") && !has_failed(record);
            if let Some(upstream) = record.outcome.upstream.filter(|_| has_waited) {
                push(&mut self.waits, (record.at, upstream, record.duration), WAITS_MAX);
            }
        }
        // Earlier records of a large batch would be copied only to be dropped.
        for record in &records[records.len().saturating_sub(LATEST_MAX)..] {
            if !self.continues_a_pull(record) {
                push(&mut self.latest, PullRecord::clone(record), LATEST_MAX);
            }
        }
    }

    fn count(&mut self, second: u64, counts: PullCounts) {
        match self.seconds.back_mut() {
            // The clock was set back.
            Some((last, _)) if *last > second + MINUTE => self.seconds = VecDeque::from([(second, counts)]),
            Some((last, sum)) if *last >= second => *sum = sum.plus(counts),
            _ => push(&mut self.seconds, (second, counts), (RECENT_SPAN.as_secs() + MINUTE) as usize),
        }
    }

    fn continues_a_pull(&self, record: &PullRecord) -> bool {
        let PullRecord { pull, at, .. } = record;
        let is_beginning = |earlier: &PullRecord| {
            matches!(earlier.pull.reference, Reference::Tag(_))
                && (earlier.pull.client, earlier.pull.registry) == (pull.client, pull.registry)
                && earlier.pull.repository == pull.repository
                && at.since(earlier.at) < SAME_PULL
        };
        matches!(pull.reference, Reference::Digest(_)) && !has_failed(record) && self.latest.iter().any(is_beginning)
    }

    /// The pulls of the 60 seconds that end with the second of `end`.
    pub fn minute_until(&self, end: Timestamp) -> PullCounts {
        let end = end.0 / 1000;
        let first = self.seconds.partition_point(|(second, _)| second + MINUTE <= end);
        let seconds = self.seconds.range(first..).take_while(|(second, _)| *second <= end);
        seconds.fold(PullCounts::default(), |sum, (_, counts)| sum.plus(*counts))
    }
}

fn push<T>(entries: &mut VecDeque<T>, entry: T, most: usize) {
    if entries.len() == most {
        entries.pop_front();
    }
    entries.push_back(entry);
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: PullCounts = PullCounts { pulls: 1, hits: 0, failed_pulls: 0, refused_pulls: 0 };

    #[test]
    fn a_pull_counts_for_sixty_seconds() {
        let mut recent = GroupPulls::default();
        for second in [1000, 1000, 1030] {
            recent.count(second, ONE);
        }
        for (end, pulls) in [(999, 0), (1000, 2), (1059, 3), (1060, 1), (1090, 0)] {
            assert_eq!(recent.minute_until(Timestamp(end * 1000)).pulls, pulls, "{end}");
        }
    }

    #[test]
    fn pulls_are_counted_after_the_clock_was_set_back() {
        let mut recent = GroupPulls::default();
        recent.count(5000, ONE);
        recent.count(1000, ONE);
        assert_eq!(recent.minute_until(Timestamp(1_000_000)), ONE);
    }
}

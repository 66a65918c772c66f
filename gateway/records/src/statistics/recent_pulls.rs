//! The pulls of the last 15 minutes at this gateway, in memory, for the live page.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_base::metadata::snapshot::Snapshot;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::records::statistics::Counts;
use roadstead_proto::time::Timestamp;

use super::pull_definition::CountedRequest;
use crate::audit::record::PullRecord;

/// The time that is reported.
pub const RECENT_SPAN: Duration = Duration::from_secs(15 * 60);
const MINUTE: u64 = 60;
const LATEST_MAX: usize = 10;
const WAITS_MAX: usize = 1000;

/// The recent pulls of each group, so that a busy group does not displace those of another. `None` stands for all groups.
#[derive(Default)]
pub struct RecentPulls(Mutex<HashMap<Option<GroupId>, GroupPulls, SeededHasher>>);

/// The recent pulls of one group, or of all. Each list has its oldest entry first.
#[derive(Clone, Default)]
pub struct GroupPulls {
    /// By second since 1970. Seconds without a pull are left out.
    seconds: VecDeque<(u64, Counts)>,
    pub latest: VecDeque<PullRecord>,
    /// The end, the upstream and the duration of pulls that waited for an upstream.
    pub waits: VecDeque<(Timestamp, UpstreamId, Duration)>,
}

impl RecentPulls {
    pub(super) fn add(&self, requests: &[CountedRequest<'_>], snapshot: &Snapshot) {
        let is_listed = |counts: &Counts| counts.pulls + counts.failed_pulls + counts.refused_pulls > 0;
        let all: Vec<_> = requests.iter().filter(|request| is_listed(&request.counts)).collect();
        let mut by_group: HashMap<GroupId, Vec<_>, SeededHasher> = HashMap::default();
        for request in &all {
            let pull = &request.record.pull;
            let group = snapshot.registries.get(&pull.registry).map(|view| view.registry.group);
            if let Some(group) = group.filter(|group| pull.is_visible_to(*group)) {
                by_group.entry(group).or_default().push(*request);
            }
        }
        let mut groups = self.0.lock();
        groups.entry(None).or_default().add(&all);
        for (group, requests) in by_group {
            groups.entry(Some(group)).or_default().add(&requests);
        }
        if groups.len() > snapshot.groups.len() + 1 {
            groups.retain(|group, _| group.is_none_or(|group| snapshot.groups.contains_key(&group)));
        }
    }

    /// A copy, so that the writer does not wait while a report is computed.
    pub fn of(&self, group: Option<GroupId>) -> GroupPulls {
        self.0.lock().get(&group).cloned().unwrap_or_default()
    }
}

impl GroupPulls {
    fn add(&mut self, requests: &[&CountedRequest<'_>]) {
        for CountedRequest { record, counts, cache, duration, .. } in requests {
            self.count(record.at.0 / 1000, *counts);
            let has_waited = counts.pulls > 0 && matches!(*cache, "miss" | "revalidated");
            if let Some(upstream) = record.outcome.upstream.filter(|_| has_waited) {
                push(&mut self.waits, (record.at, upstream, *duration), WAITS_MAX);
            }
        }
        // Earlier records of a large batch would be copied only to be dropped.
        for request in &requests[requests.len().saturating_sub(LATEST_MAX)..] {
            push(&mut self.latest, request.whole_pull(), LATEST_MAX);
        }
    }

    fn count(&mut self, second: u64, counts: Counts) {
        match self.seconds.back_mut() {
            // The clock was set back.
            Some((last, _)) if *last > second + MINUTE => self.seconds = VecDeque::from([(second, counts)]),
            Some((last, sum)) if *last >= second => sum.add(counts),
            _ => push(&mut self.seconds, (second, counts), (RECENT_SPAN.as_secs() + MINUTE) as usize),
        }
    }

    /// The pulls of the 60 seconds that end with the second of `end`.
    pub fn minute_until(&self, end: Timestamp) -> Counts {
        let end = end.0 / 1000;
        let first = self.seconds.partition_point(|(second, _)| second + MINUTE <= end);
        let seconds = self.seconds.range(first..).take_while(|(second, _)| *second <= end);
        let mut sum = Counts::default();
        seconds.for_each(|(_, counts)| sum.add(*counts));
        sum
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

    fn one() -> Counts {
        Counts { pulls: 1, ..Counts::default() }
    }

    #[test]
    fn a_pull_counts_for_sixty_seconds() {
        let mut recent = GroupPulls::default();
        for second in [1000, 1000, 1030] {
            recent.count(second, one());
        }
        for (end, pulls) in [(999, 0), (1000, 2), (1059, 3), (1060, 1), (1090, 0)] {
            assert_eq!(recent.minute_until(Timestamp(end * 1000)).pulls, pulls, "{end}");
        }
    }

    #[test]
    fn pulls_are_counted_after_the_clock_was_set_back() {
        let mut recent = GroupPulls::default();
        recent.count(5000, one());
        recent.count(1000, one());
        assert_eq!(recent.minute_until(Timestamp(1_000_000)), one());
    }
}

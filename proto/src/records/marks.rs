//! How far each gateway has counted its pulls and uploaded its audit log. [`coverage`](super::coverage) compares the
//! period of an answer with these *marks*.
//!
//! Marks belong to a *run*: one process of a gateway. A name would not do, because a gateway can come back under the
//! same name with an empty disk, and must not vouch for what its predecessor has lost.

use std::time::Duration;

use super::statistics::{LostGateway, StatisticsRow};
use crate::configuration::registry::RegionId;
use crate::metadata::row::Session;
pub use crate::pb::meta::v1::{GapCause, RecordSet};
use crate::time::Timestamp;

/// The time between two reports of a gateway's marks.
pub const MARK_EVERY: Duration = Duration::from_mins(1);
/// How old the marks of a working gateway can be. Older ones leave a gap.
pub const MARK_LAG_MAX: Duration = Duration::from_secs(90);
/// For at least this long, a gateway that has lost contact is assumed to be still serving. One that was killed and
/// replaced under another name looks the same, and must not fail changes and exports for ever.
pub const LOST_GATEWAY_SERVES: Duration = Duration::from_hours(1);
/// The end of a period that has not ended.
pub const ONGOING: Timestamp = Timestamp(u64::MAX);

/// The most periods in [`Marks::uncounted`].
const UNCOUNTED_MAX: usize = 8;

/// The marks of one run. A run that has ended is complete if both marks have reached `ended_at`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Marks {
    pub gateway: String,
    pub region: RegionId,
    /// A random number.
    pub run: u64,
    /// Grows with each write, so that a repeated one can be ignored.
    pub sequence: u64,
    pub started_at: Timestamp,
    /// A time at which the run served no more. After a crash, this is when the next process started.
    pub ended_at: Option<Timestamp>,
    /// The metadata has the counts of all pulls before this time, except those in `uncounted`.
    pub counted: Timestamp,
    /// The object store has all audit records from before this time, or records that say which were dropped.
    pub uploaded: Timestamp,
    /// Whether the marks are final, because nothing more is on the gateway's disk.
    pub is_settled: bool,
    /// Where the uncounted lines of the audit log begin. `None` if counted lines were still waiting for the disk.
    pub position: Option<LogPosition>,
    /// Set between the writes of a report that takes several: only some of the pulls until this time are counted, and
    /// `position` is already after them.
    pub partly_counted: Option<Timestamp>,
    /// When pulls were lost before they were counted, oldest first.
    pub uncounted: Vec<Period>,
    /// When the marks were written. Ignored in a command.
    pub reported_at: Timestamp,
}

/// A place in the audit files of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct LogPosition {
    /// The files of a run are numbered from 1.
    pub file: u64,
    pub offset: u64,
}

/// The time from `from` until just before `to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    pub from: Timestamp,
    pub to: Timestamp,
}

impl Period {
    /// The shortest period that includes both times.
    pub fn including(first: Timestamp, last: Timestamp) -> Self {
        Self { from: first.min(last), to: first.max(last).after(Duration::from_millis(1)) }
    }

    /// The shortest period that includes both periods.
    #[must_use]
    pub fn joined(self, other: Self) -> Self {
        Self { from: self.from.min(other.from), to: self.to.max(other.to) }
    }
}

impl Marks {
    /// The marks of a run that has recorded nothing yet.
    pub fn new(gateway: String, region: RegionId, run: u64, started_at: Timestamp) -> Self {
        Self {
            gateway,
            region,
            run,
            sequence: 0,
            started_at,
            ended_at: None,
            counted: started_at,
            uploaded: started_at,
            is_settled: false,
            position: Some(LogPosition::default()),
            partly_counted: None,
            uncounted: Vec::new(),
            reported_at: started_at,
        }
    }

    pub fn mark(&self, records: RecordSet) -> Timestamp {
        match records {
            RecordSet::Counts => self.counted,
            RecordSet::AuditLog => self.uploaded,
        }
    }

    /// Notes that pulls of `period` will never be counted. The closest periods are merged if there are too many.
    pub fn add_uncounted(&mut self, period: Period) {
        self.uncounted.push(period);
        self.uncounted.sort_unstable_by_key(|period| period.from);

        let pause_before = |index: &usize| self.uncounted[*index].from.since(self.uncounted[index - 1].to);
        let Some(closest) = (1..self.uncounted.len()).min_by_key(pause_before) else { return };
        if self.uncounted.len() > UNCOUNTED_MAX || pause_before(&closest) < MARK_EVERY {
            let later = self.uncounted.remove(closest);
            self.uncounted[closest - 1] = self.uncounted[closest - 1].joined(later);
        }
    }

    /// The periods in which the run has lost pulls before its mark.
    pub fn dropped(&self) -> impl Iterator<Item = Gap> {
        self.uncounted.iter().map(|period| self.gap(RecordSet::Counts, GapCause::Dropped, period.from, period.to))
    }

    /// The gap between a mark and the end of the run, if there is one. Without `ended_at`, the end is `assumed_end`.
    pub fn gap_at_end(&self, records: RecordSet, assumed_end: Timestamp) -> Option<Gap> {
        let (cause, end) = match self.ended_at {
            Some(end) if self.is_settled => (GapCause::Crash, end),
            Some(end) => (GapCause::Stopped, end),
            None => (GapCause::NoContact, assumed_end.max(self.mark(records).after(MARK_EVERY))),
        };

        // A mark from the future was made with a wrong clock.
        let from = self.mark(records).min(self.reported_at);
        (self.mark(records) < end).then(|| self.gap(records, cause, from, end))
    }

    pub(super) fn gap(&self, records: RecordSet, cause: GapCause, from: Timestamp, to: Timestamp) -> Gap {
        Gap { records, cause, gateway: Some(self.gateway.clone()), region: Some(self.region.clone()), from, to }
    }
}

/// Stores the marks of a run, and adds the counts that they have passed. Both are ignored unless `marks.sequence` is
/// higher than the stored one, so a gateway can repeat the command without counting twice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordMarks {
    pub marks: Marks,
    /// The earlier runs of the gateway whose files this run has found on its disk. When this run is first recorded, their
    /// sequence numbers jump, so that none of their delayed commands is applied after it has read their marks.
    pub adopts: Vec<u64>,
    pub rows: Vec<StatisticsRow>,
}

/// A period for which records may be missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    pub records: RecordSet,
    pub cause: GapCause,
    /// `None` if any gateway may be affected.
    pub gateway: Option<String>,
    /// `None` if any region may be affected.
    pub region: Option<RegionId>,
    /// Zero if it is not known.
    pub from: Timestamp,
    /// Exclusive. May be [`ONGOING`].
    pub to: Timestamp,
}

impl Gap {
    /// A gap in the records of all gateways.
    pub fn everywhere(records: RecordSet, cause: GapCause, from: Timestamp, to: Timestamp) -> Self {
        Self { records, cause, gateway: None, region: None, from, to }
    }
}

/// What the marks of the stored runs do not tell.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MarksHistory {
    /// The gaps of restores, of versions without marks, and of runs whose rows have been removed.
    pub gaps: Vec<Gap>,
    /// The regions of the runs whose rows have been removed.
    pub regions: Vec<FormerRegion>,
    /// The last restore that `gaps` accounts for.
    pub restored_at: Timestamp,
    /// A run that began before this time may have had a row that was removed before it was settled.
    pub forgotten_until: Timestamp,
}

/// A region, and the end of its last run that has no row any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormerRegion {
    pub region: RegionId,
    pub until: Timestamp,
}

/// Reads all marks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarksQuery;

/// The answer to a [`MarksQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MarksView {
    pub runs: Vec<Marks>,
    pub history: MarksHistory,
    /// The connected gateways.
    pub sessions: Vec<Session>,
    pub lost_gateways: Vec<LostGateway>,
}

impl LostGateway {
    /// When the gateway is assumed to have stopped serving, unless it comes back. That is once it has stopped accepting
    /// tokens, after `grace_period`.
    ///
    /// It is [`ONGOING`] if the gateway may still reach the nodes from before a restore, or if its whole region is
    /// silent, because no gateway can have replaced it then.
    pub fn serves_until(&self, grace_period: Duration, has_region_contact: bool) -> Timestamp {
        if self.is_from_before_restore || !has_region_contact {
            return ONGOING;
        }
        self.at.after(LOST_GATEWAY_SERVES.max(grace_period))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_losses_are_merged_into_few_periods_that_include_them_all() {
        let mut marks = Marks::new("a".to_owned(), "eu".parse().unwrap(), 1, Timestamp(0));
        let losses: Vec<_> = (0..100).map(|number| Timestamp(number * number * 10_000)).collect();

        for at in &losses {
            marks.add_uncounted(Period::including(*at, *at));
        }

        assert_eq!(marks.uncounted.len(), UNCOUNTED_MAX);
        assert!(losses.iter().all(|at| marks.dropped().any(|gap| (gap.from..gap.to).contains(at))));
    }
}

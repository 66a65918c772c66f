//! Marks the places where the audit log lacks records.
//!
//! A *gap* is a record of its own. It is stored in the kind of file that lost the records, so that every search that
//! could have found them finds the gap instead.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_api::{GAP_ACTION, Record, iso8601};
use roadstead_proto::day::Day;
use roadstead_proto::records::marks::Period;
use roadstead_proto::time::Timestamp;
use roadstead_storage::object::SegmentKind;

use super::record::{ChangeRecord, MERGE_FOR};
use super::spool_line::SpoolLine;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GapCause {
    Queue,
    Disk,
    SpoolFull,
    Killed,
    Damaged,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Gap {
    pub(super) kind: SegmentKind,
    pub(super) cause: GapCause,
    pub(super) first_at: Timestamp,
    pub(super) last_at: Timestamp,
    /// The number of lost records. 0 if it is not known.
    pub(super) records: u64,
}

impl Gap {
    pub(super) fn line(self, gateway: &str) -> SpoolLine {
        let subject = match self.kind {
            SegmentKind::Pulls => "pulls",
            SegmentKind::Changes => "changes or sign-ins",
        };
        let lost = match self.records {
            0 => format!("records of {subject} may be missing"),
            1 => format!("1 record of {subject} is missing"),
            records => format!("{records} records of {subject} are missing"),
        };
        let cause = match self.cause {
            GapCause::Queue => "requests arrived faster than they could be recorded",
            GapCause::Disk => "the server's disk was full or not working",
            GapCause::SpoolFull => "the object store was unavailable for too long",
            GapCause::Killed => "the server did not shut down cleanly",
            GapCause::Damaged => "a file in the object store is damaged",
        };

        let change = ChangeRecord::by_system(self.last_at, GAP_ACTION, format!("{lost}, because {cause}"));
        let record = Record { first_at: Some(iso8601::format(self.first_at)), ..change.line(gateway) };
        SpoolLine { kind: self.kind, at: self.last_at, bytes: record.encode(), is_vital: true }
    }
}

/// The gap for the part of a `period` that lies before the oldest records. It is not stored, because it moves every day.
///
/// Unlike other gaps, it names an object: the first day of the log. It is no error, because a new server may just have
/// had nothing to record.
pub(super) fn before_the_log(period: Range<Timestamp>, kept_since: Timestamp) -> Record {
    let day = Day::of(kept_since);
    let outcome = format!("records before {day} may be missing, because the log deletes its oldest days");
    let change = ChangeRecord::by_system(period.end.min(kept_since), GAP_ACTION, outcome);
    let change = change.about("audit_log", None, Some(day.to_string()));
    Record { first_at: Some(iso8601::format(period.start)), ..change.line("-") }
}

/// The losses that have not been marked in the log yet.
#[derive(Debug, Default)]
pub(super) struct Losses(Mutex<UnmarkedLosses>);

#[derive(Debug, Default)]
struct UnmarkedLosses {
    gaps: BTreeMap<(SegmentKind, GapCause), Gap>,
    marked_at: Option<Timestamp>,
    /// When pulls were lost before they could be counted.
    unobserved: Option<Period>,
}

impl Losses {
    pub(super) fn add(&self, kind: SegmentKind, cause: GapCause, at: Timestamp) {
        let mut unmarked = self.0.lock();
        let empty = Gap { kind, cause, first_at: at, last_at: at, records: 0 };
        let gap = unmarked.gaps.entry((kind, cause)).or_insert(empty);

        gap.first_at = gap.first_at.min(at);
        gap.last_at = gap.last_at.max(at);
        gap.records += 1;

        if (kind, cause) == (SegmentKind::Pulls, GapCause::Queue) {
            let moment = Period::including(at, at);
            unmarked.unobserved = Some(unmarked.unobserved.map_or(moment, |earlier| earlier.joined(moment)));
        }
    }

    pub(super) fn take_unobserved(&self) -> Option<Period> {
        self.0.lock().unobserved.take()
    }

    /// The time of the oldest record that was lost without a mark.
    pub(super) fn since(&self) -> Option<Timestamp> {
        self.0.lock().gaps.values().map(|gap| gap.first_at).min()
    }

    /// Returns the gaps that are due. While records keep being lost, they are marked once a minute.
    pub(super) fn take_due(&self, now: Timestamp) -> Vec<Gap> {
        self.take_after(now, MERGE_FOR)
    }

    pub(super) fn take_all(&self, now: Timestamp) -> Vec<Gap> {
        self.take_after(now, Duration::ZERO)
    }

    fn take_after(&self, now: Timestamp, pause: Duration) -> Vec<Gap> {
        let mut unmarked = self.0.lock();
        if unmarked.gaps.is_empty() || unmarked.marked_at.is_some_and(|at| now.distance(at) < pause) {
            return Vec::new();
        }

        unmarked.marked_at = Some(now);
        std::mem::take(&mut unmarked.gaps).into_values().collect()
    }
}

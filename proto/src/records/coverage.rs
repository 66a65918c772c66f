//! Decides whether an answer about the past is complete, by comparing its period with the [marks](super::marks).
//!
//! The marks of a working gateway lag behind the present by up to a minute. That only limits how far an answer reaches.
//! Anything that is missing before that time is a gap.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use super::marks::{Gap, GapCause, LOST_GATEWAY_SERVES, MARK_LAG_MAX, Marks, MarksView, ONGOING, RecordSet};
use crate::configuration::registry::RegionId;
use crate::time::Timestamp;

/// What an answer is about, and who gives it.
#[derive(Debug, Clone)]
pub struct Question<'a> {
    pub records: RecordSet,
    pub period: Range<Timestamp>,
    pub now: Timestamp,
    /// The region of the answering gateway. Each region has its own audit log, and the counts are shared.
    pub region: &'a RegionId,
    /// The runs of which the answering gateway knows more than the metadata, for example because it also reads the files
    /// on its disk. They replace the stored ones.
    pub own: &'a [Marks],
    /// How long a gateway accepts tokens without contact to a node.
    pub grace_period: Duration,
}

/// What an answer covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Coverage {
    pub records: RecordSet,
    /// `None` for all regions.
    pub region: Option<RegionId>,
    /// The other regions that may have records of the period.
    pub other_regions: BTreeSet<RegionId>,
    /// How far the answer reaches. It is not after the end of the period, nor in the future.
    pub until: Timestamp,
    /// The working gateways whose records from after `until` have not arrived yet.
    pub pending: BTreeSet<String>,
    /// What is missing before `until`, the latest gap first.
    pub gaps: Vec<Gap>,
}

impl Coverage {
    /// Whether nothing of the period is left out, for any reason.
    pub fn is_whole(&self) -> bool {
        self.gaps.is_empty() && self.pending.is_empty() && self.other_regions.is_empty()
    }

    /// Adds the gap of a group that has reached its limit on records, most recently at `dropped_at`, unless that was
    /// before `from`.
    #[must_use]
    pub fn with_limit(mut self, dropped_at: Option<Timestamp>, from: Timestamp) -> Self {
        if let Some(at) = dropped_at.filter(|at| *at >= from) {
            let to = at.after(Duration::from_millis(1));
            self.gaps.insert(0, Gap::everywhere(self.records, GapCause::Limit, Timestamp(0), to));
        }
        self
    }
}

impl MarksView {
    pub fn coverage(&self, question: &Question<'_>) -> Coverage {
        let Question { records, ref period, now, .. } = *question;
        let region = (records == RecordSet::AuditLog).then(|| question.region.clone());
        let is_included = |other: &RegionId| region.as_ref().is_none_or(|region| region == other);
        let end = period.end.min(now);

        let mut until = end;
        let mut pending = BTreeSet::new();
        let mut gaps = self.history.gaps.clone();
        let former_regions = self.history.regions.iter().filter(|former| former.until > period.start);
        let mut regions: BTreeSet<RegionId> = former_regions.map(|former| former.region.clone()).collect();

        for run in self.all_runs(question.own) {
            gaps.extend(run.dropped());
            let run_end = self.end_of(&run, question);
            if run_end.unwrap_or(ONGOING) > period.start {
                regions.insert(run.region.clone());
            }

            if let Some(run_end) = run_end {
                gaps.extend(run.gap_at_end(records, run_end));
                continue;
            }

            // A mark from the future was made with a wrong clock.
            let is_own = question.own.contains(&run);
            let mark = if is_own { run.mark(records) } else { run.mark(records).min(run.reported_at) };
            if now.since(mark) > MARK_LAG_MAX {
                gaps.push(run.gap(records, GapCause::Late, mark, ONGOING));
            } else if mark < end && is_included(&run.region) {
                until = until.min(mark);
                pending.insert(run.gateway);
            }
        }

        // While no marks can be written, a gateway can start without becoming known.
        let last_report = self.runs.iter().chain(question.own).map(|run| run.reported_at).max();
        if let Some(at) = last_report.filter(|at| now.since(*at) > MARK_LAG_MAX) {
            gaps.push(Gap::everywhere(records, GapCause::NoMarks, at, ONGOING));
        }

        gaps.retain(|gap| {
            let is_in_period = gap.to > period.start && gap.from < period.end && gap.from <= until;
            gap.records == records && is_in_period && gap.region.as_ref().is_none_or(is_included)
        });
        gaps.sort_by_key(|gap| std::cmp::Reverse((gap.to, gap.from)));
        regions.retain(|other| !is_included(other));
        Coverage { records, region, other_regions: regions, until, pending, gaps }
    }

    /// The runs with marks, and one for each gateway that is known to have served without any. Such a gateway has only
    /// just started, or runs a version that has no marks.
    fn all_runs(&self, own: &[Marks]) -> Vec<Marks> {
        let is_own = |run: &Marks| own.iter().any(|own| own.run == run.run && own.gateway == run.gateway);
        let mut runs: Vec<Marks> = self.runs.iter().filter(|run| !is_own(run)).chain(own).cloned().collect();

        for session in &self.sessions {
            let is_marked = |run: &Marks| run.ended_at.is_none_or(|end| end >= session.opened_at);
            if !runs.iter().any(|run| run.gateway == session.gateway && is_marked(run)) {
                runs.push(Marks::new(session.gateway.clone(), session.region.clone(), 0, session.opened_at));
            }
        }
        for lost in self.lost_gateways.iter().filter(|lost| !lost.is_accounted_for) {
            if !runs.iter().any(|run| run.gateway == lost.gateway) {
                runs.push(Marks::new(lost.gateway.clone(), lost.region.clone(), 0, lost.at.before(MARK_LAG_MAX)));
            }
        }
        runs
    }

    /// When a run has ended, or is assumed to. `None` while it is in contact.
    fn end_of(&self, run: &Marks, question: &Question<'_>) -> Option<Timestamp> {
        let is_connected = self.sessions.iter().any(|session| session.gateway == run.gateway);
        if run.ended_at.is_some() || is_connected || question.own.contains(run) {
            return run.ended_at;
        }

        let lost = self.lost_gateways.iter().find(|lost| lost.gateway == run.gateway && !lost.is_accounted_for);
        if let Some(lost) = lost.filter(|lost| lost.at >= run.started_at) {
            let has_region_contact =
                lost.region == *question.region || self.sessions.iter().any(|session| session.region == lost.region);
            return Some(lost.serves_until(question.grace_period, has_region_contact));
        }

        // A gateway may write its first marks before it opens its session.
        let is_silent = question.now.since(run.reported_at) > MARK_LAG_MAX;
        is_silent.then(|| run.reported_at.after(LOST_GATEWAY_SERVES.max(question.grace_period)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::row::Session;
    use crate::records::statistics::LostGateway;

    const NOW: u64 = 100_000;

    fn at(seconds: u64) -> Timestamp {
        Timestamp(seconds * 1000)
    }

    /// A run that has reported ten seconds ago, with both marks at `mark`.
    fn run(gateway: &str, region: &str, mark: u64) -> Marks {
        let new = Marks::new(gateway.to_owned(), region.parse().unwrap(), 1, at(1));
        Marks { counted: at(mark), uploaded: at(mark), reported_at: at(NOW - 10), ..new }
    }

    fn session(run: &Marks) -> Session {
        let Marks { gateway, region, started_at, .. } = run.clone();
        Session { gateway, region, address: String::new(), version: String::new(), opened_at: started_at }
    }

    fn connected(runs: &[Marks]) -> MarksView {
        MarksView { runs: runs.to_vec(), sessions: runs.iter().map(session).collect(), ..MarksView::default() }
    }

    fn lost(run: Marks, seconds: u64) -> MarksView {
        let Marks { gateway, region, .. } = run.clone();
        let lost =
            LostGateway { gateway, region, at: at(seconds), is_accounted_for: false, is_from_before_restore: false };
        MarksView { runs: vec![run], lost_gateways: vec![lost], ..MarksView::default() }
    }

    /// Asks a gateway in the region `eu`.
    fn ask(view: &MarksView, records: RecordSet, period: Range<u64>) -> Coverage {
        let own = [Marks { counted: ONGOING, uploaded: ONGOING, ..run("own", "eu", 0) }];
        view.coverage(&Question {
            records,
            period: at(period.start)..at(period.end),
            now: at(NOW),
            region: &own[0].region,
            own: &own,
            grace_period: Duration::ZERO,
        })
    }

    fn gaps(coverage: &Coverage) -> Vec<(GapCause, Timestamp, Timestamp)> {
        coverage.gaps.iter().map(|gap| (gap.cause, gap.from, gap.to)).collect()
    }

    #[test]
    fn the_usual_lag_limits_the_reach_and_is_no_gap() {
        let view = connected(&[run("a", "eu", NOW - 20), run("b", "eu", NOW - 65)]);

        let present = ask(&view, RecordSet::AuditLog, 0..NOW + 60);
        assert_eq!((present.until, present.pending.len(), gaps(&present)), (at(NOW - 65), 2, vec![]));

        let past = ask(&view, RecordSet::AuditLog, 0..NOW - 65);
        assert!(past.is_whole() && past.until == at(NOW - 65));
    }

    #[test]
    fn a_gateway_that_cannot_upload_leaves_a_gap_only_in_the_log_of_its_region() {
        let blocked = |region| connected(&[Marks { uploaded: at(500), ..run("a", region, NOW - 10) }]);

        let here = ask(&blocked("eu"), RecordSet::AuditLog, 600..700);
        assert_eq!((gaps(&here), here.until), (vec![(GapCause::Late, at(500), ONGOING)], at(700)));
        assert!(ask(&blocked("eu"), RecordSet::AuditLog, 400..500).is_whole());
        assert!(ask(&blocked("eu"), RecordSet::Counts, 600..700).is_whole());

        let elsewhere = ask(&blocked("us"), RecordSet::AuditLog, 600..700);
        assert_eq!((gaps(&elsewhere), elsewhere.other_regions), (vec![], BTreeSet::from(["us".parse().unwrap()])));
    }

    #[test]
    fn the_gap_of_a_lost_gateway_ends_unless_its_whole_region_is_silent() {
        let replaced = ask(&lost(run("a", "eu", 500), 530), RecordSet::Counts, 0..NOW);
        assert_eq!(gaps(&replaced), [(GapCause::NoContact, at(500), at(530).after(LOST_GATEWAY_SERVES))]);

        let cut_off = ask(&lost(run("a", "us", 500), 530), RecordSet::Counts, NOW - 100..NOW);
        assert_eq!(gaps(&cut_off), [(GapCause::NoContact, at(500), ONGOING)]);
    }

    #[test]
    fn a_run_that_has_ended_is_complete_if_its_marks_have_reached_its_end() {
        for (mark, expected) in [(600, vec![]), (599, vec![(GapCause::Crash, at(599), at(600))])] {
            let ended = Marks { ended_at: Some(at(600)), is_settled: true, ..run("a", "eu", mark) };
            let view = MarksView { runs: vec![ended], ..MarksView::default() };

            assert_eq!(gaps(&ask(&view, RecordSet::Counts, 0..NOW)), expected);
            assert!(ask(&view, RecordSet::Counts, 600..NOW).is_whole());
        }
    }

    #[test]
    fn a_gateway_without_marks_is_not_assumed_to_be_complete() {
        let serving = MarksView { runs: Vec::new(), ..connected(&[run("old", "eu", 0)]) };
        assert_eq!(gaps(&ask(&serving, RecordSet::Counts, 0..NOW)), [(GapCause::Late, at(1), ONGOING)]);

        let killed = MarksView { runs: Vec::new(), ..lost(run("old", "eu", 0), 530) };
        assert_eq!(ask(&killed, RecordSet::AuditLog, 500..501).gaps.len(), 1);
    }

    #[test]
    fn a_clock_that_is_ahead_vouches_for_nothing() {
        let ahead = Marks { reported_at: at(500), ..run("a", "eu", 2 * NOW) };
        for view in [connected(std::slice::from_ref(&ahead)), lost(ahead, 530)] {
            assert_eq!(ask(&view, RecordSet::Counts, 510..520).gaps.len(), 1);
        }
    }
}

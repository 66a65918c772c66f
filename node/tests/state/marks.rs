//! The marks of gateways: repeated and delayed reports, the bounds on their rows, restores, and data without marks.

use std::time::Duration;

use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::row::Counters;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_proto::records::coverage::{Coverage, Question};
use roadstead_proto::records::marks::{GapCause, Marks, MarksQuery, MarksView, RecordMarks, RecordSet};
use roadstead_proto::records::statistics::{Counts, Series, StatisticsQuery, StatisticsRow};
use roadstead_proto::time::{DAY, Timestamp};
use roadstead_state::table::COUNTERS;
use roadstead_state::{query, read};

use crate::state_fixture::StateFixture;

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

impl StateFixture {
    /// Makes the first report of a run.
    fn begin_run(&mut self, gateway: &str, adopts: &[u64]) -> Marks {
        let marks = Marks { sequence: 1, ..Marks::new(gateway.to_owned(), self.region(), self.revision.0, self.now) };
        let report = RecordMarks { marks: marks.clone(), adopts: adopts.to_vec(), rows: Vec::new() };
        self.propose(Command::RecordMarks(report)).unwrap();
        marks
    }

    /// The next report of a run, which has caught up.
    fn next_marks(&self, marks: &Marks) -> Marks {
        Marks { sequence: marks.sequence + 1, counted: self.now, uploaded: self.now, ..marks.clone() }
    }

    fn report_marks(&mut self, marks: Marks, rows: Vec<StatisticsRow>) {
        self.propose(Command::RecordMarks(RecordMarks { marks, adopts: Vec::new(), rows })).unwrap();
    }

    fn marks(&self) -> MarksView {
        let AnyAnswer::Marks(view) = query::run(&self.rows, &AnyQuery::Marks(MarksQuery), Revision(0)).unwrap() else {
            panic!("the answer belongs to another query")
        };
        view
    }

    fn coverage_at(&self, records: RecordSet, at: Timestamp) -> Coverage {
        let period = at..at.after(Duration::from_millis(1));
        let region = self.region();
        self.marks().coverage(&Question {
            records,
            period,
            now: self.now,
            region: &region,
            own: &[],
            grace_period: Duration::ZERO,
        })
    }

    fn causes_at(&self, records: RecordSet, at: Timestamp) -> Vec<GapCause> {
        self.coverage_at(records, at).gaps.iter().map(|gap| gap.cause).collect()
    }

    fn served_bytes(&self) -> u64 {
        let total = StatisticsQuery::total(Series::Totals, Timestamp(0), self.now.after(DAY));
        read::statistics(&self.rows, &total).unwrap().rows.iter().map(|row| row.counts.served_bytes).sum()
    }
}

fn one_byte(state: &mut StateFixture) -> Vec<StatisticsRow> {
    let registry = Some(state.registry("default", "hub"));
    let counts = Counts { served_bytes: 1, ..Counts::default() };
    vec![StatisticsRow { start: state.now, series: Series::Totals, registry, counts, ..StatisticsRow::default() }]
}

#[test]
fn a_repeated_report_counts_once() {
    let mut state = StateFixture::new();
    let rows = one_byte(&mut state);
    let run = state.begin_run("a", &[]);

    for _ in 0..2 {
        state.report_marks(state.next_marks(&run), rows.clone());
    }

    assert_eq!(state.served_bytes(), 1);
}

#[test]
fn a_delayed_report_is_ignored_once_the_next_run_may_be_counting_its_pulls() {
    for (is_adopted, bytes) in [(true, 0), (false, 1)] {
        let mut state = StateFixture::new();
        let rows = one_byte(&mut state);
        let killed = state.begin_run("a", &[]);
        state.begin_run("a", &Vec::from_iter(is_adopted.then_some(killed.run)));

        state.report_marks(state.next_marks(&killed), rows);

        assert_eq!(state.served_bytes(), bytes);
    }
}

#[test]
fn a_gateway_that_comes_back_with_an_empty_disk_does_not_close_the_gap() {
    let mut state = StateFixture::new();
    let first = state.begin_run("a", &[]);
    state.now = state.now.after(DAY);
    let second = state.begin_run("a", &[]);
    state.now = state.now.after(MINUTE);
    state.report_marks(state.next_marks(&second), Vec::new());

    assert_eq!(state.causes_at(RecordSet::AuditLog, first.started_at.after(HOUR)), [GapCause::Stopped]);
    assert_eq!(state.causes_at(RecordSet::AuditLog, second.started_at.after(MINUTE / 2)), []);
}

#[test]
fn removing_a_gateway_ends_its_gap() {
    let mut state = StateFixture::new();
    let run = state.begin_run("a", &[]);
    state.now = state.now.after(MINUTE);

    state.propose(Command::RemoveGateways(vec!["a".to_owned()])).unwrap();

    assert_eq!(state.causes_at(RecordSet::Counts, run.started_at), [GapCause::Stopped]);
    assert_eq!(state.causes_at(RecordSet::Counts, state.now), []);
}

#[test]
fn the_rows_stay_bounded_and_no_gap_is_forgotten() {
    let mut state = StateFixture::new();
    let mut vanished_at = Vec::new();
    let mut stopped_at = Timestamp(0);

    for number in 0..1000 {
        state.now = state.now.after(DAY);
        let run = state.begin_run(&format!("gw-{number}"), &[]);
        if number % 5 == 0 {
            let last = Marks { ended_at: Some(state.now), is_settled: true, ..state.next_marks(&run) };
            state.report_marks(last, Vec::new());
            stopped_at = state.now;
        } else {
            vanished_at.push(state.now);
        }
    }

    let view = state.marks();
    assert_eq!((view.runs.len(), view.history.gaps.len()), (501, 500));
    for at in vanished_at.into_iter().step_by(37) {
        assert_eq!(state.causes_at(RecordSet::AuditLog, at).len(), 1, "{at}");
    }
    assert_eq!(state.causes_at(RecordSet::AuditLog, stopped_at), []);
}

#[test]
fn a_restore_leaves_a_gap_from_the_marks_in_the_backup() {
    let mut state = StateFixture::new();
    state.now = state.now.after(DAY);
    let behind = state.begin_run("behind", &[]);
    state.now = state.now.after(HOUR / 2);
    let current = state.begin_run("current", &[]);

    state.now = state.now.after(DAY);
    let counters = Counters { restored_at: state.now, ..read::counters(&state.rows).unwrap() };
    COUNTERS.put(&mut state.rows, (), &counters).unwrap();
    state.now = state.now.after(MINUTE);
    for run in [&current, &behind] {
        state.report_marks(state.next_marks(run), Vec::new());
    }

    for (at, has_gap) in [
        (behind.started_at.before(MINUTE), false),
        (behind.started_at, true),
        (current.started_at.after(HOUR), true),
        (state.now, false),
    ] {
        assert_eq!(
            state.causes_at(RecordSet::Counts, at),
            Vec::from_iter(has_gap.then_some(GapCause::Restore)),
            "{at}"
        );
    }
}

#[test]
fn a_crash_from_before_there_were_marks_stays_a_gap() {
    let mut state = StateFixture::new();
    let session = state.session();
    state.now = state.now.after(HOUR);
    state.propose(Command::ExpireSessions(vec![session])).unwrap();
    let before_the_crash = state.now.before(MINUTE);

    state.now = state.now.after(DAY);
    state.session();
    state.begin_run("gateway", &[]);

    assert_eq!(state.causes_at(RecordSet::Counts, before_the_crash), [GapCause::Crash]);
    assert_eq!(state.causes_at(RecordSet::Counts, state.now), []);
}

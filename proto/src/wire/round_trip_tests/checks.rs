//! The messages of checks and facts survive the conversion to their stricter domain types unchanged.

use std::fmt::Debug;

use crate::image::digest::Digest;
use crate::metadata::outcome::Outcome;
use crate::metadata::refusal::Refusal;
use crate::pb::meta::v1 as pb;
use crate::records::checks::{
    CheckListQuery, CheckQueue, CheckQueueQuery, CheckReport, CheckRequest, CheckRun, CheckState, ChecksQuery,
    VoidResults,
};
use crate::records::facts::DigestRecord;
use crate::wire::Record;

/// Converts a message, and checks that the value converts back to the same message.
#[track_caller]
fn round_trip<R: Record<Message: Clone + PartialEq + Debug>>(message: &R::Message) -> R {
    let value = R::from_message(message.clone()).unwrap();
    assert_eq!(value.to_message(), *message);
    value
}

fn digest() -> String {
    Digest::sha256(b"image").to_string()
}

fn finding() -> pb::Finding {
    pb::Finding { id: "CVE-2027-1234".into(), severity: pb::Severity::High.into() }
}

fn platform() -> pb::ScannedPlatform {
    pb::ScannedPlatform { name: "linux/arm64".into(), digest: digest(), is_required: true, has_failed: true }
}

fn request() -> pb::CheckRun {
    pb::CheckRun {
        group: 1,
        check: "scanned".into(),
        name: "[::1]:5000/app".into(),
        digest: digest(),
        registry: 2,
        upstream: 3,
        repository: "app".into(),
        priority: pb::CheckPriority::Background.into(),
        clients: vec![0, u64::MAX],
        ..pb::CheckRun::default()
    }
}

#[test]
fn a_request_sets_no_other_fields_of_its_message() {
    round_trip::<CheckRequest>(&request());
    round_trip::<CheckRequest>(&pb::CheckRun { tag: "1".into(), ..request() });
}

#[test]
fn zeros_and_empty_texts_are_read_as_none() {
    let run: CheckRun = round_trip(&pb::CheckRun { scan: Some(pb::Scan::default()), ..request() });
    assert_eq!((run.tag, run.claimed_by, run.refused_at, run.checked_at), (None, None, None, None));

    let record: DigestRecord = round_trip(&pb::DigestRecord { repository: "app".into(), ..Default::default() });
    assert_eq!((record.upstream, record.confirmed_at, record.last_served_at()), (None, None, None));
}

#[test]
fn a_run_keeps_all_its_results() {
    let summary = pb::FindingsSummary { worst: vec![finding()], total: 7 };
    let added = Some(summary.clone());
    let scan = pb::Scan { worker: "a".into(), findings: 8, changed_at: 9, expires_at: 10, added, added_at: 11 };

    round_trip::<CheckRun>(&pb::CheckRun {
        queued_at: 12,
        wanted_at: 13,
        refused_at: 14,
        due_at: 15,
        is_ready: true,
        claimed_by: "b".into(),
        checked_at: 16,
        failures: 17,
        output: "failed".into(),
        passed_by: vec!["c".into()],
        scan: Some(scan),
        blocking: Some(summary),
        acceptance: Some(pb::Acceptance { tags: vec!["1".into()], workers: vec!["d".into()] }),
        platforms: vec![platform()],
        is_per_platform: true,
        ..request()
    });
}

#[test]
fn the_outcome_of_a_claim_has_one_run_or_none() {
    for run in [None, Some(Box::new(round_trip::<CheckRun>(&request())))] {
        let outcome: Result<Outcome, Refusal> = Ok(Outcome::CheckClaimed(run));
        assert_eq!(Record::decode(&outcome.encode()), Ok(outcome));
    }
}

#[test]
fn a_state_keeps_its_periods_and_even_empty_turns() {
    let period = |tag: &str, until| pb::RequiredPeriod {
        image: "**".into(),
        tag: tag.into(),
        from: 1,
        until,
        groups: vec!["group:team-*".into()],
    };
    let repositories = vec![pb::RepositoryTurn { client: 3, name: "a.io/b".into() }];

    round_trip::<CheckState>(&pb::CheckState::default());
    round_trip::<CheckState>(&pb::CheckState {
        worker_seen_at: 4,
        periods: vec![period("", u64::MAX), period("3.*", 2)],
        awaited: Some(pb::Turns { client: 5, repositories, streak: 6 }),
        background: Some(pb::Turns::default()),
        shared: Some(pb::SharedWorkers { seen_at: 7, awaited_turn: 8, other_turn: 9, streak: 10 }),
        has_revoked_worker: true,
    });
}

#[test]
fn commands_keep_the_malformed_texts_that_gateways_pass_on() {
    for text in ["", "Not valid\0"] {
        let claim = pb::CheckClaim {
            group: 1,
            check: "signed".into(),
            name: text.into(),
            digest: text.into(),
            worker: "a".into(),
            has_pulled_platform: true,
            all_groups: true,
        };
        let findings = Some(pb::Findings { findings: vec![finding()], is_truncated: true });
        let report = pb::CheckReport {
            claim: Some(claim),
            has_passed: true,
            output: text.into(),
            findings,
            again_ms: 2,
            platforms: vec![platform()],
        };
        assert_eq!(round_trip::<CheckReport>(&report).claim.key(), None);

        round_trip::<VoidResults>(&pb::VoidResults {
            group: 1,
            check: text.into(),
            worker: text.into(),
            after: None,
            all_groups: true,
        });
    }
}

#[test]
fn queries_and_their_responses_survive_a_round_trip() {
    round_trip::<ChecksQuery>(&pb::ChecksQuery { group: 1, digests: vec![digest()] });
    round_trip::<CheckListQuery>(&pb::CheckListQuery { group: 1, worker: String::new(), skip: 2, limit: 3 });

    let due = vec![pb::DueRuns::default(), pb::DueRuns { count: 1, since: 2 }];
    round_trip::<CheckQueueQuery>(&pb::CheckQueueQuery {
        group: 1,
        check: "signed".into(),
        now: 2,
        limit: 3,
        all_groups: true,
    });
    round_trip::<CheckQueue>(&pb::CheckQueue { due, worker_seen_at: 0 });
}

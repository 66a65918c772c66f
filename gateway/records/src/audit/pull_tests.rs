//! The requests of real engines make the same pulls in the audit log, the statistics and the alerts. Those of skopeo were
//! recorded with version 1.9, and podman and Buildah share its code.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::HeaderValue;
use roadstead_access::authorization::RuleRefusal;
use roadstead_api::{AuditEvent, DIRECT_CACHE_STATUS, EventKind};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;

use super::event_tests::{ALL_TIME, exported, paged, recorded};
use super::read::AuditFilter;
use super::record::{AuditedPull, Part, Problem, PullOutcome, PullRecord};
use super::tests::{NOON, audited_pull, outcome};
use crate::statistics::pull_counts::{Change, PullCounter};

const SKOPEO: &str = "GET v1 200, GET image 200, GET layer-a 200, GET layer-b 200";
const SKOPEO_WITH_BROKEN_LAYER: &str = "GET v1 200, GET image 200, GET layer-a 200, GET layer-b 502, GET layer-c 200";
const SKOPEO_WITH_BROKEN_LAYERS: &str = "GET v1 200, GET image 200, GET layer-a 502, GET layer-b 502, GET layer-c 502";
const SKOPEO_WITH_RATE_LIMIT: &str = "GET v1 429, 2 s, GET v1 429, 4 s, GET v1 429, 8 s, GET v1 429, 16 s, GET v1 429";

/// Counts the failed pulls for the alerts.
impl Problem for AtomicU64 {
    fn is_audited(&self) -> bool {
        true
    }

    fn set_part(&self, part: Part) {
        self.fetch_add((part == Part::First).into(), Ordering::Relaxed);
    }
}

/// A request such as `GET layer-a 502`. Each tag names `index`, which lists `image`. Further words: `fallback` if the
/// client can fall back, `rule` for a refusal, `broken` for a body that breaks off, and `direct` for a redirect.
fn request(words: &[&str]) -> (AuditedPull, PullOutcome) {
    let [method, name, status, flags @ ..] = words else { panic!("no request: {words:?}") };
    let digest = |name: &str| Digest::sha256(name.trim_start_matches("layer-").as_bytes());
    let (reference, served) = match *name {
        "v1" | "v2" | "cache" => (Reference::Tag(name.parse().unwrap()), digest("index")),
        "signature" => (Reference::Tag(format!("sha256-{}.sig", digest("index").hex()).parse().unwrap()), digest(name)),
        _ => (Reference::Digest(digest(name)), digest(name)),
    };
    let pull = AuditedPull {
        reference,
        operation: if name.starts_with("layer-") { "blob" } else { "manifest" },
        may_fall_back: flags.contains(&"fallback"),
        ..audited_pull("a/b:1", method.parse().unwrap())
    };

    let status = status.parse().unwrap();
    let refusal = RuleRefusal { rule: "deny **".to_owned(), upstream: None, digest: None };
    let outcome = PullOutcome {
        digest: (status == 200).then(|| HeaderValue::from_str(&served.to_string()).unwrap()),
        is_image: name.starts_with("image"),
        error: (status >= 400 || flags.contains(&"broken")).then(|| "failed".to_owned()),
        refusal: flags.contains(&"rule").then(|| Box::new(refusal)),
        ..outcome(status, if flags.contains(&"direct") { DIRECT_CACHE_STATUS } else { "hit" })
    };
    (pull, outcome)
}

/// The requests of `script`, 10 ms apart unless it has a pause such as `2 s`. They cross the start of an hour.
fn timeline(script: &str) -> Vec<PullRecord> {
    let mut at = NOON.before(Duration::from_secs(20));
    let mut records = Vec::new();
    for step in script.split(", ") {
        let words: Vec<_> = step.split(' ').collect();
        if let [seconds, "s"] = words[..] {
            at = at.after(Duration::from_secs(seconds.parse().unwrap()));
            continue;
        }

        at = at.after(Duration::from_millis(10));
        let (pull, outcome) = request(&words);
        let duration = Duration::ZERO;
        records.push(PullRecord {
            pull,
            outcome,
            at,
            bytes: 1,
            duration,
            is_partial: false,
            retries: 0,
            problem: None,
        });
    }
    records
}

/// The served and the failed pulls.
type Pulls = [u64; 2];

struct Counted {
    statistics: Pulls,
    alerts: Pulls,
    events: Vec<AuditEvent>,
}

impl Counted {
    fn log(&self) -> Pulls {
        [EventKind::Pull, EventKind::FailedPull]
            .map(|kind| self.events.iter().filter(|event| event.kind == kind).map(|event| event.count).sum())
    }
}

/// Sends the requests to one gateway.
async fn counted(script: &str) -> Counted {
    let mut counter = PullCounter::default();
    let failed_for_alerts = Arc::new(AtomicU64::new(0));
    let (mut served, mut failed, mut served_for_alerts) = (0, 0, 0);

    let mut logged = Vec::new();
    for mut record in timeline(script) {
        if record.outcome.error.is_some() {
            record.problem = Some(Arc::clone(&failed_for_alerts) as _);
        }

        let effect = counter.count(&mut record);
        served += effect.counts.pulls;
        served_for_alerts += effect.counts.pulls;
        failed += effect.counts.refused_pulls;
        for change in effect.changes {
            match change {
                Change::Failed(_) => failed += 1,
                Change::Recovered(_) => failed -= 1,
                Change::Withdrawn(_) => served -= 1,
                Change::Restored(_) => served += 1,
                Change::Reported(_) => served_for_alerts -= 1,
            }
        }
        logged.push((record, 0));
    }

    let fixture = recorded(&logged).await;
    let events = exported(&fixture, AuditFilter::default()).await;
    assert!(paged(&fixture, ALL_TIME, 3).await == events, "pages differ from the export: {script}");
    let alerts = [served_for_alerts, failed_for_alerts.load(Ordering::Relaxed)];
    Counted { statistics: [served, failed], alerts, events }
}

async fn assert_pulls(script: &str, expected: Pulls) {
    let counted = counted(script).await;
    assert_eq!([counted.log(), counted.statistics, counted.alerts], [expected; 3], "{script}");
}

/// Also repeats the script so often that most of its requests share records.
async fn assert_each_time(script: &str, expected: Pulls) {
    assert_pulls(script, expected).await;
    assert_pulls(&[script; 25].join(", "), expected.map(|pulls| 25 * pulls)).await;
}

#[tokio::test]
async fn a_pull_that_fails_after_its_first_manifest_is_one_failed_pull() {
    for script in [
        SKOPEO_WITH_BROKEN_LAYER,
        SKOPEO_WITH_BROKEN_LAYERS,
        "GET v1 200, GET image 200, GET layer-a 503",
        "GET v1 200, GET image 502",
        "HEAD v1 200, GET index 200, GET image 403 rule",
        "HEAD v1 200, GET index 200, GET image 200, GET layer-a 200 broken",
        "HEAD v1 200, GET index 200, GET image 200, GET attestation 200, GET layer-a 502",
        "HEAD v1 200, GET index 200, GET attestation 200, GET image 200, GET layer-a 502",
        "HEAD v1 200, GET layer-a 503, GET layer-a 503",
        "GET image 200, GET layer-a 404",
    ] {
        assert_each_time(script, [0, 1]).await;
    }
}

#[tokio::test]
async fn the_log_does_not_say_that_an_image_with_a_failed_layer_was_pulled() {
    let events = counted(SKOPEO_WITH_BROKEN_LAYER).await.events;

    let [event] = &events[..] else { panic!("{events:?}") };
    assert_eq!(event.what(), "tried to pull hub.example/a/b:v1");
    assert_eq!((event.details(), event.result()), (vec!["failed at a layer".to_owned()], "502, failed".to_owned()));
}

#[tokio::test]
async fn retries_are_no_further_pulls() {
    for script in [
        SKOPEO_WITH_RATE_LIMIT,
        "GET v1 429, 2 s, GET v1 429, 2 s, GET v1 429, 2 s, GET v1 429, 2 s, GET v1 429",
        "GET v1 429, 60 s, GET v1 429, 60 s, GET v1 429, 60 s, GET v1 429, 60 s, GET v1 429",
        &format!("GET v1 200, GET image 200, {}", ["GET layer-a 429"; 5].join(", 2 s, ")),
        // containerd
        "HEAD v1 429, HEAD v1 429, HEAD v1 429, HEAD v1 429, HEAD v1 429, HEAD v1 429",
        "HEAD v1 503, HEAD v1 503",
        // Docker
        "HEAD v1 403 rule, GET v1 403 rule",
        "HEAD v1 200, GET index 200, GET image 200, GET layer-a 502, 5 s, GET layer-a 502, 10 s, GET layer-a 502",
    ] {
        assert_each_time(script, [0, 1]).await;
    }
}

#[tokio::test]
async fn a_request_that_no_engine_retries_is_another_pull() {
    for script in ["GET v1 502", "HEAD v1 502", "GET v1 503, 2 s", "HEAD v1 429, 2 s", "GET image 403 rule"] {
        assert_each_time(script, [0, 1]).await;
    }
    assert_pulls("HEAD v1 403, HEAD v2 403, GET v1 403, GET v2 403, GET v1 403", [0, 3]).await;
}

#[tokio::test]
async fn a_pull_that_a_retry_rescues_was_served_but_the_alerts_count_its_error() {
    for script in [
        "GET v1 429, 2 s, GET v1 200, GET image 200",
        "HEAD v1 502, GET v1 200, GET image 200",
        "GET v1 200, GET image 200, GET layer-a 502, 5 s, GET layer-a 200",
        "GET v1 200, GET image 200, GET layer-a 502, GET layer-a 200, GET layer-b 200 broken, GET layer-b 200",
    ] {
        let counted = counted(script).await;

        assert_eq!([counted.log(), counted.statistics, counted.alerts], [[1, 0], [1, 0], [0, 1]], "{script}");
        assert_eq!(counted.events[0].details(), ["after a retry"]);
        assert!(!counted.events[0].has_failed());
    }

    assert_pulls("GET v1 200, GET image 200, GET layer-a 502, GET layer-b 502, GET layer-a 200", [0, 1]).await;
}

#[tokio::test]
async fn a_failure_changes_no_other_pull() {
    assert_pulls(&[SKOPEO_WITH_BROKEN_LAYER, SKOPEO].join(", "), [1, 1]).await;
    assert_each_time(&[SKOPEO, SKOPEO_WITH_BROKEN_LAYER].join(", "), [1, 1]).await;
    assert_each_time("HEAD v1 200, GET v1 403 rule", [1, 1]).await;
    assert_each_time("HEAD v1 200, GET image-2 404", [1, 1]).await;
    assert_each_time(&format!("{SKOPEO}, GET signature 502"), [1, 1]).await;
    assert_pulls(&format!("{SKOPEO}, GET signature 200, GET layer-s 502"), [1, 1]).await;
    assert_pulls(&format!("{SKOPEO}, HEAD v2 404 fallback, GET layer-x 404 fallback"), [1, 1]).await;
    assert_pulls(&format!("{SKOPEO}, 9 s, {SKOPEO_WITH_BROKEN_LAYER}, 5 s, GET layer-b 502"), [1, 1]).await;
    assert_pulls(&format!("{SKOPEO}, 600 s, GET layer-x 502"), [1, 1]).await;
}

#[tokio::test]
async fn machines_behind_one_address_fail_one_by_one() {
    let together = "GET v1 200, GET v1 200, GET image 200, GET image 200";
    assert_pulls(&format!("{together}, GET layer-a 502, GET layer-a 502, GET layer-b 502, GET layer-b 502"), [0, 2])
        .await;
}

#[tokio::test]
async fn a_pull_that_falls_back_to_the_origin_counts_once() {
    let fallback = "HEAD v1 404 fallback, GET index 404 fallback, GET image 404 fallback, GET layer-a 404 fallback";
    assert_each_time(fallback, [0, 1]).await;
    // containerd looks for a refused manifest among the blobs.
    assert_each_time("HEAD image 403 rule, GET layer-image 404", [0, 1]).await;
}

#[tokio::test]
async fn a_missing_build_cache_hides_neither_a_lost_layer_nor_an_error() {
    assert_pulls("HEAD cache 404, GET layer-a 404", [0, 2]).await;
    assert_pulls("HEAD cache 404 fallback, GET layer-a 502 fallback", [0, 2]).await;
}

#[tokio::test]
async fn layers_whose_manifest_another_gateway_has_served_fail_once_for_each_pull() {
    assert_each_time("GET layer-a 502, GET layer-b 502, GET layer-c 502", [0, 1]).await;
}

#[tokio::test]
async fn probes_missing_signatures_and_waiting_for_a_check_are_no_failures() {
    assert_each_time(&format!("{SKOPEO}, GET signature 404, HEAD layer-x 502"), [1, 0]).await;
    assert_each_time("GET v1 429 rule, 2 s, GET v1 429 rule, 2 s, GET v1 200, GET image 200", [1, 0]).await;
    assert_pulls("GET v1 429 rule, 2 s, GET v1 403 rule", [0, 1]).await;
}

#[tokio::test]
async fn a_direct_pull_is_one_pull_in_the_log_and_neither_traffic_nor_a_failure() {
    let script = "HEAD v1 307 direct, GET index 307 direct, GET image 307 direct";
    let counted = counted(&format!("{script}, HEAD v2 200, {script}")).await;

    assert_eq!([counted.log(), counted.statistics, counted.alerts], [[3, 0], [1, 0], [1, 0]]);
    assert_eq!(
        (counted.events[0].records.len(), counted.events[0].result()),
        (3, "direct, from the origin".to_owned())
    );
}

#[tokio::test]
async fn the_log_joins_a_failed_pull_across_gateways_whose_clocks_differ() {
    for script in [SKOPEO_WITH_BROKEN_LAYER, SKOPEO_WITH_BROKEN_LAYERS, SKOPEO_WITH_RATE_LIMIT] {
        let mut spread: Vec<_> = timeline(script).into_iter().zip([0, 1].into_iter().cycle()).collect();
        for (record, _) in spread.iter_mut().filter(|(_, gateway)| *gateway == 1) {
            record.at = record.at.before(Duration::from_millis(300));
        }
        spread.sort_by_key(|(record, _)| record.at);

        let events = exported(&recorded(&spread).await, AuditFilter::default()).await;

        let found: Vec<_> = events.iter().map(|event| (event.kind, event.what())).collect();
        assert_eq!(found, [(EventKind::FailedPull, "tried to pull hub.example/a/b:v1".to_owned())], "{script}");
    }
}

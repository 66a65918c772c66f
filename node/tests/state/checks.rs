//! The order of a check's queue, the baseline of a scan, and voided results.

use std::time::Duration;

use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision};
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::GroupRules;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_proto::records::checks::{
    CLAIM, CheckClaim, CheckPriority, CheckReport, CheckRequest, CheckRun, ChecksQuery, Finding, Findings,
    ScannedPlatform, Severity, VoidResults,
};
use roadstead_proto::records::statistics::{Counts, Series, StatisticsRow};
use roadstead_proto::time::{DAY, Timestamp};
use roadstead_state::query;

use crate::state_fixture::{StateFixture, tag};

const CHECK: &str = "scanned";
const WORKER: &str = "scanner";
const CRAWLER: u64 = 1;
const RUNNER: u64 = 2;
const MINUTE: Duration = Duration::from_mins(1);

/// Images are named by their manifest, such as `app/old`: the part before the slash is the repository.
struct CheckFixture {
    state: StateFixture,
    group: GroupId,
    registry: RegistryId,
    upstream: UpstreamId,
}

fn digest(image: &str) -> Digest {
    Digest::sha256(image.as_bytes())
}

fn repository(image: &str) -> &str {
    image.split_once('/').unwrap().0
}

impl CheckFixture {
    fn without_rule() -> Self {
        let mut state = StateFixture::new();
        state.now = Timestamp(0).after(DAY);
        let registry = state.registry("1", "ci");
        let upstream = state.upstream(registry, "a");
        let group = state.upstream_row(upstream).group;
        Self { state, group, registry, upstream }
    }

    fn new() -> Self {
        let mut checks = Self::without_rule();
        checks.add_rule();
        checks
    }

    fn add_rule(&mut self) {
        self.set_rules(&["require ** passes scanned"]);
    }

    fn set_rules(&mut self, rules: &[&str]) {
        self.wait(MINUTE);
        let if_rules = self.state.configuration().groups.remove(0).rules;
        let rules = GroupRules::new(rules.iter().map(|rule| rule.parse().unwrap()).collect()).unwrap();
        self.state
            .propose(Command::ChangeRules { group: self.group, rules, unpinned: GroupRules::default(), if_rules })
            .unwrap();
    }

    fn wait(&mut self, time: Duration) {
        self.state.now = self.state.now.after(time);
    }

    /// Moves the tag `1` to an image.
    fn publish(&mut self, image: &str) {
        self.wait(MINUTE);
        self.state.pull_index(&tag(self.upstream, repository(image), "1"), image.as_bytes(), &[]);
    }

    fn serve(&mut self, image: &str) {
        let row = StatisticsRow {
            series: Series::Digests,
            registry: Some(self.registry),
            upstream: Some(self.upstream),
            repository: repository(image).parse().ok(),
            digest: Some(digest(image)),
            tag: "1".parse().ok(),
            account: Some("token:ci".to_owned()),
            counts: Counts { pulls: 1, last_pulled_at: Some(self.state.now), ..Counts::default() },
            ..StatisticsRow::default()
        };
        self.state.propose(Command::RecordStatistics(vec![row])).unwrap();
    }

    fn queue(&mut self, image: &str, priority: CheckPriority) {
        self.queue_for(0, image, priority).unwrap();
    }

    /// The crawler's pulls of `count` images, each in its own repository, are refused.
    fn crawl(&mut self, count: usize) {
        for number in 0..count {
            self.queue_for(CRAWLER, &format!("junk{number:02}/1"), CheckPriority::Refused).unwrap();
        }
    }

    /// Passes the next `count` runs, and returns their digests.
    fn work(&mut self, count: usize) -> Vec<Digest> {
        let mut digests = Vec::new();
        for _ in 0..count {
            let claim = self.claim(WORKER).expect("a run is due");
            digests.push(claim.key().unwrap().digest);
            self.report(claim, Ok(&[])).unwrap();
        }
        digests
    }

    fn queue_for(&mut self, client: u64, image: &str, priority: CheckPriority) -> Result<Outcome, Refusal> {
        let request = CheckRequest {
            group: self.group,
            check: CHECK.parse().unwrap(),
            name: self.state.upstream_row(self.upstream).full_name(self.group, &repository(image).parse().unwrap()),
            digest: digest(image),
            registry: self.registry,
            upstream: self.upstream,
            repository: repository(image).parse().unwrap(),
            tag: None,
            priority,
            clients: vec![client],
        };
        self.state.propose(Command::QueueChecks(vec![request]))
    }

    fn claim(&mut self, worker: &str) -> Option<CheckClaim> {
        let claim = Command::ClaimCheck {
            group: self.group,
            check: CHECK.parse().unwrap(),
            worker: worker.to_owned(),
            all_groups: false,
        };
        let Ok(Outcome::CheckClaimed(run)) = self.state.propose(claim) else { panic!("a claim is never refused") };
        run.map(|run| CheckClaim::new(run.key(), run.claimed_by.unwrap()))
    }

    /// Reports a pass for `Ok`, and a failure for `Err`.
    fn report(&mut self, claim: CheckClaim, result: Result<&[&str], &[&str]>) -> Result<Outcome, Refusal> {
        let (Ok(ids) | Err(ids)) = result;
        let findings = ids.iter().map(|id| Finding { id: (*id).to_owned(), severity: Severity::Unknown });
        self.state.propose(Command::ReportCheck(CheckReport {
            claim,
            has_passed: result.is_ok(),
            output: String::new(),
            findings: Some(Findings::new(findings.collect())),
            interval: DAY,
            platforms: Vec::new(),
        }))
    }

    /// Claims the next run, which must be that of `image`, and reports its result.
    #[track_caller]
    fn finish_as(&mut self, worker: &str, image: &str, result: Result<&[&str], &[&str]>) {
        let claim = self.claim(worker).expect("a run is due");
        assert_eq!(claim.digest, digest(image).to_string(), "{image} is next");
        self.report(claim, result).unwrap();
    }

    #[track_caller]
    fn finish(&mut self, image: &str, result: Result<&[&str], &[&str]>) {
        self.finish_as(WORKER, image, result);
    }

    #[track_caller]
    fn publish_and_scan(&mut self, image: &str, result: Result<&[&str], &[&str]>) {
        self.publish(image);
        self.queue(image, CheckPriority::Refused);
        self.finish(image, result);
    }

    fn run(&self, image: &str) -> CheckRun {
        let query = AnyQuery::Checks(ChecksQuery { group: self.group, digests: vec![digest(image)] });
        let Ok(AnyAnswer::Checks(mut page)) = query::run(&self.state.rows, &query, self.state.revision) else {
            panic!()
        };
        page.runs.remove(0)
    }

    fn is_admitted(&self, image: &str) -> bool {
        self.run(image).admits(Some(&"1".parse().unwrap()))
    }

    fn void(&mut self, worker: &str) {
        let void = VoidResults {
            group: self.group,
            check: None,
            worker: Some(worker.to_owned()),
            after: None,
            all_groups: false,
        };
        self.state.propose(Command::VoidResults(void)).unwrap();
    }
}

#[test]
fn repositories_take_turns() {
    let mut checks = CheckFixture::new();
    for image in ["slow/1", "slow/2", "slow/3", "slow/4", "web/1", "app/1"] {
        checks.wait(MINUTE);
        checks.queue(image, CheckPriority::Refused);
    }

    for image in ["app/1", "slow/1", "web/1", "slow/2", "slow/3"] {
        checks.finish(image, Ok(&[]));
    }
}

#[test]
fn clients_take_turns_even_if_one_only_waits_for_the_update_of_a_tag() {
    let mut checks = CheckFixture::new();
    checks.crawl(5);
    checks.queue_for(RUNNER, "updated/1", CheckPriority::Requested).unwrap();
    checks.queue_for(RUNNER, "web/1", CheckPriority::Refused).unwrap();

    assert_eq!(checks.work(5), ["junk00/1", "web/1", "junk01/1", "updated/1", "junk02/1"].map(digest));
}

#[test]
fn a_client_cannot_delay_an_image_by_asking_for_it_too() {
    let mut checks = CheckFixture::new();
    checks.crawl(5);
    for client in [CRAWLER, RUNNER, CRAWLER] {
        checks.queue_for(client, "web/1", CheckPriority::Refused).unwrap();
    }

    assert_eq!(checks.work(6)[1], digest("web/1"));
    assert_eq!(checks.claim(WORKER), None, "the image is checked once");
}

#[test]
fn refused_pulls_do_not_starve_first_checks_and_those_do_not_starve_rescans() {
    let mut checks = CheckFixture::new();
    checks.queue("old/1", CheckPriority::Background);
    checks.finish("old/1", Ok(&[]));
    checks.wait(2 * DAY);
    for number in 0..10 {
        checks.queue(&format!("first{number}/1"), CheckPriority::Background);
    }
    checks.crawl(10);

    let order = checks.work(21);
    assert_eq!([&order[9], &order[18]], [&digest("first0/1"), &digest("old/1")]);
}

#[test]
fn in_a_full_group_a_short_queue_displaces_a_long_one() {
    let mut checks = CheckFixture::new();
    checks.crawl(12);
    checks.state.propose(Command::LimitFacts { group: checks.group, limit: 12, after: None }).unwrap();
    checks.queue_for(RUNNER, "junk11/1", CheckPriority::Refused).unwrap();

    let full = Err(Refusal::TooManyDigests(12));
    assert_eq!(checks.queue_for(CRAWLER, "more/1", CheckPriority::Refused), full);
    assert_eq!(checks.queue_for(RUNNER, "web/1", CheckPriority::Refused), Ok(Outcome::Done));
    assert_eq!(checks.queue_for(RUNNER, "web/2", CheckPriority::Refused), full, "others want what is left to displace");

    let order = checks.work(12);
    assert!(order[..4].contains(&digest("web/1")) && !order.contains(&digest("junk10/1")));
}

#[test]
fn a_worker_that_extends_its_claim_keeps_the_run() {
    let mut checks = CheckFixture::new();
    checks.queue("app/1", CheckPriority::Refused);
    let claim = checks.claim(WORKER).unwrap();
    checks.wait(CLAIM / 2);
    checks.state.propose(Command::ExtendClaim(claim)).unwrap();

    checks.wait(CLAIM / 2);
    assert_eq!(checks.claim("other"), None);
}

#[test]
fn the_retry_for_a_refused_pull_precedes_first_checks_and_rescans() {
    let mut checks = CheckFixture::new();
    checks.queue("old/1", CheckPriority::Background);
    checks.finish("old/1", Ok(&[]));
    checks.wait(2 * DAY);
    checks.queue("background/1", CheckPriority::Background);
    checks.queue("fallback/1", CheckPriority::Requested);
    checks.queue("refused/1", CheckPriority::Refused);

    checks.finish("refused/1", Err(&[]));
    checks.wait(MINUTE);
    for image in ["refused/1", "fallback/1", "background/1", "old/1"] {
        checks.finish(image, Ok(&[]));
    }
    assert_eq!(checks.claim(WORKER), None);
}

#[test]
fn only_the_worker_that_holds_the_claim_can_report() {
    let mut checks = CheckFixture::new();
    checks.queue("app/1", CheckPriority::Refused);
    let first = checks.claim(WORKER).unwrap();
    let forged = CheckClaim { worker: "thief".to_owned(), ..first.clone() };
    assert_eq!(checks.report(forged, Ok(&[])), Err(Refusal::NoCheckRun));

    checks.wait(CLAIM);
    let second = checks.claim("other").unwrap();
    assert_eq!(checks.report(first, Ok(&[])), Err(Refusal::NoCheckRun));
    assert!(checks.report(second.clone(), Err(&[])).is_ok());
    assert_eq!(checks.report(second, Ok(&[])), Err(Refusal::NoCheckRun));
}

#[test]
fn a_claim_with_a_malformed_name_or_digest_is_refused() {
    let mut checks = CheckFixture::new();
    checks.queue("app/1", CheckPriority::Refused);
    let claim = checks.claim(WORKER).unwrap();

    for text in ["", "Not valid\0"] {
        let with_name = CheckClaim { name: text.to_owned(), ..claim.clone() };
        let with_digest = CheckClaim { digest: text.to_owned(), ..claim.clone() };
        assert_eq!(checks.report(with_name, Ok(&[])), Err(Refusal::NoCheckRun));
        assert_eq!(checks.report(with_digest, Ok(&[])), Err(Refusal::NoCheckRun));
    }
}

#[test]
fn a_finding_that_is_newer_than_the_scan_of_the_baseline_has_the_baseline_scanned_again() {
    let mut checks = CheckFixture::new();
    checks.publish_and_scan("app/old", Ok(&[]));
    checks.publish_and_scan("app/new", Err(&["CVE-1"]));
    assert!(!checks.is_admitted("app/new"));

    checks.finish("app/old", Err(&["CVE-1", "CVE-2"]));
    assert!(checks.is_admitted("app/new"));
    assert!(!checks.run("app/new").admits(Some(&"2".parse().unwrap())));
}

#[test]
fn a_finding_that_was_fixed_may_not_return() {
    let mut checks = CheckFixture::new();
    checks.publish_and_scan("app/old", Ok(&["CVE-1", "CVE-2"]));
    checks.publish_and_scan("app/better", Err(&["CVE-1"]));
    checks.publish_and_scan("app/worse", Err(&["CVE-1", "CVE-2"]));
    checks.finish("app/better", Err(&["CVE-1"]));

    assert!(checks.is_admitted("app/better") && !checks.is_admitted("app/worse"));
    assert_eq!(checks.run("app/worse").failure().unwrap(), "CVE-2");
    assert_eq!(checks.claim(WORKER), None);
}

#[test]
fn an_empty_or_truncated_report_is_never_accepted() {
    let ids: Vec<String> = (0..1001).map(|number| format!("CVE-{number}")).collect();
    let many: Vec<&str> = ids.iter().map(String::as_str).collect();

    for findings in [&[][..], &many] {
        let mut checks = CheckFixture::new();
        checks.publish_and_scan("app/old", Ok(&many));
        checks.publish_and_scan("app/new", Err(findings));
        assert!(!checks.is_admitted("app/new"));
    }
}

#[test]
fn a_scanner_that_fails_without_findings_leaves_the_last_scan() {
    let mut checks = CheckFixture::new();
    checks.publish_and_scan("app/old", Ok(&["CVE-1"]));
    checks.wait(DAY);
    checks.finish("app/old", Err(&[]));

    checks.publish_and_scan("app/new", Err(&["CVE-1"]));
    assert!(checks.is_admitted("app/new"));
}

#[test]
fn only_an_image_that_was_served_before_the_rule_is_its_own_baseline() {
    let mut checks = CheckFixture::without_rule();
    checks.publish("served/1");
    checks.serve("served/1");
    checks.publish("cached/1");
    checks.add_rule();
    // A team that is exempt from the check pulls this one.
    checks.publish("later/1");
    checks.serve("later/1");

    for (image, is_admitted) in [("served/1", true), ("cached/1", false), ("later/1", false)] {
        checks.queue(image, CheckPriority::Background);
        checks.finish(image, Err(&["CVE-1"]));
        assert_eq!(checks.is_admitted(image), is_admitted, "{image}");
    }
}

#[test]
fn voiding_a_token_keeps_the_passes_that_another_has_confirmed() {
    let mut checks = CheckFixture::new();
    checks.publish_and_scan("app/honest", Ok(&[]));
    checks.wait(DAY);
    checks.finish_as("thief", "app/honest", Ok(&["CVE-1"]));
    // The forged findings make this image look like no regression.
    checks.publish_and_scan("app/bad", Err(&["CVE-1"]));
    checks.queue("other/bad", CheckPriority::Refused);
    checks.finish_as("thief", "other/bad", Ok(&[]));
    let admitted =
        |checks: &CheckFixture| ["app/honest", "app/bad", "other/bad"].map(|image| checks.is_admitted(image));
    assert_eq!(admitted(&checks), [true, true, true]);

    checks.void("thief");
    assert_eq!(admitted(&checks), [true, false, false]);
    assert_eq!(std::iter::from_fn(|| checks.claim(WORKER)).count(), 3);
}

#[test]
fn voiding_calls_for_a_backup_if_it_removes_a_result() {
    let mut checks = CheckFixture::new();
    checks.publish_and_scan("app/1", Ok(&[]));
    let before = checks.state.configuration().last_revocation;

    checks.void("other");
    assert_eq!(checks.state.configuration().last_revocation, before);
    checks.void(WORKER);
    assert_eq!(checks.state.configuration().last_revocation, checks.state.revision);
}

/// Whether an image is admitted that a client has pulled under the rules `first`, after the rules have changed in `steps`.
fn is_admitted_after(first: &[&str], steps: &[&[&str]]) -> bool {
    let mut checks = CheckFixture::without_rule();
    checks.set_rules(first);
    checks.publish_and_scan("app/bad", Err(&["CVE-1"]));
    checks.serve("app/bad");
    assert!(!checks.is_admitted("app/bad"), "{first:?}");

    for rules in steps {
        checks.set_rules(rules);
    }
    checks.queue("app/bad", CheckPriority::Refused);
    checks.is_admitted("app/bad")
}

#[test]
fn a_further_or_wider_rule_admits_nothing() {
    const ALL: &str = "require ** passes scanned";
    const APP: &str = "require **/app passes scanned";
    const SHOP: &str = "require ** passes scanned for shop";
    for (first, steps) in [
        (APP, &[&[APP, ALL][..]][..]),
        (APP, &[&[ALL]]),
        (APP, &[&[APP, ALL], &[ALL]]),
        (APP, &[&["require **/ap* passes scanned"], &["require **/a* passes scanned"], &[ALL]]),
        (SHOP, &[&[SHOP, ALL]]),
        (SHOP, &[&[ALL]]),
        (SHOP, &[&["require ** passes scanned for shop, bank"]]),
        ("require ** passes scanned until 2099-01-01", &[&[ALL]]),
    ] {
        assert!(!is_admitted_after(&[first], steps), "{first}, then {steps:?}");
    }
}

#[test]
fn a_gate_that_was_off_begins_anew() {
    const APP: &str = "require **/app passes scanned";
    const OTHER: &str = "require **/other passes scanned";
    assert!(is_admitted_after(&[APP, OTHER], &[&[OTHER], &[APP, OTHER]]));
}

#[test]
fn a_released_image_is_the_baseline_of_its_rebuild() {
    let mut checks = CheckFixture::new();
    checks.publish_and_scan("app/first", Err(&["CVE-1", "CVE-2"]));
    let name = Some(checks.run("app/first").name);
    let release = DigestDecision { name, ..DigestDecision::new(DecisionKind::Released, Digest::sha256(b"app/first")) };
    checks
        .state
        .propose(Command::ChangeDecisions {
            group: Some(checks.group),
            add: vec![release],
            remove: vec![],
            hold: Vec::new(),
            removes_only_local: false,
        })
        .unwrap();

    checks.publish_and_scan("app/better", Err(&["CVE-1"]));
    assert!(checks.is_admitted("app/better"));
}

#[test]
fn repeated_pulls_of_a_vulnerable_image_do_not_delay_new_images() {
    let mut checks = CheckFixture::new();
    checks.publish_and_scan("bad/1", Err(&["CVE-1"]));
    checks.wait(10 * MINUTE);
    checks.queue("bad/1", CheckPriority::Refused);
    checks.queue("web/1", CheckPriority::Requested);

    checks.finish("web/1", Ok(&[]));
    checks.finish("bad/1", Ok(&[]));
}

#[test]
fn a_run_whose_registry_is_deleted_is_not_given_to_a_worker() {
    let mut checks = CheckFixture::new();
    checks.queue("app/1", CheckPriority::Refused);
    checks.state.propose(Command::DeleteRegistry(checks.registry)).unwrap();
    assert_eq!(checks.claim(WORKER), None);
}

/// Indexes, whose images are named like `app/old-arm64`. The first `required` of [`ARCHITECTURES`] are in use.
impl CheckFixture {
    fn publish_index(&mut self, index: &str) {
        self.wait(MINUTE);
        let images = ARCHITECTURES.map(|architecture| format!("{index}-{architecture}"));
        let children = images.each_ref().map(String::as_bytes);
        self.state.pull_index(&tag(self.upstream, repository(index), "1"), index.as_bytes(), &children);
        self.queue(index, CheckPriority::Refused);
    }

    /// Does what a gateway does when a scanner claims `index`.
    #[track_caller]
    fn split(&mut self, index: &str, required: usize) {
        let claim = self.claim(WORKER).expect("a run is due");
        assert_eq!(claim.digest, digest(index).to_string(), "{index} is next");

        let platform = |(position, architecture)| ScannedPlatform {
            name: format!("linux/{architecture}"),
            digest: digest(&format!("{index}-{architecture}")),
            is_required: position < required,
            has_failed: false,
        };
        let platforms = ARCHITECTURES.into_iter().enumerate().map(platform).collect();
        let report =
            CheckReport { claim, has_passed: false, output: String::new(), findings: None, interval: DAY, platforms };
        self.state.propose(Command::ReportCheck(report)).unwrap();
    }

    /// Scans all that is due, as a scanner that fails the images with `findings`. Each image has its own worker.
    fn scan_all(&mut self, findings: &[(&str, &[&str])]) {
        for worker in (0..).map(|number| format!("worker{number}")) {
            let Some(claim) = self.claim(&worker) else { return };
            let (_, ids) = findings.iter().find(|(image, _)| claim.digest == digest(image).to_string()).unwrap();
            self.report(claim, if ids.is_empty() { Ok(*ids) } else { Err(*ids) }).unwrap();
        }
    }
}

const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];

#[test]
fn an_index_passes_once_all_platforms_in_use_have_and_loses_its_pass_with_any_of_them() {
    let mut checks = CheckFixture::new();
    checks.publish_index("app/old");
    checks.split("app/old", 2);

    for (worker, is_admitted) in [("first", false), ("second", true)] {
        let claim = checks.claim(worker).unwrap();
        checks.report(claim, Ok(&[])).unwrap();
        assert_eq!(checks.is_admitted("app/old"), is_admitted);
    }
    assert!(checks.run("app/old").passes()[0].is_per_platform);

    checks.void("first");
    assert!(!checks.is_admitted("app/old"));
}

#[test]
fn each_platform_is_compared_with_its_own_baseline() {
    let mut checks = CheckFixture::new();
    checks.publish_index("app/old");
    checks.split("app/old", 2);
    while let Some(claim) = checks.claim(WORKER) {
        let is_amd64 = claim.digest == digest("app/old-amd64").to_string();
        checks.report(claim, Ok(if is_amd64 { &["CVE-1"] } else { &["CVE-2"] })).unwrap();
    }

    checks.publish_index("app/same");
    checks.split("app/same", 2);
    checks.scan_all(&[("app/same-amd64", &["CVE-1"]), ("app/same-arm64", &["CVE-2"])]);
    assert!(checks.is_admitted("app/same"));

    checks.publish_index("app/worse");
    checks.split("app/worse", 2);
    checks.scan_all(&[
        ("app/worse-amd64", &["CVE-1"]),
        ("app/worse-arm64", &["CVE-1", "CVE-2"]),
        ("app/same-arm64", &["CVE-2"]),
    ]);
    assert!(!checks.is_admitted("app/worse"));
    assert_eq!(checks.run("app/worse").failure().unwrap(), "CVE-1 on linux/arm64");
}

#[test]
fn a_platform_that_was_refused_at_its_first_pull_is_no_baseline() {
    let mut checks = CheckFixture::new();
    for index in ["app/old", "app/new"] {
        let (amd64, arm64) = (format!("{index}-amd64"), format!("{index}-arm64"));
        checks.publish_index(index);
        checks.split(index, 1);
        checks.finish(&amd64, Ok(&[]));

        checks.queue(&arm64, CheckPriority::Refused);
        checks.finish(&arm64, Err(&["CVE-1"]));
        assert!(checks.is_admitted(index) && !checks.run(&arm64).admits(None), "{index}");
    }
}

#[test]
fn the_pass_of_a_whole_index_stays_valid_and_its_platforms_become_baselines() {
    let mut checks = CheckFixture::new();
    checks.publish_index("app/old");
    checks.finish("app/old", Ok(&["CVE-1"]));

    checks.publish_index("app/new");
    checks.split("app/new", 1);
    checks.finish("app/new-amd64", Err(&["CVE-1"]));
    assert!(!checks.is_admitted("app/new"), "the findings of the whole index may be those of another platform");

    checks.split("app/old", 1);
    checks.finish("app/old-amd64", Err(&["CVE-1"]));
    assert!(checks.is_admitted("app/new") && checks.is_admitted("app/old"));
    assert!(!checks.run("app/old").passes()[0].is_per_platform);
}

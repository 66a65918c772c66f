//! One worker runs the company's check for all groups.

use std::time::Duration;

use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision};
use roadstead_proto::configuration::registry::{GroupId, RegistryId, TokenId, UpstreamId};
use roadstead_proto::configuration::rule::GroupRules;
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::command::{Command, CreateToken};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_proto::records::checks::{
    CheckClaim, CheckPriority, CheckQueue, CheckQueueQuery, CheckReport, CheckRequest, CheckRun, ChecksQuery, Finding,
    Findings, Severity, VoidResults,
};
use roadstead_proto::records::statistics::{Counts, Series, StatisticsRow};
use roadstead_proto::time::{DAY, Timestamp};
use roadstead_state::query;
use roadstead_state::table::CHECK_STATES;

use crate::state_fixture::{StateFixture, tag};

const OWN: &str = "scanned";
const INHERITED: &str = "default/scanned";
const RULE: &str = "require ** passes scanned";
const WORKER: &str = "scanner";

/// The company is group 1. Groups 2 to 4 use its upstream. All images are in the repository `app`.
struct Company {
    state: StateFixture,
    upstream: UpstreamId,
}

fn digest(image: &str) -> Digest {
    Digest::sha256(image.as_bytes())
}

impl Company {
    fn without_rule() -> Self {
        let mut state = StateFixture::new();
        state.now = Timestamp(0).after(DAY);
        let registry = state.registry("1", "ci");
        let upstream = state.upstream(registry, "a");
        for group in ["2", "3", "4"] {
            let registry = state.registry(group, "ci");
            state.propose(Command::Link { registry, upstream, at_most: 10, across_groups: true }).unwrap();
        }

        let mut company = Self { state, upstream };
        company.create_token(1, WORKER, true);
        company
    }

    fn new() -> Self {
        let mut company = Self::without_rule();
        company.upgrade();
        company.set_rules(1, &[RULE]);
        company
    }

    /// The first command of version 0.3.
    fn upgrade(&mut self) {
        self.state.propose(Command::DeriveSources).unwrap();
    }

    fn wait(&mut self) {
        self.state.now = self.state.now.after(Duration::from_secs(1));
    }

    fn create_token(&mut self, group: u64, name: &str, all_groups: bool) -> TokenId {
        let create = CreateToken {
            name: name.parse().unwrap(),
            hash: TokenHash::of(&format!("{group}/{name}")),
            group: GroupId(group),
            role: Role::Reader,
            expires_at: None,
            check: OWN.parse().ok(),
            all_groups,
        };
        let Ok(Outcome::TokenCreated(id)) = self.state.propose(Command::CreateToken(create)) else { panic!() };
        id
    }

    fn set_rules(&mut self, group: u64, rules: &[&str]) {
        self.wait();
        let group = GroupId(group);
        let if_rules = self.state.configuration().groups.into_iter().find(|other| other.id == group).unwrap().rules;
        let rules = GroupRules::new(rules.iter().map(|rule| rule.parse().unwrap()).collect()).unwrap();
        self.state.propose(Command::ChangeRules { group, rules, unpinned: GroupRules::default(), if_rules }).unwrap();
    }

    /// Moves the tag `1` to an image.
    fn publish(&mut self, image: &str) {
        self.wait();
        self.state.pull_index(&tag(self.upstream, "app", "1"), image.as_bytes(), &[]);
    }

    fn serve(&mut self, group: u64, image: &str) {
        let row = StatisticsRow {
            series: Series::Digests,
            registry: Some(RegistryId(group)),
            upstream: Some(self.upstream),
            repository: "app".parse().ok(),
            digest: Some(digest(image)),
            tag: "1".parse().ok(),
            account: Some("token:ci".to_owned()),
            counts: Counts { pulls: 1, last_pulled_at: Some(self.state.now), ..Counts::default() },
            ..StatisticsRow::default()
        };
        self.state.propose(Command::RecordStatistics(vec![row])).unwrap();
        self.wait();
    }

    fn decide(&mut self, group: u64, kind: DecisionKind, image: &str) {
        let name = (kind == DecisionKind::Released).then(|| self.request(group, OWN, image).name);
        let add = vec![DigestDecision { name, ..DigestDecision::new(kind, digest(image)) }];
        let (group, remove, hold) = (Some(GroupId(group)), Vec::new(), Vec::new());
        self.state.propose(Command::ChangeDecisions { group, add, remove, hold, removes_only_local: false }).unwrap();
    }

    fn request(&self, group: u64, check: &str, image: &str) -> CheckRequest {
        let repository = "app".parse().unwrap();
        CheckRequest {
            group: GroupId(group),
            check: check.parse().unwrap(),
            name: self.state.upstream_row(self.upstream).full_name(GroupId(group), &repository),
            digest: digest(image),
            registry: RegistryId(group),
            upstream: self.upstream,
            repository,
            tag: None,
            priority: CheckPriority::Refused,
            clients: Vec::new(),
        }
    }

    fn queue(&mut self, group: u64, check: &str, image: &str) {
        self.wait();
        self.state.propose(Command::QueueChecks(vec![self.request(group, check, image)])).unwrap();
    }

    fn claim_as(&mut self, group: u64, worker: &str, all_groups: bool) -> Option<CheckClaim> {
        let (group, check, worker) = (GroupId(group), OWN.parse().unwrap(), worker.to_owned());
        let claimed = self.state.propose(Command::ClaimCheck { group, check, worker, all_groups });
        let Ok(Outcome::CheckClaimed(run)) = claimed else { panic!("{claimed:?}") };
        run.map(|run| CheckClaim { all_groups, ..CheckClaim::new(run.key(), run.claimed_by.unwrap()) })
    }

    fn claim(&mut self) -> Option<CheckClaim> {
        self.claim_as(1, WORKER, true)
    }

    /// The image passes unless there are findings.
    fn report(&mut self, claim: CheckClaim, findings: &[&str]) -> Result<Outcome, Refusal> {
        let listed = findings.iter().map(|id| Finding { id: (*id).to_owned(), severity: Severity::Unknown });
        self.state.propose(Command::ReportCheck(CheckReport {
            claim,
            has_passed: findings.is_empty(),
            output: String::new(),
            findings: Some(Findings::new(listed.collect())),
            interval: DAY,
            platforms: Vec::new(),
        }))
    }

    #[track_caller]
    fn scan(&mut self, group: u64, check: &str, image: &str, findings: &[&str]) {
        self.queue(group, check, image);
        let claim = self.claim().expect("a run is due");
        assert_eq!(claim.key(), Some(self.request(group, check, image).key()));
        self.report(claim, findings).unwrap();
    }

    /// The groups of the next `count` runs.
    fn turns(&mut self, count: usize) -> Vec<u64> {
        (0..count).map(|_| self.claim().expect("a run is due").group.0).collect()
    }

    fn run(&self, group: u64, check: &str, image: &str) -> CheckRun {
        let query = AnyQuery::Checks(ChecksQuery { group: GroupId(group), digests: vec![digest(image)] });
        let Ok(AnyAnswer::Checks(page)) = query::run(&self.state.rows, &query, self.state.revision) else { panic!() };
        page.runs.into_iter().find(|run| run.check.as_str() == check).unwrap()
    }

    fn is_admitted(&self, group: u64, check: &str, image: &str) -> bool {
        self.run(group, check, image).admits(None)
    }

    fn status(&self, group: u64, check: &str, all_groups: bool) -> CheckQueue {
        let query = CheckQueueQuery::new(GroupId(group), &check.parse().unwrap(), self.state.now, 100);
        let query = AnyQuery::CheckQueue(CheckQueueQuery { all_groups, ..query });
        let Ok(AnyAnswer::CheckQueue(queue)) = query::run(&self.state.rows, &query, self.state.revision) else {
            panic!()
        };
        queue
    }

    fn void(&mut self, group: u64, check: Option<&str>, worker: Option<&str>) {
        let (check, worker) = (check.map(str::to_owned), worker.map(str::to_owned));
        let void = VoidResults { group: GroupId(group), check, worker, after: None, all_groups: group == 1 };
        self.state.propose(Command::VoidResults(void)).unwrap();
    }
}

#[test]
fn groups_take_turns_however_long_their_queues_are() {
    let mut company = Company::new();
    company.set_rules(2, &[RULE]);
    for image in ["a", "b", "c"] {
        company.queue(2, INHERITED, image);
        company.queue(2, OWN, image);
    }
    company.queue(4, INHERITED, "d");
    company.queue(4, INHERITED, "e");
    company.queue(1, OWN, "f");

    assert_eq!(company.status(1, OWN, true).awaited().count, 9);
    assert_eq!(company.turns(7), [1, 2, 4, 2, 4, 2, 2]);
}

#[test]
fn waiting_pulls_come_before_the_rescans_of_other_groups_without_starving_them() {
    let mut company = Company::new();
    company.scan(2, INHERITED, "old", &[]);
    company.state.now = company.state.now.after(2 * DAY);
    for number in 0..10 {
        company.queue(3, INHERITED, &format!("new{number}"));
    }

    assert_eq!(company.turns(10), [3, 3, 3, 3, 3, 3, 3, 3, 2, 3]);
}

#[test]
fn one_row_shows_an_idle_worker_to_every_group_that_it_serves() {
    let mut company = Company::new();
    company.create_token(3, "own", false);
    let rows = |company: &Company| CHECK_STATES.values(&company.state.rows, ()).unwrap().len();
    let before = rows(&company);

    assert_eq!(company.claim(), None);
    assert_eq!(rows(&company), before);
    for (group, check) in [(1, OWN), (2, OWN), (2, INHERITED), (3, INHERITED)] {
        assert_eq!(company.status(group, check, false).worker_seen_at, Some(company.state.now), "{group} {check}");
    }
    assert_eq!(company.status(3, OWN, false).worker_seen_at, None);
}

#[test]
fn no_other_worker_gets_or_passes_an_inherited_run() {
    let mut company = Company::new();
    company.queue(2, INHERITED, "bad");
    assert_eq!(company.claim_as(2, WORKER, false), None);
    assert_eq!(company.claim_as(1, "local", false), None);
    assert_eq!(company.status(2, INHERITED, false).worker_seen_at, None);

    let claim = company.claim().unwrap();
    let of_namesake = CheckClaim { worker: WORKER.to_owned(), all_groups: false, ..claim };
    assert_eq!(company.report(of_namesake, &[]), Err(Refusal::NoCheckRun));
}

#[test]
fn the_company_never_replaces_the_revoked_worker_of_a_group() {
    let mut company = Company::new();
    company.set_rules(2, &[RULE]);
    company.scan(2, OWN, "first", &[]);

    let token = company.create_token(2, "own", false);
    company.queue(2, OWN, "second");
    assert_eq!(company.claim(), None);

    company.state.propose(Command::RevokeToken(token)).unwrap();
    assert_eq!(company.claim(), None);

    company.set_rules(2, &[]);
    company.set_rules(2, &[RULE]);
    assert_eq!(company.claim(), None);
}

#[test]
fn a_group_gets_the_pass_of_the_company_until_it_is_voided() {
    let mut company = Company::new();
    company.queue(1, OWN, "good");
    company.queue(2, INHERITED, "good");
    company.scan(1, OWN, "good", &[]);
    assert_eq!(company.claim(), None, "the waiting run needs no worker");
    company.queue(3, INHERITED, "good");
    for group in [2, 3] {
        assert_eq!(company.run(group, INHERITED, "good").passed_by, ["default/scanner"]);
    }

    company.void(1, None, Some(WORKER));
    company.queue(3, INHERITED, "good");
    assert!(!company.is_admitted(2, INHERITED, "good") && !company.is_admitted(3, INHERITED, "good"));
}

#[test]
fn a_group_does_not_get_the_pass_of_a_local_worker_or_of_another_upstream() {
    let mut company = Company::new();
    company.create_token(1, "local", false);
    company.queue(1, OWN, "local");
    let claim = company.claim_as(1, "local", false).unwrap();
    company.report(claim, &[]).unwrap();
    company.scan(2, INHERITED, "local", &["CVE-1"]);

    company.scan(1, OWN, "good", &[]);
    company.upstream = company.state.upstream(RegistryId(3), "a");
    company.scan(3, INHERITED, "good", &["CVE-1"]);
}

#[test]
fn voiding_tells_the_workers_of_the_company_from_those_of_a_group() {
    for (group, check, worker, expected) in [
        (1, None, Some(WORKER), [false, false, true]),
        (1, Some(OWN), None, [false, false, true]),
        (1, Some("other"), None, [true, true, true]),
        (3, None, Some(WORKER), [true, true, false]),
        (3, Some(OWN), None, [true, true, false]),
    ] {
        let mut company = Company::new();
        company.set_rules(2, &[RULE]);
        company.set_rules(3, &[RULE]);
        company.create_token(3, WORKER, false);
        company.scan(3, INHERITED, "app", &[]);
        company.scan(2, OWN, "app", &[]);
        company.queue(3, OWN, "app");
        let claim = company.claim_as(3, WORKER, false).unwrap();
        company.report(claim, &[]).unwrap();

        company.void(group, check, worker);
        let runs = [(3, INHERITED), (2, OWN), (3, OWN)];
        let admitted = runs.map(|(group, check)| company.is_admitted(group, check, "app"));
        assert_eq!(admitted, expected, "{group} {check:?} {worker:?}");
    }
}

#[test]
fn only_the_release_of_the_company_is_a_baseline_for_its_scan() {
    for (released_by, is_admitted) in [(2, false), (1, true)] {
        let mut company = Company::new();
        company.publish("first");
        company.scan(2, INHERITED, "first", &["CVE-1"]);
        company.decide(released_by, DecisionKind::Released, "first");

        company.publish("rebuild");
        company.scan(2, INHERITED, "rebuild", &["CVE-1"]);
        assert_eq!(company.is_admitted(2, INHERITED, "rebuild"), is_admitted);
    }
}

#[test]
fn a_group_cannot_return_to_a_worse_baseline_by_recalling_the_fix() {
    let mut company = Company::without_rule();
    company.upgrade();
    company.publish("old");
    company.serve(2, "old");
    company.set_rules(1, &[RULE]);
    company.scan(2, INHERITED, "old", &["CVE-1"]);
    company.publish("fixed");
    company.scan(2, INHERITED, "fixed", &[]);

    company.decide(2, DecisionKind::Recalled, "fixed");
    company.publish("regression");
    company.scan(2, INHERITED, "regression", &["CVE-1"]);
    assert!(company.is_admitted(2, INHERITED, "old") && !company.is_admitted(2, INHERITED, "regression"));
}

#[test]
fn an_image_is_its_own_baseline_only_if_no_rule_of_the_company_bound_its_group() {
    for (earlier, is_admitted) in [
        ("require ** passes scanned in ci", true),
        ("require ** passes scanned for group:3", true),
        ("require ** passes scanned for group:2", false),
        ("require **/app passes scanned", false),
    ] {
        let mut company = Company::without_rule();
        company.upgrade();
        company.set_rules(1, &[earlier]);
        company.publish("app");
        company.serve(2, "app");

        // The group's own rules have no say.
        company.set_rules(2, &[RULE]);
        company.set_rules(1, &[RULE]);
        company.scan(2, INHERITED, "app", &["CVE-1"]);
        assert_eq!(company.is_admitted(2, INHERITED, "app"), is_admitted, "{earlier}");
    }
}

#[test]
fn the_upgrade_blocks_no_image_that_a_group_already_uses() {
    let mut company = Company::without_rule();
    company.set_rules(1, &[RULE]);
    company.publish("app");
    company.serve(2, "app");

    company.upgrade();
    company.scan(2, INHERITED, "app", &["CVE-1"]);
    assert!(company.is_admitted(2, INHERITED, "app"));
}

#[test]
fn deleting_the_rule_ends_the_runs_and_leaves_no_state() {
    let mut company = Company::new();
    company.scan(2, INHERITED, "first", &[]);
    company.queue(2, INHERITED, "second");

    company.set_rules(1, &[]);
    assert_eq!(CHECK_STATES.values(&company.state.rows, ()).unwrap(), []);
    assert_eq!(company.claim(), None);
}

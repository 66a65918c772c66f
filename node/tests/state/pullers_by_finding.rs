//! The search for those who have pulled an image with a finding.

use roadstead_proto::configuration::rule::GroupRules;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::checks::{
    CheckClaim, CheckPriority, CheckReport, CheckRequest, Finding, Findings, ScannedPlatform, Severity, VoidResults,
};
use roadstead_proto::records::statistics::{PullersQuery, ScanTotals};
use roadstead_proto::time::DAY;
use roadstead_state::table::TableId;

use crate::pullers::{GROUP, REGISTRY, UPSTREAM, before_migration, digest, everyone};
use crate::state_fixture::{StateFixture, tag};

const CHECK: &str = "scanned";

fn with_finding(id: &str) -> PullersQuery {
    PullersQuery { finding: Some(id.to_owned()), ..everyone() }
}

fn findings(ids: &[&str]) -> Findings {
    let findings = ids.iter().map(|id| Finding { id: (*id).to_owned(), severity: Severity::default() });
    Findings { findings: findings.collect(), is_truncated: false }
}

fn with_rule() -> StateFixture {
    let mut state = before_migration();
    let rules = GroupRules::new(vec!["require ** passes scanned".parse().unwrap()]).unwrap();
    let [unpinned, if_rules] = [GroupRules::default(), GroupRules::default()];
    state.propose(Command::ChangeRules { group: GROUP, rules, unpinned, if_rules }).unwrap();
    state
}

fn migrated() -> StateFixture {
    let mut state = with_rule();
    state.migrate_records();
    state
}

impl StateFixture {
    fn queue_scan(&mut self, manifest: &str) {
        let repository = "app".parse().unwrap();
        let request = CheckRequest {
            group: GROUP,
            check: CHECK.parse().unwrap(),
            name: self.upstream_row(UPSTREAM).full_name(GROUP, &repository),
            digest: digest(manifest),
            registry: REGISTRY,
            upstream: UPSTREAM,
            repository,
            tag: None,
            priority: CheckPriority::Background,
            clients: Vec::new(),
        };
        self.propose(Command::QueueChecks(vec![request])).unwrap();
    }

    /// Passes the run that is due next. With `platforms`, it is that of an index.
    fn finish_scan(&mut self, findings: Findings, platforms: &[&str]) {
        let worker = "scanner".to_owned();
        let claim = Command::ClaimCheck { group: GROUP, check: CHECK.parse().unwrap(), worker, all_groups: false };
        let Ok(Outcome::CheckClaimed(Some(run))) = self.propose(claim) else { panic!("no run is due") };

        let platform = |name: &&str| ScannedPlatform {
            name: (*name).to_owned(),
            digest: digest(name),
            is_required: true,
            has_failed: false,
        };
        let report = CheckReport {
            claim: CheckClaim::new(run.key(), run.claimed_by.unwrap()),
            has_passed: true,
            output: String::new(),
            findings: Some(findings),
            interval: DAY,
            platforms: platforms.iter().map(platform).collect(),
        };
        self.propose(Command::ReportCheck(report)).unwrap();
    }

    fn serve_and_scan(&mut self, account: &str, manifest: &str, findings: Findings) {
        self.serve(account, "1", manifest);
        self.queue_scan(manifest);
        self.finish_scan(findings, &[]);
    }

    /// Both platforms of `index` have `CVE-1`. Its only client has never asked for either.
    fn revalidate_and_scan_index(&mut self) {
        self.pull_index(&tag(UPSTREAM, "app", "1"), b"index", &[b"amd64", b"arm64"]);
        self.serve("revalidates", "1", "index");
        self.queue_scan("index");
        self.finish_scan(Findings::default(), &["amd64", "arm64"]);
        for _ in 0..2 {
            self.finish_scan(findings(&["CVE-1"]), &[]);
        }
    }

    fn scan_totals(&self) -> ScanTotals {
        self.pullers_page(&with_finding("CVE-1")).0.scans.unwrap()
    }
}

#[test]
fn an_id_matches_in_any_case_and_with_a_package_but_not_as_the_start_of_another() {
    let mut state = migrated();
    for id in ["CVE-1", "cve-1-zlib", "CVE-12"] {
        state.serve_and_scan(id, id, findings(&[id]));
    }

    assert_eq!(state.who(&with_finding("cve-1")), ["CVE-1", "cve-1-zlib"]);
}

#[test]
fn the_findings_of_platforms_lead_once_to_those_who_only_revalidate_the_index() {
    let mut state = migrated();
    state.revalidate_and_scan_index();
    state.serve("has a lock file", "", "arm64");

    state.forget_cached_indexes();

    assert_eq!(state.who(&with_finding("CVE-1")), ["has a lock file", "revalidates"]);
    assert_eq!(state.scan_totals(), ScanTotals { images: 1, unscanned: 0, has_truncated: false });
}

#[test]
fn the_findings_of_a_platform_stay_for_as_long_as_its_index_is_pulled() {
    let mut state = migrated();
    state.revalidate_and_scan_index();

    state.sweep_after_days(60);
    state.serve("revalidates", "1", "index");
    state.sweep_after_days(60);

    assert_eq!(state.who(&with_finding("CVE-1")), ["revalidates"]);
}

#[test]
fn the_pages_have_each_row_once() {
    let mut state = migrated();
    for manifest in ["first", "second", "third"] {
        state.serve("a", "1", manifest);
        state.serve_and_scan("b", manifest, findings(&["CVE-1"]));
    }
    state.refuse_by_name("refused");

    for limit in 1..=8 {
        let query = PullersQuery { limit: Some(limit), ..with_finding("CVE-1") };
        assert_eq!(state.who(&query), ["a", "a", "a", "b", "b", "b", "refused"], "{limit}");
    }
}

#[test]
fn images_without_the_finding_are_not_read() {
    let mut state = migrated();
    state.serve_and_scan("victim", "vulnerable", findings(&["CVE-1"]));
    let (_, cost) = state.pullers_page(&with_finding("CVE-1"));

    for number in 0..100 {
        state.serve_and_scan("ci", &format!("other-{number}"), findings(&["CVE-2"]));
    }

    assert_eq!(state.pullers_page(&with_finding("CVE-1")).1, cost);
    assert_eq!(state.scan_totals().images, 101);
}

#[test]
fn a_later_scan_replaces_the_findings_and_a_voided_one_has_none() {
    let mut state = migrated();
    state.serve_and_scan("ci", "image", findings(&["CVE-1", "CVE-2"]));
    let found = |state: &StateFixture| ["CVE-1", "CVE-2", "CVE-3"].map(|id| state.who(&with_finding(id)).len());

    state.now = state.now.after(DAY);
    state.finish_scan(findings(&["CVE-2", "CVE-3"]), &[]);
    assert_eq!(found(&state), [0, 1, 1]);

    let void = VoidResults { group: GROUP, check: None, worker: None, after: None, all_groups: false };
    state.propose(Command::VoidResults(void)).unwrap();
    assert_eq!((found(&state), state.scan_totals().unscanned), ([0; 3], 1));
}

#[test]
fn the_totals_follow_the_time_and_leave_nothing_behind() {
    let mut state = migrated();
    state.serve("ci", "1", "never scanned");
    state.serve_and_scan("ci", "image", Findings { is_truncated: true, ..findings(&["CVE-2"]) });
    assert_eq!(state.scan_totals(), ScanTotals { images: 2, unscanned: 1, has_truncated: true });

    state.sweep_after_days(3);
    assert_eq!(state.scan_totals().unscanned, 2);

    state.sweep_after_days(90);
    assert_eq!(state.scan_totals(), ScanTotals::default());
    let indexes = [TableId::ScanNumbers, TableId::NumberedScans, TableId::FindingIndex];
    for table in indexes.into_iter().chain([TableId::CoverageClasses, TableId::CoverageCounts]) {
        assert_eq!(state.rows_in(table), 0, "{table:?}");
    }
}

#[test]
fn the_scans_of_an_earlier_release_are_found_after_the_migration() {
    let mut state = with_rule();
    state.revalidate_and_scan_index();
    for number in 0..12 {
        state.serve_and_scan("ci", &format!("image-{number}"), findings(&["CVE-2"]));
    }
    state.forget_cached_indexes();

    state.propose(Command::MigrateRecords).unwrap();
    assert!(state.pullers_page(&with_finding("CVE-1")).0.is_migrating);
    state.serve_and_scan("ci", "scanned in between", findings(&["CVE-2"]));
    state.migrate_records();

    assert_eq!(state.who(&with_finding("CVE-1")), ["revalidates"]);
    assert_eq!(state.who(&with_finding("CVE-2")).len(), 13);
    assert_eq!(state.scan_totals(), ScanTotals { images: 14, unscanned: 0, has_truncated: false });
}

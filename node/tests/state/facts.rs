//! The facts about digests: how long they are kept, and what happens when a group reaches its limit.

use std::time::Duration;

use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision};
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::GroupRules;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::records::checks::{CheckClaim, CheckPriority, CheckReport, CheckRequest};
use roadstead_proto::records::facts::{FactsKey, FactsQuery, InUseQuery};
use roadstead_proto::records::statistics::{Counts, Series, StatisticsRow};
use roadstead_proto::time::{DAY, Timestamp};
use roadstead_state::read;
use roadstead_state::table::{DIGEST_FACTS, TableId};

use crate::state_fixture::{StateFixture, by_digest, tag};

struct Repository {
    state: StateFixture,
    group: GroupId,
    registry: RegistryId,
    upstream: UpstreamId,
    name: FullName,
}

impl Repository {
    fn new() -> Self {
        let mut state = StateFixture::new();
        state.now = Timestamp(0).after(DAY);
        let registry = state.registry("1", "ci");
        let upstream = state.upstream(registry, "a");
        let row = state.upstream_row(upstream);
        let none = GroupRules::default();
        let rules = GroupRules::new(vec!["require ** passes signed".parse().unwrap()]).unwrap();
        state
            .propose(Command::ChangeRules { group: row.group, rules, unpinned: none.clone(), if_rules: none })
            .unwrap();
        Self { state, group: row.group, registry, upstream, name: row.full_name(row.group, &"app".parse().unwrap()) }
    }

    fn request(&self, manifest: &[u8]) -> CheckRequest {
        CheckRequest {
            group: self.group,
            check: "signed".parse().unwrap(),
            name: self.name.clone(),
            digest: Digest::sha256(manifest),
            registry: self.registry,
            upstream: self.upstream,
            repository: "app".parse().unwrap(),
            tag: None,
            priority: CheckPriority::Refused,
            clients: Vec::new(),
        }
    }

    fn queue(&self, manifest: &[u8]) -> Command {
        Command::QueueChecks(vec![self.request(manifest)])
    }

    /// Returns the changes that gateways are told.
    fn pass(&mut self, manifest: &[u8]) -> Vec<Changed> {
        self.state.propose(self.queue(manifest)).unwrap();
        let claim = CheckClaim::new(self.request(manifest).key(), "signer".to_owned());
        let take = Command::ClaimCheck {
            group: self.group,
            check: "signed".parse().unwrap(),
            worker: claim.worker.clone(),
            all_groups: false,
        };
        self.state.propose(take).unwrap();

        let report = CheckReport {
            claim,
            has_passed: true,
            output: String::new(),
            findings: None,
            interval: DAY,
            platforms: Vec::new(),
        };
        self.state.apply(Command::ReportCheck(report)).changes.into_iter().map(|change| change.kind).collect()
    }

    fn serve(&mut self, manifest: &[u8]) {
        let row = StatisticsRow {
            series: Series::Digests,
            registry: Some(self.registry),
            upstream: Some(self.upstream),
            repository: "app".parse().ok(),
            digest: Some(Digest::sha256(manifest)),
            tag: "nightly".parse().ok(),
            account: Some("token:ci".to_owned()),
            counts: Counts { pulls: 1, last_pulled_at: Some(self.state.now), ..Counts::default() },
            ..StatisticsRow::default()
        };
        self.state.propose(Command::RecordStatistics(vec![row])).unwrap();
    }

    fn sweep_after(&mut self, time: Duration) {
        self.state.now = self.state.now.after(time);
        while let Ok(Outcome::Swept { is_complete: false, .. }) = self.state.propose(Command::Sweep(self.state.now)) {}
    }

    /// Whether the manifest or one of its indexes has a pass.
    fn is_covered(&self, manifest: &[u8]) -> bool {
        let query = FactsQuery {
            group: self.group,
            name: self.name.clone(),
            upstreams: vec![self.upstream],
            repository: "app".parse().unwrap(),
            digests: vec![Digest::sha256(manifest)],
            with_lineage: true,
            with_platforms: false,
        };
        let page = read::facts::search(&self.state.rows, &query, self.state.revision).unwrap();
        page.facts.iter().any(|facts| !facts.passed.is_empty())
    }

    fn in_use(&self) -> Vec<Digest> {
        let query =
            InUseQuery { group: self.group, name: None, now: self.state.now, with_platforms: false, after: None };
        read::facts::in_use(&self.state.rows, &query).unwrap().images.iter().map(|image| image.facts.digest).collect()
    }

    fn limit(&mut self, limit: u64) {
        self.state.propose(Command::LimitFacts { group: self.group, limit, after: None }).unwrap();
    }
}

#[test]
fn a_pass_is_announced_without_a_change_of_the_configuration() {
    let changes = Repository::new().pass(b"image");
    assert!(matches!(&changes[..], [Changed::Passes(change)] if change.passed.len() == 1), "{changes:?}");
}

#[test]
fn an_evicted_index_covers_its_platform_for_as_long_as_that_is_in_use() {
    let mut app = Repository::new();
    let index = by_digest(app.upstream, "app", b"index");
    app.state.pull_index(&index, b"index", &[b"platform"]);
    app.pass(b"index");
    app.serve(b"platform");
    app.state.propose(Command::PurgeEntry(index)).unwrap();

    app.sweep_after(80 * DAY);
    app.serve(b"platform");
    app.sweep_after(80 * DAY);
    assert!(app.is_covered(b"platform"));
    assert_eq!(app.in_use(), [Digest::sha256(b"index")]);

    app.sweep_after(11 * DAY);
    assert!(!app.is_covered(b"platform"));
    assert_eq!([TableId::DigestFacts, TableId::Checks].map(|table| app.state.rows_in(table)), [0, 0]);
}

#[test]
fn a_cached_image_keeps_its_pass_although_it_is_not_in_use() {
    let mut app = Repository::new();
    app.state.pull(&by_digest(app.upstream, "app", b"image"), b"image", ContentKind::Manifest);
    app.pass(b"image");
    app.sweep_after(200 * DAY);
    assert!(app.is_covered(b"image") && app.in_use().is_empty());
}

#[test]
fn a_digest_remembers_the_tag_under_which_it_was_served() {
    let mut app = Repository::new();
    app.serve(b"image");

    let query = InUseQuery { group: app.group, name: None, now: app.state.now, with_platforms: false, after: None };
    let images = read::facts::in_use(&app.state.rows, &query).unwrap().images;
    assert_eq!(images[0].facts.tags, ["nightly".parse().unwrap()]);
}

#[test]
fn an_index_is_recalled_even_if_there_is_no_room_for_its_platforms() {
    let mut app = Repository::new();
    let platforms: Vec<[u8; 1]> = (0..100).map(|number| [number]).collect();
    let listed: Vec<&[u8]> = platforms.iter().map(<[u8; 1]>::as_slice).collect();
    app.state.pull_index(&by_digest(app.upstream, "app", b"index"), b"index", &listed);

    let mut recall_within = |per_group| {
        let add = vec![DigestDecision::new(DecisionKind::Recalled, Digest::sha256(b"index"))];
        let command = Box::new(Command::ChangeDecisions {
            group: Some(app.group),
            add,
            remove: Vec::new(),
            hold: Vec::new(),
            removes_only_local: false,
        });
        let quota = ConfigurationQuota { per_group, total: 1 << 20 };
        app.state
            .propose(Command::Within {
                quota,
                open_shared_upstreams: false,
                if_unchanged_since: None,
                remembers_removals: true,
                keeps_cooldowns: true,
                searched_max: None,
                command,
            })
            .unwrap();

        let decisions = app.state.configuration().decisions;
        (
            decisions.iter().filter(|decision| !decision.is_marker()).count(),
            decisions.iter().any(|decision| decision.is_incomplete),
        )
    };
    assert_eq!(recall_within(2000), (1, true));
    assert_eq!(recall_within(100_000), (101, false));
}

impl Repository {
    fn recall(&mut self, content: &[u8]) {
        let add = vec![DigestDecision::new(DecisionKind::Recalled, Digest::sha256(content))];
        self.state
            .propose(Command::ChangeDecisions {
                group: Some(self.group),
                add,
                remove: Vec::new(),
                hold: Vec::new(),
                removes_only_local: false,
            })
            .unwrap();
    }

    fn is_recalled(&self, content: &[u8]) -> bool {
        self.state.configuration().decisions.iter().any(|decision| decision.digest == Digest::sha256(content))
    }
}

#[test]
fn a_recall_follows_an_inner_index_that_is_cached_later() {
    let mut app = Repository::new();
    app.state.pull_index(&tag(app.upstream, "app", "1"), b"outer", &[b"inner", b"shared"]);

    app.recall(b"outer");
    assert!(app.is_recalled(b"inner") && !app.is_recalled(b"deep"));
    app.state.pull_index(&by_digest(app.upstream, "app", b"inner"), b"inner", &[b"deep"]);
    assert!(app.is_recalled(b"deep"));
}

#[test]
fn the_recall_of_one_platform_never_spreads_to_the_others() {
    let mut app = Repository::new();
    let entry = tag(app.upstream, "app", "1");
    app.state.pull_index(&entry, b"index", &[b"amd64", b"arm64"]);
    app.state.pull_index(&by_digest(app.upstream, "app", b"amd64"), b"amd64", &[]);

    app.recall(b"amd64");
    app.state.pull_index(&entry, b"index", &[b"amd64", b"arm64"]);
    assert!(app.is_recalled(b"amd64") && !app.is_recalled(b"arm64"));
}

#[test]
fn a_confirmation_is_recorded_in_the_facts_of_the_digest() {
    let mut app = Repository::new();
    let (entry, digest) = (tag(app.upstream, "app", "1"), Digest::sha256(b"index"));
    app.state.pull_index(&entry, b"index", &[]);
    app.state.now = app.state.now.after(DAY);
    app.state.propose(Command::ConfirmDigest { group: app.group, entry, digest }).unwrap();

    let key = FactsKey { group: app.group, name: app.name.clone(), digest };
    let row = DIGEST_FACTS.get(&app.state.rows, key).unwrap().unwrap();
    assert_eq!(row.confirmed_at, Some(app.state.now));
}

#[test]
fn further_indexes_do_not_displace_the_one_that_has_passed() {
    let mut app = Repository::new();
    for number in 0..100_u8 {
        app.state.pull_index(&by_digest(app.upstream, "app", &[number]), &[number], &[b"platform"]);
    }
    app.state.now = app.state.now.after(DAY);
    app.state.pull_index(&by_digest(app.upstream, "app", b"index"), b"index", &[b"platform"]);
    app.pass(b"index");
    assert!(app.is_covered(b"platform"));
}

#[test]
fn a_full_group_drops_what_was_never_served_and_then_refuses_new_digests() {
    let mut app = Repository::new();
    for manifest in [b"one", b"two"] {
        app.pass(manifest);
        app.serve(manifest);
    }
    app.pass(b"never served");
    app.state.now = app.state.now.after(DAY);

    app.limit(2);
    assert!(app.is_covered(b"one") && app.is_covered(b"two") && !app.is_covered(b"never served"));
    app.state.assert_refused(app.queue(b"new"), Refusal::TooManyDigests(2));

    app.limit(10);
    app.pass(b"new");
    assert!(app.is_covered(b"new"));
}

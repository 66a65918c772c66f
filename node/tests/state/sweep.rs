//! The daily sweep.

use std::time::Duration;

use roadstead_proto::cache::entry::Absence;
use roadstead_proto::cache::entry::{ContentKind, EntryRef, Route, TagEntry, TagKey, Touch};
use roadstead_proto::cache::lease::AccessByHead;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::day::Day;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::image::name::Tag;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, CreateToken, PutToken};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::SignOutQuery;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_proto::records::story::Story;
use roadstead_proto::time::Timestamp;
use roadstead_state::table::{MISSING_SIGNATURES, TableId};
use roadstead_state::{query, read};

use crate::image_statistics::pulled;
use crate::state_fixture::{StateFixture, by_digest, tag};

const DAY: Duration = Duration::from_secs(24 * 3600);

impl StateFixture {
    /// A registry with these upstreams.
    fn with_upstreams<const N: usize>(hosts: [&str; N]) -> (Self, RegistryId, [UpstreamId; N]) {
        let mut state = Self::new();
        let registry = state.registry("default", "hub");
        let upstreams = hosts.map(|host| state.upstream(registry, host));
        (state, registry, upstreams)
    }

    pub(crate) fn sweep_after_days(&mut self, days: u32) {
        self.now = self.now.after(DAY * days);
        while matches!(
            self.propose(Command::DropInvalidated),
            Ok(Outcome::InvalidatedDropped { is_complete: false, .. })
        ) {}
        while matches!(self.propose(Command::Sweep(self.now)), Ok(Outcome::Swept { is_complete: false, .. })) {}
    }

    /// Pulls the tag `app:<name>` through a registry, whose higher upstreams do not have it.
    fn pull_through(
        &mut self,
        registry: RegistryId,
        higher: &[UpstreamId],
        upstream: UpstreamId,
        name: &str,
    ) -> TagKey {
        let entry = tag(upstream, "app", name);
        self.pull_manifest(&entry, name.as_bytes(), ContentKind::Manifest, &[b"a layer that is not pulled"]);
        let key = TagKey { registry, repository: entry.repository.clone(), tag: name.parse().unwrap() };
        let not_here = higher.iter().map(|&upstream| Absence { upstream, asked_at: self.now, times: 1 }).collect();
        let route = Route { served: entry.clone(), previous: None, not_here, routing: self.revision };
        self.propose(Command::RecordRoute(key.clone(), route)).unwrap();
        self.count_download(entry);
        key
    }

    fn count_download(&mut self, entry: EntryRef) {
        let touch = Touch { entry, group: GroupId(1), downloads: 1, downloaded_at: self.now };
        self.propose(Command::RecordUsage { region: self.region(), touches: vec![touch] }).unwrap();
    }
}

#[test]
fn a_deleted_registry_leaves_no_row_of_its_images() {
    let (mut state, registry, [upstream]) = StateFixture::with_upstreams(["hub"]);
    for name in ["invalidated", "deleted"] {
        state.pull_through(registry, &[], upstream, name);
    }
    state.propose(Command::PurgeEntry(tag(upstream, "app", "deleted"))).unwrap();
    state.propose(Command::PurgeUpstream(upstream)).unwrap();
    state.sweep_after_days(0);
    state.pull_through(registry, &[], upstream, "current");
    state.count_download(by_digest(upstream, "app", b"its download failed"));
    state.propose(Command::DeleteRegistry(registry)).unwrap();
    // The facts about a digest belong to its name, and outlive the registry.
    state.sweep_after_days(91);

    let used: Vec<_> = TableId::ALL.into_iter().filter(|table| state.rows_in(*table) > 0).map(TableId::name).collect();
    // A gateway deletes the retired objects.
    let others = ["counters", "groups", "sessions", "retired objects", "store usage", "sweep", "prefixes"];
    assert_eq!(used, others);
}

#[test]
fn nothing_of_a_cached_image_is_removed_however_old_it_is() {
    let (mut state, registry, [higher, upstream]) = StateFixture::with_upstreams(["private", "hub"]);
    state.pull_through(registry, &[higher], upstream, "1");
    state.sweep_after_days(0);
    let before = TableId::ALL.map(|table| state.rows_in(table));
    state.sweep_after_days(1000);
    assert_eq!(TableId::ALL.map(|table| state.rows_in(table)), before);
}

#[test]
fn a_tag_without_its_image_stays_longer_if_it_reserves_a_name() {
    let (mut state, registry, [private, purged, last]) = StateFixture::with_upstreams(["private", "purged", "last"]);
    for (upstream, name) in [(private, "a"), (purged, "b"), (last, "c")] {
        state.pull_through(registry, &[], upstream, name);
        state.propose(Command::PurgeEntry(by_digest(upstream, "app", name.as_bytes()))).unwrap();
    }
    state.propose(Command::PurgeUpstream(purged)).unwrap();
    for (days, tags) in [(89, 3), (2, 2), (308, 2), (2, 1), (1000, 1)] {
        state.sweep_after_days(days);
        assert_eq!(
            [TableId::Tags, TableId::Routes, TableId::Usage].map(|table| state.rows_in(table)),
            [tags; 3],
            "{days}"
        );
    }
    assert_eq!(state.paths(private, None).len(), 1);
}

#[test]
fn a_purge_keeps_its_effects_without_its_row() {
    let (mut state, registry, [higher, upstream]) = StateFixture::with_upstreams(["private", "hub"]);
    let key = state.pull_through(registry, &[higher], upstream, "1");
    let began = state.revision;
    let entry = by_digest(upstream, "other", b"1");
    state.propose(Command::PurgeEntry(entry.clone())).unwrap();
    state.propose(Command::PurgeEntry(tag(higher, "app", "1"))).unwrap();
    state.sweep_after_days(8);
    assert_eq!(state.rows_in(TableId::Purges), 0);
    assert_eq!(read::route(&state.rows, &key).unwrap().unwrap().not_here, []);

    let upstream_epoch = state.upstream_row(upstream).epoch;
    let region = state.region();
    let access_since = |began: Revision| {
        let entry = entry.clone();
        let region = region.clone();
        let media_type = MediaType::octet_stream();
        let kind = ContentKind::Manifest;
        Command::RecordAccess(AccessByHead {
            entry,
            upstream_epoch,
            began,
            region,
            media_type,
            kind,
            group: GroupId(1),
        })
    };
    assert_eq!(state.propose(access_since(began)), Err(Refusal::EpochChanged));
    assert_eq!(state.propose(access_since(state.revision)), Ok(Outcome::Done));
}

#[test]
fn all_old_usage_statistics_are_removed_without_further_pulls() {
    let (mut state, registry, _) = StateFixture::with_upstreams(["hub"]);
    for pulls in [2500, 7] {
        let day = Day::of(state.now);
        state.report((0..pulls).map(|account| pulled(day, registry, "app", &account.to_string(), 1)));
        state.sweep_after_days(1);
    }
    state.sweep_after_days(limits::IMAGE_DETAILS_KEPT_DAYS - 1);
    assert_eq!(state.rows_in(TableId::StatisticsByDay), 7 + 2, "the last day, and its two row counts");

    state.sweep_after_days(limits::STATISTICS_KEPT_DAYS - limits::IMAGE_DETAILS_KEPT_DAYS);
    assert_eq!(state.rows_in(TableId::StatisticsByDay), 0);
    assert!(state.rows_in(TableId::StatisticsByWeek) > 0);
    state.sweep_after_days(7);
    assert_eq!(state.rows_in(TableId::StatisticsByWeek), 0);
}

#[test]
fn sign_outs_take_few_rows_and_hold_until_their_sessions_expire() {
    let (mut state, ..) = StateFixture::with_upstreams([]);
    let began = state.now.0;
    let session = |owner: &str, number: u64| (owner.to_owned(), Timestamp(began + number));
    for (owner, ends_at) in (3..1000).map(|number| session("eve", number)).chain([session("ada", 2)]) {
        assert_eq!(state.apply(Command::SignOut { owner, ends_at }).changes, [], "no gateway loads the configuration");
    }
    let is_signed_out = |(owner, ends_at)| {
        let response = query::run(&state.rows, &AnyQuery::IsSignedOut(SignOutQuery { owner, ends_at }), state.revision);
        response.unwrap() == AnyAnswer::IsSignedOut(true)
    };
    assert!(is_signed_out(session("ada", 2)) && (3..1000).all(|number| is_signed_out(session("eve", number))));
    assert!(!is_signed_out(session("ada", 1)) && !is_signed_out(session("eve", 1000)));
    assert_eq!(state.rows_in(TableId::SignOuts), 33);
    state.sweep_after_days(2);
    assert_eq!(state.rows_in(TableId::SignOuts), 0);
}

#[test]
fn a_story_is_removed_after_a_week() {
    let (mut state, ..) = StateFixture::with_upstreams([]);
    state.propose(Command::RecordStories(vec![Story::sample("a", state.now)])).unwrap();
    for (days, rows) in [(7, 1), (1, 0)] {
        state.sweep_after_days(days);
        assert_eq!([TableId::Stories, TableId::StorySpace].map(|table| state.rows_in(table)), [rows; 2]);
    }
}

#[test]
fn a_token_is_removed_a_week_after_it_has_expired() {
    let (mut state, ..) = StateFixture::with_upstreams([]);
    for (name, expires_at) in [("expiring", Some(state.now.after(DAY))), ("lasting", None)] {
        let hash = TokenHash::of(name);
        let group = GroupId(1);
        let token = CreateToken {
            check: None,
            all_groups: false,
            name: name.parse().unwrap(),
            hash,
            group,
            role: Role::Reader,
            expires_at,
        };
        state.propose(Command::CreateToken(token)).unwrap();
    }
    for (days, tokens) in [(7, 2), (2, 1), (1000, 1)] {
        state.sweep_after_days(days);
        assert_eq!(state.configuration().tokens.len(), tokens, "{days}");
    }
}

#[test]
fn the_comment_of_each_table_says_what_deletes_its_rows() {
    let schema = include_str!("../../state/src/table/schema.rs");

    for table in TableId::ALL {
        let end = format!("\"{}\");", table.name());
        let declaration = schema.split("\n\n").find(|paragraph| paragraph.contains(&end)).unwrap();
        assert!(declaration.contains("/// Deleted ") || declaration.contains("/// Never deleted"), "{declaration}");
    }
}

#[test]
fn the_routes_of_a_deleted_registry_go_on_the_same_day() {
    let (mut state, registry, [upstream]) = StateFixture::with_upstreams(["hub"]);
    let deleted = state.registry("default", "deleted");
    state.link(deleted, upstream);
    for registry in [registry, deleted] {
        state.pull_through(registry, &[], upstream, "1");
    }
    state.sweep_after_days(0);
    state.propose(Command::DeleteRegistry(deleted)).unwrap();
    state.sweep_after_days(0);
    assert_eq!(state.rows_in(TableId::Routes), 1);
}

#[test]
fn a_clock_that_is_ahead_removes_no_token_no_reserved_tag_and_no_statistics() {
    let (mut state, registry, [private, _]) = StateFixture::with_upstreams(["private", "hub"]);
    state.pull_through(registry, &[], private, "1");
    state.propose(Command::PurgeUpstream(private)).unwrap();
    let hash = TokenHash::of("rst_ci");
    let expires_at = Some(state.now.after(DAY));
    let token = PutToken { name: "ci".into(), hash, group: GroupId(1), role: Role::Reader, expires_at };
    state.propose(Command::PutToken(token)).unwrap();
    let pull = |at| Command::RecordStatistics(vec![pulled(Day::of(at), registry, "app", "ci", 1)]);
    state.propose(pull(state.now)).unwrap();
    state.sweep_after_days(0);

    let confirmed = state.now;
    state.now = confirmed.after(1000 * DAY);
    state.propose(pull(state.now)).unwrap();
    state.propose(Command::Sweep(confirmed)).unwrap();
    let rows = |state: &StateFixture| {
        [TableId::Tokens, TableId::Tags, TableId::StatisticsByDay].map(|table| state.rows_in(table))
    };
    // Each day has one row of statistics, and two row counts.
    assert_eq!(rows(&state), [1, 1, 6]);
    state.sweep_after_days(0);
    assert_eq!(rows(&state), [0, 0, 3], "the time was right after all");
}

#[test]
fn the_answer_that_an_image_has_no_signature_stays_as_long_as_the_image() {
    let (mut state, _, [upstream]) = StateFixture::with_upstreams(["a"]);
    let image = tag(upstream, "app", "1");
    state.pull_manifest(&image, b"manifest", ContentKind::Manifest, &[]);
    let signature = Tag::referrers(&Digest::sha256(b"manifest")).unwrap();
    let key = (upstream, &image.repository, &signature);
    let missing = TagEntry::missing(state.upstream_row(upstream).epoch);
    MISSING_SIGNATURES.put(&mut state.rows, key, &missing).unwrap();
    let read = |state: &StateFixture| read::tag_entry(&state.rows, upstream, &image.repository, &signature).unwrap();
    state.sweep_after_days(500);
    assert_eq!(read(&state), Some(missing));
    state.propose(Command::PurgeEntry(image.clone())).unwrap();
    state.sweep_after_days(1);
    assert_eq!(read(&state), None);
}

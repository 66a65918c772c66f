//! The records of who has pulled which digest: how they are stored, found, bounded and migrated.

use std::cell::Cell;
use std::collections::BTreeSet;

use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery};
use roadstead_proto::records::notices::ClientsQuery;
use roadstead_proto::records::statistics::{
    Counts, PullerCount, PullerRow, PullersPage, PullersQuery, Series, StatisticsRow, UNKNOWN_DIGEST,
};
use roadstead_proto::time::{DAY, Timestamp};
use roadstead_state::query;
use roadstead_state::rows::{RawRow, Rows, RowsError};
use roadstead_state::table::{CHILDREN, PARENTS, PULLER_COUNTS, PullerCountKey, TableId};

use crate::state_fixture::{StateFixture, tag};

pub(crate) const GROUP: GroupId = GroupId(1);
pub(crate) const REGISTRY: RegistryId = RegistryId(1);
pub(crate) const UPSTREAM: UpstreamId = UpstreamId(1);

/// Manifests are named by their content.
pub(crate) fn digest(manifest: &str) -> Digest {
    Digest::sha256(manifest.as_bytes())
}

/// The metadata as release 0.2 would have it.
pub(crate) fn before_migration() -> StateFixture {
    let mut state = StateFixture::new();
    state.now = Timestamp(0).after(100 * DAY);
    let registry = state.registry("1", "hub");
    state.upstream(registry, "a");
    state
}

pub(crate) fn migrated() -> StateFixture {
    let mut state = before_migration();
    state.migrate_records();
    state
}

pub(crate) fn everyone() -> PullersQuery {
    PullersQuery { to: Timestamp(u64::MAX), limit: Some(1000), ..PullersQuery::default() }
}

fn of_digest(manifest: &str) -> PullersQuery {
    PullersQuery { digests: vec![digest(manifest)], ..everyone() }
}

fn of_tag(tag: &str) -> PullersQuery {
    PullersQuery { repositories: vec!["app".parse().unwrap()], tag: tag.parse().ok(), ..everyone() }
}

/// Counts the rows that a query reads.
struct CountedRows<'a>(&'a dyn Rows, Cell<usize>);

impl Rows for CountedRows<'_> {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.1.update(|reads| reads + 1);
        self.0.get(table, key)
    }

    fn scan(
        &self,
        table: TableId,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<RawRow>, RowsError> {
        let rows = self.0.scan(table, prefix, after, limit)?;
        self.1.update(|reads| reads + 1 + rows.len());
        Ok(rows)
    }
}

impl StateFixture {
    pub(crate) fn migrate_records(&mut self) {
        while self.propose(Command::MigrateRecords).unwrap() != (Outcome::RecordsMigrated { is_complete: true }) {}
    }

    /// One pull of a manifest of the repository `app`. An empty `tag` stands for a pull by digest.
    pub(crate) fn served(&self, account: &str, tag: &str, manifest: &str) -> StatisticsRow {
        let at = Some(self.now);
        StatisticsRow {
            series: Series::Digests,
            registry: Some(REGISTRY),
            upstream: Some(UPSTREAM),
            repository: "app".parse().ok(),
            tag: tag.parse().ok(),
            digest: Some(digest(manifest)),
            account: Some(account.to_owned()),
            counts: Counts { lookups: 1, first_pulled_at: at, last_pulled_at: at, ..Counts::default() },
            ..StatisticsRow::default()
        }
    }

    pub(crate) fn record_pulls(&mut self, rows: Vec<StatisticsRow>) {
        self.propose(Command::RecordStatistics(rows)).unwrap();
    }

    pub(crate) fn serve(&mut self, account: &str, tag: &str, manifest: &str) {
        self.record_pulls(vec![self.served(account, tag, manifest)]);
    }

    pub(crate) fn refuse_by_name(&mut self, account: &str) {
        let refusal = self.served(account, "1", "");
        self.record_pulls(vec![StatisticsRow {
            digest: Some(UNKNOWN_DIGEST),
            rule: Some("deny **".into()),
            ..refusal
        }]);
    }

    /// Makes the cache forget which manifests each index lists, as an eviction does.
    pub(crate) fn forget_cached_indexes(&mut self) {
        PARENTS.delete_all(&mut self.rows, ()).unwrap();
        CHILDREN.delete_all(&mut self.rows, ()).unwrap();
    }

    /// A page, and the number of reads that it took.
    pub(crate) fn pullers_page(&self, query: &PullersQuery) -> (PullersPage, usize) {
        let rows = CountedRows(&self.rows, Cell::new(0));
        let query = AnyQuery::Pullers(PullersQuery { now: self.now, ..query.clone() });
        let AnyAnswer::Pullers(page) = query::run(&rows, &query, Revision(0)).unwrap() else { panic!() };
        (page, rows.1.get())
    }

    /// The served and refused rows of all pages.
    pub(crate) fn puller_rows(&self, query: &PullersQuery) -> Vec<PullerRow> {
        let mut query = query.clone();
        let mut rows = Vec::new();
        loop {
            let (page, _) = self.pullers_page(&query);
            assert!(!page.is_cut && !page.is_migrating);
            rows.extend(page.rows.into_iter().chain(page.refusals));

            query.after = page.next;
            if query.after.is_none() {
                return rows;
            }
        }
    }

    /// The account of each row, sorted.
    pub(crate) fn who(&self, query: &PullersQuery) -> Vec<String> {
        let mut accounts: Vec<_> = self.puller_rows(query).into_iter().map(|row| row.key.account).collect();
        accounts.sort();
        accounts
    }

    fn clients_of_app(&self) -> BTreeSet<String> {
        let mut query =
            ClientsQuery { group: GROUP, repository: "app".parse().unwrap(), from: Timestamp(0), after: None };
        let mut accounts = BTreeSet::new();
        loop {
            let answer = query::run(&self.rows, &AnyQuery::Clients(query.clone()), Revision(0));
            let Ok(AnyAnswer::Clients(page)) = answer else { panic!("{answer:?}") };
            accounts.extend(page.clients.into_iter().map(|client| client.account));

            query.after = page.next;
            if query.after.is_none() {
                return accounts;
            }
        }
    }

    pub(crate) fn records(&self) -> u64 {
        PULLER_COUNTS.get(&self.rows, PullerCountKey(Some(GROUP))).unwrap().unwrap_or_default().rows
    }

    /// Lets the first group have this many records, without storing them.
    pub(crate) fn pretend_records(&mut self, rows: u64) {
        PULLER_COUNTS
            .put(&mut self.rows, PullerCountKey(Some(GROUP)), &PullerCount { rows, dropped_at: None })
            .unwrap();
    }
}

#[test]
fn the_tag_the_index_and_the_platform_of_a_pull_share_one_row_in_any_order() {
    let mut state = migrated();
    state.pull_index(&tag(UPSTREAM, "app", "1"), b"index", &[b"amd64"]);
    let requests = [("1", "index"), ("", "index"), ("", "amd64")];

    for (tag, manifest) in requests {
        state.serve("forwards", tag, manifest);
    }
    for (tag, manifest) in requests.into_iter().rev() {
        state.serve("backwards", tag, manifest);
    }

    assert_eq!(state.rows_in(TableId::Pulls), 2);
    assert!(state.puller_rows(&everyone()).iter().all(|row| row.key.digest == digest("index")));
}

#[test]
fn an_index_and_its_platform_lead_to_the_same_clients_after_their_eviction() {
    let mut state = migrated();
    state.pull_index(&tag(UPSTREAM, "app", "1"), b"index", &[b"amd64", b"arm64"]);
    state.serve("revalidates", "1", "index");
    state.serve("has a lock file", "", "amd64");
    state.serve("has another platform", "", "arm64");

    state.forget_cached_indexes();

    assert_eq!(state.who(&of_digest("amd64")), ["has a lock file", "revalidates"]);
    assert_eq!(state.who(&of_digest("index")), ["has a lock file", "has another platform", "revalidates"]);
    assert_eq!(state.who(&of_tag("1")), ["revalidates"]);
}

#[test]
fn a_platform_of_several_indexes_is_listed_only_for_those_who_got_none_of_them() {
    let mut state = migrated();
    for index in ["first", "second"] {
        state.pull_index(&tag(UPSTREAM, "app", index), index.as_bytes(), &[b"amd64"]);
    }
    state.serve("docker", "second", "second");
    state.serve("docker", "", "amd64");
    state.serve("has a lock file", "", "amd64");

    assert_eq!(state.who(&everyone()), ["docker", "has a lock file"]);
}

#[test]
fn the_pages_of_every_kind_of_search_have_each_row_once() {
    let mut state = migrated();
    for account in ["a", "b", "c"] {
        for manifest in ["old", "new"] {
            state.serve(account, "1", manifest);
        }
        state.refuse_by_name(account);
    }

    let of_digests = PullersQuery { digests: ["old", "new", "unknown"].map(digest).into(), ..everyone() };
    for query in [everyone(), of_digests, of_tag("1"), PullersQuery { tag: None, ..of_tag("1") }] {
        let expected = ["a", "a", "a", "b", "b", "b", "c", "c", "c"];
        assert_eq!(state.who(&query), expected, "{query:?}");
        assert_eq!(state.who(&PullersQuery { limit: Some(2), ..query.clone() }), expected, "{query:?}");

        let next = |limit| state.pullers_page(&PullersQuery { limit: Some(limit), ..query.clone() }).0.next;
        assert!(next(8).is_some() && next(9).is_none(), "{query:?}");
    }
}

#[test]
fn a_search_for_a_tag_or_a_digest_does_not_read_the_pulls_of_others() {
    let mut state = migrated();
    state.serve("victim", "asked", "asked");
    let costs = |state: &StateFixture| [of_tag("asked"), of_digest("asked")].map(|query| state.pullers_page(&query).1);
    let before = costs(&state);

    let others = (0..500).map(|number| state.served("ci", &format!("t{number}"), &format!("m{number}")));
    state.record_pulls(others.collect());

    assert_eq!(costs(&state), before);
    assert_eq!(state.who(&of_tag("asked")), ["victim"]);
}

#[test]
fn any_number_of_tags_of_one_digest_are_found_without_reading_each_other() {
    let mut state = migrated();
    let commit = |state: &StateFixture, number| state.served("ci", &format!("commit-{number}"), "same");
    state.record_pulls((0..50).map(|number| commit(&state, number)).collect());
    let (_, cost) = state.pullers_page(&of_tag("commit-49"));

    state.record_pulls((50..500).map(|number| commit(&state, number)).collect());

    let (page, later_cost) = state.pullers_page(&of_tag("commit-49"));
    assert_eq!((page.rows.len(), later_cost), (1, cost));
    assert_eq!(state.who(&of_digest("same")).len(), 500);
}

#[test]
fn pulls_under_different_hosts_of_one_upstream_stay_apart() {
    let mut state = migrated();
    let hosts = [None, Some("new.example".to_owned()), Some("old.example".to_owned())];

    let rows = hosts.clone().map(|host| StatisticsRow { host, ..state.served("token:ci", "", "image") });
    state.record_pulls(rows.into());

    assert_eq!(Vec::from_iter(state.puller_rows(&everyone()).into_iter().map(|row| row.key.host)), hosts);
}

#[test]
fn each_tag_expires_by_itself_and_the_last_one_leaves_nothing_behind() {
    let mut state = migrated();
    state.serve("ci", "old", "image");
    state.sweep_after_days(60);
    state.serve("ci", "new", "image");

    state.sweep_after_days(60);
    assert_eq!([state.who(&of_tag("old")).len(), state.who(&of_tag("new")).len()], [0, 1]);

    state.sweep_after_days(32);
    let tables = [TableId::Pulls, TableId::PulledTags, TableId::PulledDigests];
    assert_eq!((tables.map(|table| state.rows_in(table)), state.records()), ([0; 3], 0));
}

#[test]
fn anonymous_pulls_and_refusals_run_out_of_room_before_other_pulls() {
    let mut state = migrated();
    state.serve("known", "1", "image");
    state.pretend_records(limits::RECORDS_PER_GROUP);

    state.serve("token:ci", "1", "image");
    assert_eq!(state.pullers_page(&everyone()).0.dropped_at, None);
    state.serve("anonymous:10.0.0.1", "1", "image");
    state.refuse_by_name("token:ci");
    assert_eq!(state.pullers_page(&everyone()).0.dropped_at, Some(state.now));

    state.pretend_records(limits::RECORDS_PER_GROUP_MAX);
    state.serve("token:late", "1", "image");
    state.serve("known", "1", "image");
    assert_eq!(state.who(&everyone()), ["known", "token:ci"]);
    assert_eq!(state.puller_rows(&everyone())[0].counts.lookups, 2, "existing records are still updated");
}

#[test]
fn the_migration_keeps_the_counts_of_earlier_releases() {
    let mut state = before_migration();
    state.pull_index(&tag(UPSTREAM, "app", "1"), b"index", &[b"amd64"]);
    for (tag, manifest) in [("1", "index"), ("1", "index"), ("", "amd64")] {
        state.serve("ci", tag, manifest);
    }

    state.migrate_records();
    state.serve("ci", "1", "index");

    let rows = state.puller_rows(&of_digest("amd64"));
    assert_eq!(Vec::from_iter(rows.iter().map(|row| (row.key.digest, row.counts.lookups))), [(digest("index"), 3)]);
    assert_eq!(state.records(), 2 + 3, "two variants, one tag and two digests");
}

#[test]
fn during_the_migration_a_search_says_so_and_notices_see_every_client() {
    let mut state = before_migration();
    state.record_pulls((0..700).map(|number| state.served(&format!("job:{number}"), "1", "image")).collect());

    state.propose(Command::MigrateRecords).unwrap();
    state.serve("job:new", "1", "image");

    assert!(state.pullers_page(&of_tag("1")).0.is_migrating);
    assert_eq!(state.clients_of_app().len(), 701);

    state.migrate_records();
    assert_eq!([state.who(&of_tag("1")).len(), state.clients_of_app().len()], [701; 2]);
}

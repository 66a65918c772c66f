//! Statistics, the records of who has pulled what, and the use of their limits.

use proptest::option;
use proptest::prelude::*;

use super::assert_round_trip;
use super::strategies::{digest, entry, region, time};
use crate::configuration::registry::{GroupId, RegistryId, UpstreamId};
use crate::metadata::command::{Command, Proposal};
use crate::pb::meta::v1 as pb;
use crate::records::allowances::{Allowance, Allowances, GroupAllowances};
use crate::records::pulls::{AccountPulls, PullVariant};
use crate::records::statistics::{
    Counts, LostGateway, PullerKey, PullerRow, PullersPage, PullersQuery, RecalledImage, Resolution, Series,
    StatisticsPage, StatisticsQuery, StatisticsRow, UNKNOWN_DIGEST, WeekCounts,
};
use crate::time::Timestamp;
use crate::wire::Record as _;

fn counts() -> impl Strategy<Value = Counts> {
    (any::<u64>(), option::of(1_u64..), option::of(1_u64..)).prop_map(|(pulls, first, last)| Counts {
        pulls,
        first_pulled_at: first.map(Timestamp),
        last_pulled_at: last.map(Timestamp),
        ..Counts::default()
    })
}

#[test]
fn a_reported_row_of_an_unknown_series_is_ignored() {
    let known = StatisticsRow { series: Series::Rules, ..StatisticsRow::default() };
    let rows = vec![pb::StatisticsRow { series: 99, ..known.to_message() }, known.to_message()];
    let command = pb::proposal::Command::RecordStatistics(pb::RecordStatistics { rows });

    let decoded = Proposal::from_message(pb::Proposal { command: Some(command), ..pb::Proposal::default() }).unwrap();

    assert_eq!(decoded.command, Command::RecordStatistics(vec![known]));
}

#[test]
fn a_refusal_without_an_upstream_or_a_digest_keeps_its_placeholders() {
    let message = pb::StatisticsRow {
        group: Some(1),
        upstream: Some(0),
        repository: "app".to_owned(),
        digest: format!("sha256:{:064}", 0),
        rule: "deny **".to_owned(),
        counts: Some(pb::Counts::default()),
        ..pb::StatisticsRow::default()
    };

    let row = PullerRow::from_message(message.clone()).unwrap();

    assert_eq!((row.key.upstream, row.key.digest), (None, UNKNOWN_DIGEST));
    assert_eq!(row.to_message(), message);
}

#[test]
fn allowances_survive_a_round_trip() {
    let [configuration, records, other_statistics] = [0, 1, 2].map(|used| Allowance { used, max: 2 * used });
    let group = GroupAllowances { group: GroupId(1), configuration, records, other_statistics, digests: 4 };
    assert_round_trip(&Allowances { configuration, groups: vec![group] });
}

proptest! {
    #[test]
    fn statistics_survive_a_round_trip(
        (entry, start, counts) in (option::of(entry()), time(), counts()),
        (id, account, rule) in (any::<Option<u64>>(), option::of(".{1,9}"), option::of(".{1,9}")),
        slice in any::<Option<Vec<u8>>>(),
    ) {
        let row = StatisticsRow {
            start,
            series: Series::Digests,
            group: id.map(GroupId),
            registry: id.map(RegistryId),
            upstream: id.map(UpstreamId),
            tag: entry.as_ref().and_then(|entry| entry.reference.tag().cloned()),
            digest: entry.as_ref().and_then(|entry| entry.reference.digest().copied()),
            repository: entry.map(|entry| entry.repository),
            host: rule.clone(),
            account,
            rule,
            counts,
            is_withdrawn: id.is_some(),
        };
        assert_round_trip(&Proposal { at: start, command: Command::RecordStatistics(vec![row.clone()]) });
        assert_round_trip(&WeekCounts { days: vec![Counts::default(), counts] });

        assert_round_trip(&StatisticsQuery {
            resolution: Resolution::Hour,
            group: row.group,
            registry: row.registry,
            upstreams: Vec::from_iter(row.upstream),
            repository: row.repository.clone(),
            slice: slice.clone(),
            ..StatisticsQuery::total(Series::Images, start, start)
        });
        assert_round_trip(&StatisticsPage { rows: vec![row], is_cut: true, has_next: false, next_slice: slice });
    }

    #[test]
    fn pullers_survive_a_round_trip(
        (entry, digest, region, at, counts) in (entry(), digest(), region(), time(), counts()),
        (number, account, text) in (option::of(1_u64..), ".{0,9}", option::of(".{1,9}")),
    ) {
        assert_round_trip(&PullersQuery {
            group: number.map(GroupId),
            digests: vec![digest],
            repositories: vec![entry.repository.clone()],
            team: text.clone(),
            from: at,
            to: at,
            recalled_too: vec![digest],
            hash_prefix: text.clone(),
            tag: entry.reference.tag().cloned(),
            finding: text.clone(),
            now: at,
            after: Some(vec![1]),
            limit: Some(2),
        });

        let group = GroupId(1);
        let upstream = number.map(UpstreamId);
        let tag = entry.reference.tag().cloned();
        let (repository, host) = (entry.repository, text.clone());
        let platform = number.map(|_| digest);
        let variant = PullVariant { upstream, host: host.clone(), tag: tag.clone(), rule: text.clone(), platform, counts };
        assert_round_trip(&AccountPulls { variants: vec![variant] });

        let key = PullerKey { group, repository, digest, upstream, host, account, tag, rule: text };
        let gateway = "eu-1".to_owned();
        let lost = LostGateway { gateway, region, at, is_accounted_for: true, is_from_before_restore: false };
        assert_round_trip(&lost);
        assert_round_trip(&PullersPage {
            rows: vec![PullerRow { key, counts }],
            recalled: vec![RecalledImage { group, digest }],
            matching_digests: vec![digest],
            dropped_at: number.map(Timestamp),
            next: Some(vec![1]),
            ..PullersPage::default()
        });
    }
}

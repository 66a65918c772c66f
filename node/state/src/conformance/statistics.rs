//! Statistics by half hour and by day.

use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::day::Day;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{Leases, MetaStore, MetaStoreExt as _};
use roadstead_proto::records::statistics::{Counts, HalfHour, Resolution, Series, StatisticsQuery, StatisticsRow};

use super::helpers::*;

pub(super) async fn statistics_are_summed_by_period_and_label<S: MetaStore + Leases>(store: &S) {
    store.propose(two_upstreams()).await.expect("bootstrap");
    // Derived from the store's own clock, so that the day is within the retention time.
    let configuration = store.configuration(Consistency::Linearizable).await.expect("the configuration");
    let day = Day::of(configuration.registries[0].created_at);
    let total = |index, upstream, pulls| StatisticsRow {
        start: HalfHour::in_day(day, index).start(),
        registry: Some(RegistryId(1)),
        upstream: Some(UpstreamId(upstream)),
        counts: Counts { pulls, ..Counts::default() },
        ..StatisticsRow::default()
    };
    let image = |account: &str, pulls| StatisticsRow {
        series: Series::Images,
        repository: "library/x".parse().ok(),
        tag: "1.0".parse().ok(),
        account: Some(account.to_owned()),
        ..total(0, 1, pulls)
    };
    let rows = vec![total(0, 1, 1), total(1, 2, 2), total(2, 1, 4), image("ci", 2), image("dev", 1), image("ci", 3)];
    store.propose(Command::RecordStatistics(rows)).await.expect("recorded");

    let read = async |query: StatisticsQuery| store.query(&query, Consistency::Linearizable).await.expect("a page");
    let pulls = async |query| read(query).await.rows.iter().map(|row| row.counts.pulls).collect::<Vec<_>>();
    let all = |series| StatisticsQuery::total(series, day.start(), day.after(1).start());
    assert_eq!(
        pulls(StatisticsQuery { group: Some(GroupId(1)), by_upstream: true, ..all(Series::Totals) }).await,
        [5, 2]
    );
    assert_eq!(pulls(StatisticsQuery { resolution: Resolution::Hour, ..all(Series::Totals) }).await, [4, 3]);
    let of_image = |image: &str| StatisticsQuery { image: Some(image.to_owned()), ..all(Series::Images) };
    assert_eq!(pulls(of_image("library/*")).await, [6]);
    assert_eq!(pulls(of_image("ruby")).await, [0; 0]);
    let page = read(StatisticsQuery { by_image: true, by_account: true, limit: 1, ..of_image("x:1.0") }).await;
    assert_eq!(page.rows, [StatisticsRow { registry: None, upstream: None, ..image("ci", 5) }]);
    assert_eq!((page.has_next, page.is_cut), (true, false));
}

//! Calculates the bytes, money and waiting time that the cache has saved.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use roadstead_api::{Saved, SavingsPart, TrafficGrouping, TrafficOwner};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::records::statistics::{Counts, StatisticsRow};

const GB: f64 = 1e9;
/// An upstream's speed is estimated only after it has delivered this many bytes. With less data, the measured time
/// mostly reflects latency.
const MEASURED_BYTES_MIN: u64 = 50_000_000;

/// Returns the total savings, and their breakdown by `by`. `sums` must be grouped by upstream, because the saved time
/// depends on each upstream's speed.
pub(super) fn calculate(
    sums: &[StatisticsRow],
    by: Option<TrafficGrouping>,
    price_per_gb: Option<f64>,
) -> (Saved, Vec<SavingsPart>) {
    let mut upstreams = BTreeMap::<Option<UpstreamId>, Counts>::new();
    let mut parts = BTreeMap::<TrafficOwner, Vec<&StatisticsRow>>::new();
    for sum in sums {
        upstreams.entry(sum.upstream).or_default().add(sum.counts);
        if let Some(by) = by {
            parts.entry(owner(sum, by)).or_default().push(sum);
        }
    }

    let saved = |sums: Vec<&StatisticsRow>| {
        let mut counts = Counts::default();
        for sum in &sums {
            counts.add(sum.counts);
        }
        let seconds = |sum: &StatisticsRow| download_seconds(sum.counts.saved_bytes(), upstreams.get(&sum.upstream)?);
        Saved {
            pulls: counts.pulls,
            hits: counts.hits,
            served_bytes: counts.served_bytes,
            downloaded_bytes: counts.downloaded_bytes,
            saved_bytes: counts.saved_bytes(),
            saved_money: price_per_gb.map(|price| counts.saved_bytes() as f64 / GB * price),
            saved_seconds: sums.into_iter().filter_map(seconds).reduce(|sum, seconds| sum + seconds),
        }
    };

    let parts = parts.into_iter().map(|(owner, sums)| SavingsPart { owner, saved: saved(sums) });
    let mut parts: Vec<_> =
        parts.filter(|part| part.saved.served_bytes > 0 || part.saved.downloaded_bytes > 0).collect();
    parts.sort_by_key(|part| Reverse(part.saved.saved_bytes));
    (saved(sums.iter().collect()), parts)
}

fn owner(sum: &StatisticsRow, by: TrafficGrouping) -> TrafficOwner {
    let TrafficOwner { group_id, registry_id, upstream_id } = TrafficOwner::from(sum);
    match by {
        TrafficGrouping::Group => TrafficOwner { group_id, ..TrafficOwner::default() },
        TrafficGrouping::Registry => TrafficOwner { group_id, registry_id, upstream_id: None },
        TrafficGrouping::Upstream => TrafficOwner { upstream_id, ..TrafficOwner::default() },
    }
}

/// How long an upstream takes for these bytes; `None` if its speed is unknown.
fn download_seconds(bytes: i64, upstream: &Counts) -> Option<f64> {
    let measured_seconds = upstream.download_micros as f64 / 1e6;
    (upstream.downloaded_bytes >= MEASURED_BYTES_MIN)
        .then(|| bytes as f64 / upstream.downloaded_bytes as f64 * measured_seconds)
}

#[cfg(test)]
mod tests {
    use roadstead_proto::configuration::registry::GroupId;

    use super::*;

    fn sum(group: u64, upstream: u64, served_gb: u64, downloaded_gb: u64, seconds: u64) -> StatisticsRow {
        let counts = Counts {
            served_bytes: served_gb * 1_000_000_000,
            downloaded_bytes: downloaded_gb * 1_000_000_000,
            download_micros: seconds * 1_000_000,
            ..Counts::default()
        };
        StatisticsRow {
            group: Some(GroupId(group)),
            upstream: Some(UpstreamId(upstream)),
            counts,
            ..StatisticsRow::default()
        }
    }

    #[test]
    fn saved_bytes_count_at_the_speed_of_their_upstream() {
        let sums = [sum(1, 1, 5, 1, 10), sum(1, 2, 3, 1, 100), sum(2, 1, 8, 0, 0), sum(3, 3, 2, 0, 0)];
        let (total, parts) = calculate(&sums, Some(TrafficGrouping::Group), Some(0.5));
        assert_eq!(
            (total.saved_bytes, total.saved_money, total.saved_seconds),
            (16_000_000_000, Some(8.0), Some(320.0))
        );
        let parts: Vec<_> = parts.iter().map(|part| (part.owner.group_id, part.saved.saved_seconds)).collect();
        assert_eq!(parts, [(Some(2), Some(80.0)), (Some(1), Some(240.0)), (Some(3), None)]);
    }

    #[test]
    fn downloads_without_pulls_are_a_loss() {
        let (total, parts) = calculate(&[sum(1, 1, 0, 2, 10)], None, Some(1.0));
        assert_eq!(
            (total.saved_bytes, total.saved_money, total.saved_seconds),
            (-2_000_000_000, Some(-2.0), Some(-10.0))
        );
        assert_eq!(parts, []);
    }
}

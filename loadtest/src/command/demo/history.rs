//! The simulated weeks before the demo started.
//!
//! The API cannot backdate a pull, so this history is written to the node as usage counts, with the command that
//! gateways use. The pages compute their figures from these counts. Each pull has the size of the image that is really
//! cached, and each image is downloaded once and then revalidated whenever its TTL has expired.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use roadstead_metadata::GrpcMeta;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::limits::HALF_HOURS_KEPT_DAYS;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::records::statistics::{Counts, Series, StatisticsRow, account_label};
use roadstead_proto::time::Timestamp;
use roadstead_rpc::Dialer;

use super::jobs::JOBS;
use super::upstreams::{BYTES_PER_SECOND, Published};

const DAYS: u64 = 12 * 7;
const HOUR_MS: u64 = 3_600_000;
/// With these rates, a working day has about 3,000 pulls.
const PULLS_PER_HOUR_AT_NIGHT: f64 = 25.0;
const PULLS_PER_HOUR_AT_PEAK: f64 = 300.0;
/// The `ttl` of the upstreams in `configuration.toml`.
const TTL_HOURS: u64 = 4;
/// The fleet is in the time zone that has this hour when the demo starts, so that the demo begins in working hours.
const LOCAL_HOUR: u64 = 16;
const ROWS_PER_COMMAND: usize = 500;

/// How busy the fleet is at any time.
#[derive(Clone, Copy)]
pub(super) struct Workload {
    /// The fleet's time zone.
    hours_ahead: f64,
}

impl Workload {
    pub(super) fn starting_at(now: Timestamp) -> Self {
        Self { hours_ahead: ((LOCAL_HOUR + 36 - now.0 / HOUR_MS % 24) % 24) as f64 - 12.0 }
    }

    /// Working days have a peak before lunch and one after it.
    pub(super) fn pulls_per_hour(self, at: Timestamp) -> f64 {
        let hours = at.0 as f64 / HOUR_MS as f64 + self.hours_ahead;
        // 1970 began on a Thursday.
        let is_weekend = matches!((hours / 24.0) as u64 % 7, 2 | 3);
        let peak = |hour: f64| (-((hours % 24.0 - hour) / 2.4).powi(2)).exp();
        PULLS_PER_HOUR_AT_NIGHT
            + PULLS_PER_HOUR_AT_PEAK * (peak(10.0) + 0.9 * peak(15.0)) * if is_weekend { 0.1 } else { 1.0 }
    }
}

/// Writes the history to the node at this address. `upstream_ids` has the ID of each upstream by its name.
pub(super) async fn record(
    node: String,
    workload: Workload,
    upstream_ids: &BTreeMap<String, u64>,
) -> anyhow::Result<()> {
    let meta = GrpcMeta::new(vec![node], Dialer::new(None));
    for rows in simulate(SystemClock.now(), workload, upstream_ids).chunks(ROWS_PER_COMMAND) {
        meta.propose(Command::RecordStatistics(rows.to_vec())).await?;
    }
    Ok(())
}

fn simulate(now: Timestamp, workload: Workload, upstream_ids: &BTreeMap<String, u64>) -> Vec<StatisticsRow> {
    let mut random = StdRng::seed_from_u64(1);
    let mut cache = Cache::default();
    // The rows are summed here, so that the node has few to apply.
    let mut totals = BTreeMap::new();
    let mut by_image = BTreeMap::new();

    let this_hour = now.0 / HOUR_MS;
    for hour in this_hour - DAYS * 24..=this_hour {
        let start = hour * HOUR_MS;
        let day_start = hour / 24 * 24 * HOUR_MS;
        let age_in_days = this_hour / 24 - hour / 24;
        let elapsed = (now.0 - start).min(HOUR_MS) as f64 / HOUR_MS as f64;
        let all_pulls = workload.pulls_per_hour(Timestamp(start)) * elapsed * random.random_range(0.8..1.2);

        for (index, job) in JOBS.iter().enumerate() {
            // Rounding at random keeps the share of rare jobs.
            let pulls = (all_pulls * f64::from(job.share) / 100.0 + random.random_range(0.0..1.0)) as u64;
            if pulls == 0 {
                continue;
            }

            let image = job.served(age_in_days);
            let counts = cache.serve(&image, pulls, hour);
            let (registry, upstream) = (job.registry().id, upstream_ids[image.origin.name]);
            let labels = StatisticsRow {
                registry: Some(RegistryId(registry)),
                upstream: Some(UpstreamId(upstream)),
                ..StatisticsRow::default()
            };

            let period = if age_in_days < u64::from(HALF_HOURS_KEPT_DAYS) { start } else { day_start };
            let total = totals
                .entry((period, registry, upstream))
                .or_insert_with(|| StatisticsRow { start: Timestamp(period), ..labels.clone() });
            total.counts.add(counts);

            let row = by_image.entry((day_start, index)).or_insert_with(|| StatisticsRow {
                start: Timestamp(day_start),
                series: Series::Images,
                repository: image.repository.parse().ok(),
                tag: image.tag.parse().ok(),
                account: Some(account_label("job", job.project)),
                ..labels
            });
            let Counts { hits, served_bytes, .. } = counts;
            let served =
                Counts { pulls, hits, served_bytes, last_pulled_at: Some(Timestamp(start)), ..Counts::default() };
            row.counts.add(served);
        }
    }

    totals.into_values().chain(by_image.into_values()).collect()
}

/// The simulated cache.
#[derive(Default)]
struct Cache {
    /// The hour in which each cached tag was last validated, by its full name.
    validated_in: BTreeMap<String, u64>,
}

impl Cache {
    /// Counts the pulls of an image in one hour, and the upstream requests that they cause.
    fn serve(&mut self, image: &Published, pulls: u64, hour: u64) -> Counts {
        let served = Counts { pulls, hits: pulls, served_bytes: pulls * image.bytes(), ..Counts::default() };
        let (upstream_requests, downloaded_bytes) = match self.validated_in.get(&image.name()) {
            Some(validated) if hour - validated < TTL_HOURS => return served,
            Some(_) => (1, 0),
            // The manifest, the configuration and two layers.
            None => (4, image.bytes()),
        };

        self.validated_in.insert(image.name(), hour);
        Counts {
            hits: pulls - 1,
            downloaded_bytes,
            download_micros: downloaded_bytes * 1_000_000 / BYTES_PER_SECOND,
            upstream_requests,
            response_micros: upstream_requests * image.origin.latency_ms * 1000,
            ..served
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);
    const WEEK_MS: u64 = 7 * 24 * HOUR_MS;
    const HARDENED: u64 = 3;

    fn rows(series: Series) -> Vec<StatisticsRow> {
        let ids = [("docker-hub", 1), ("quay", 2), ("dhi", HARDENED), ("internal", 4)];
        let ids = ids.into_iter().map(|(name, id)| (name.to_owned(), id)).collect();
        let mut rows = simulate(NOW, Workload::starting_at(NOW), &ids);
        rows.retain(|row| row.series == series);
        rows
    }

    fn sum<'a>(rows: impl IntoIterator<Item = &'a StatisticsRow>) -> Counts {
        let mut sum = Counts::default();
        for row in rows {
            sum.add(row.counts);
        }
        sum
    }

    #[test]
    fn the_totals_match_the_images_and_each_image_is_downloaded_once() {
        let (totals, images) = (sum(&rows(Series::Totals)), sum(&rows(Series::Images)));
        assert_eq!((totals.pulls, totals.served_bytes), (images.pulls, images.served_bytes));

        let served = JOBS.iter().flat_map(|job| [job.served(DAYS), job.served(0)]);
        let sizes: BTreeMap<String, u64> = served.map(|image| (image.name(), image.bytes())).collect();
        assert_eq!(totals.downloaded_bytes, sizes.values().sum::<u64>());
    }

    #[test]
    fn adoption_grows_from_month_to_month() {
        let rows = rows(Series::Images);
        let hardened_percent = |weeks_ago: u64| {
            let week = || rows.iter().filter(|row| (NOW.0 - row.start.0) / WEEK_MS == weeks_ago);
            100 * sum(week().filter(|row| row.upstream == Some(UpstreamId(HARDENED)))).pulls / sum(week()).pulls
        };

        let shares = [11, 8, 4, 0].map(hardened_percent);
        assert!(shares.is_sorted_by(|earlier, later| earlier < later), "{shares:?}");
        assert!(shares[0] == 0 && shares[3] > 40, "{shares:?}");
    }
}

//! The simulated weeks before the demo started.
//!
//! The API cannot backdate a pull, so this history is written to the node as usage counts, with the command that
//! gateways use. The pages compute their figures from these counts. Each pull has the full size of the real image.
//! A tag is revalidated whenever its TTL has expired, and downloaded again if its publisher has rebuilt it.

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

use super::catalogue::{HUB, ORIGINS, Published};
use super::company::Job;

const DAYS: u64 = 12 * 7;
const HOUR_MS: u64 = 3_600_000;
/// With these rates, a working day has about 15,000 pulls.
const PULLS_PER_HOUR_AT_NIGHT: f64 = 125.0;
const PULLS_PER_HOUR_AT_PEAK: f64 = 1500.0;
/// A job with at least this weight runs every day. Lighter ones run on proportionally fewer days.
const DAILY_WEIGHT: f64 = 0.5;
/// The bandwidth of a download from an upstream.
const BYTES_PER_SECOND: u64 = 25_000_000;
/// The TTL of the demo's Docker Hub, and how often a publisher may have rebuilt an image.
const TTL_HOURS: u64 = 24;
/// The probability that a revalidation finds a new image.
const REBUILT_PROBABILITY: f64 = 0.15;
/// The fleet is in the time zone that has this hour when the demo starts, so that the demo begins in working hours.
const LOCAL_HOUR: u64 = 16;
const ROWS_PER_COMMAND: usize = 500;

/// How busy the fleet is at any time.
#[derive(Clone, Copy)]
struct Workload {
    /// The fleet's time zone.
    hours_ahead: f64,
}

impl Workload {
    fn starting_at(now: Timestamp) -> Self {
        Self { hours_ahead: ((LOCAL_HOUR + 36 - now.0 / HOUR_MS % 24) % 24) as f64 - 12.0 }
    }

    /// Working days have a peak before lunch and one after it.
    fn pulls_per_hour(self, at: Timestamp) -> f64 {
        let hours = at.0 as f64 / HOUR_MS as f64 + self.hours_ahead;
        // 1970 began on a Thursday.
        let is_weekend = matches!((hours / 24.0) as u64 % 7, 2 | 3);
        let peak = |hour: f64| (-((hours % 24.0 - hour) / 2.4).powi(2)).exp();
        PULLS_PER_HOUR_AT_NIGHT
            + PULLS_PER_HOUR_AT_PEAK * (peak(10.0) + 0.9 * peak(15.0)) * if is_weekend { 0.1 } else { 1.0 }
    }
}

/// Writes the history to the node at this address. `upstream_ids` has the ID of each upstream by its name.
pub(super) async fn record(node: String, jobs: &[Job], upstream_ids: &BTreeMap<String, u64>) -> anyhow::Result<()> {
    let meta = GrpcMeta::new(vec![node], Dialer::new(None));
    for rows in simulate(SystemClock.now(), jobs, upstream_ids).chunks(ROWS_PER_COMMAND) {
        meta.propose(Command::RecordStatistics(rows.to_vec())).await?;
    }
    Ok(())
}

fn simulate(now: Timestamp, jobs: &[Job], upstream_ids: &BTreeMap<String, u64>) -> Vec<StatisticsRow> {
    let mut simulation =
        Simulation { now, upstream_ids, random: StdRng::seed_from_u64(1), validated_in: BTreeMap::new() };
    let mut rows: Vec<_> = (0..DAYS).rev().flat_map(|age_in_days| simulation.day(jobs, age_in_days)).collect();

    // Today's "Time saved" depends on today's download speed. Without one full-size download from each upstream,
    // that speed would be measured on the demo's tiny layers, and be far too low.
    for origin in ORIGINS {
        let images = jobs.iter().map(|job| job.served(0)).filter(|image| image.origin == origin);
        if let Some(largest) = images.max_by_key(|image| image.megabytes) {
            rows.push(StatisticsRow { counts: download(largest), ..simulation.row(now.0 / HOUR_MS, largest) });
        }
    }
    rows
}

struct Simulation<'a> {
    now: Timestamp,
    upstream_ids: &'a BTreeMap<String, u64>,
    random: StdRng,
    /// The hour in which each cached tag was last validated, by its repository and tag.
    validated_in: BTreeMap<(&'a str, &'a str), u64>,
}

impl<'a> Simulation<'a> {
    /// The rows of one day. They are summed here, so that the node has few to apply.
    fn day(&mut self, jobs: &'a [Job], age_in_days: u64) -> Vec<StatisticsRow> {
        let active: Vec<&Job> =
            jobs.iter().filter(|job| self.random.random_range(0.0..DAILY_WEIGHT) < job.weight).collect();
        let total_weight: f64 = active.iter().map(|job| job.weight).sum();
        let mut by_job = vec![Counts::default(); active.len()];
        let mut totals = BTreeMap::new();

        let this_hour = self.now.0 / HOUR_MS;
        let first_hour = (this_hour / 24 - age_in_days) * 24;
        for hour in first_hour..=this_hour.min(first_hour + 23) {
            let all_pulls = self.pulls_in(hour);
            let period = if age_in_days < u64::from(HALF_HOURS_KEPT_DAYS) { hour } else { first_hour };

            for (&job, sum) in active.iter().zip(&mut by_job) {
                // Rounding at random keeps the share of rare jobs.
                let pulls = (all_pulls * job.weight / total_weight + self.random.random_range(0.0..1.0)) as u64;
                if pulls == 0 {
                    continue;
                }

                let image = job.served(age_in_days);
                let counts = self.serve(image, pulls, hour);
                let total = totals.entry((period, image.origin.name)).or_insert_with(|| self.row(period, image));
                total.counts.add(counts);

                let Counts { hits, served_bytes, .. } = counts;
                let last_pulled_at = Some(Timestamp(hour * HOUR_MS));
                sum.add(Counts { pulls, hits, served_bytes, last_pulled_at, ..Counts::default() });
            }
        }

        let mut rows: Vec<_> = totals.into_values().collect();
        for (job, counts) in active.into_iter().zip(by_job).filter(|(_, counts)| counts.pulls > 0) {
            let image = job.served(age_in_days);
            rows.push(StatisticsRow {
                series: Series::Images,
                repository: image.repository.parse().ok(),
                tag: image.tag.parse().ok(),
                account: Some(account_label("job", &job.project)),
                counts,
                ..self.row(first_hour, image)
            });
        }
        rows
    }

    /// The pulls of the whole fleet in an hour, or in the part of it that has passed.
    fn pulls_in(&mut self, hour: u64) -> f64 {
        let start = Timestamp(hour * HOUR_MS);
        let elapsed = (self.now.0 - start.0).min(HOUR_MS) as f64 / HOUR_MS as f64;
        Workload::starting_at(self.now).pulls_per_hour(start) * elapsed * self.random.random_range(0.8..1.2)
    }

    /// An empty row of totals for the image's upstream.
    fn row(&self, hour: u64, image: &Published) -> StatisticsRow {
        StatisticsRow {
            start: Timestamp(hour * HOUR_MS),
            registry: Some(RegistryId(1)),
            upstream: Some(UpstreamId(self.upstream_ids[image.origin.name])),
            ..StatisticsRow::default()
        }
    }

    /// Counts a job's pulls of an image in one hour, and the upstream requests that they cause.
    fn serve(&mut self, image: &'a Published, pulls: u64, hour: u64) -> Counts {
        let served = Counts { pulls, hits: pulls, served_bytes: pulls * image.real_bytes(), ..Counts::default() };
        let key = (image.repository.as_str(), image.tag);
        let is_due = self.validated_in.get(&key).is_none_or(|validated| hour - validated >= TTL_HOURS);

        let mut counts = served;
        counts.add(requests(image, if image.origin == HUB { is_due.into() } else { pulls }));
        if !is_due {
            return counts;
        }

        let is_new = self.validated_in.insert(key, hour).is_none();
        if is_new || self.random.random_bool(REBUILT_PROBABILITY) {
            counts.hits -= 1;
            counts.add(download(image));
        }
        counts
    }
}

/// Counts requests to the image's upstream.
fn requests(image: &Published, number: u64) -> Counts {
    Counts { upstream_requests: number, response_micros: number * image.origin.latency_ms * 1000, ..Counts::default() }
}

/// Counts a download of the image's manifest, configuration and layer.
fn download(image: &Published) -> Counts {
    Counts {
        downloaded_bytes: image.real_bytes(),
        download_micros: image.real_bytes() * 1_000_000 / BYTES_PER_SECOND,
        manifest_downloads: 1,
        ..requests(image, 3)
    }
}

#[cfg(test)]
mod tests {
    use super::super::catalogue::DHI;
    use super::super::company;
    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);
    const WEEK_MS: u64 = 7 * 24 * HOUR_MS;

    fn upstream_ids() -> BTreeMap<String, u64> {
        ORIGINS.iter().map(|origin| origin.name.to_owned()).zip(1..).collect()
    }

    fn rows(series: Series) -> Vec<StatisticsRow> {
        let mut rows = simulate(NOW, &company::jobs(), &upstream_ids());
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
    fn the_totals_match_the_images_and_have_the_proportions_of_a_company() {
        let (totals, images) = (sum(&rows(Series::Totals)), sum(&rows(Series::Images)));
        assert_eq!((totals.pulls, totals.served_bytes), (images.pulls, images.served_bytes));

        assert!((90..100).contains(&(100 * totals.hits / totals.pulls)), "{totals:?}");
        assert!((100..300).contains(&(totals.saved_bytes() / 1_000_000_000_000)), "{totals:?}");
    }

    #[test]
    fn adoption_grows_from_month_to_month() {
        let rows = rows(Series::Images);
        let hardened = UpstreamId(upstream_ids()[DHI.name]);
        let hardened_percent = |weeks_ago: u64| {
            let week = || rows.iter().filter(|row| (NOW.0 - row.start.0) / WEEK_MS == weeks_ago);
            100 * sum(week().filter(|row| row.upstream == Some(hardened))).pulls / sum(week()).pulls
        };

        let shares = [11, 8, 4, 0].map(hardened_percent);
        assert!(shares.is_sorted_by(|earlier, later| earlier < later), "{shares:?}");
        assert!(shares[3] > 2 * shares[0], "{shares:?}");
    }
}

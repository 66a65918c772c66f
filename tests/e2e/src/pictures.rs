//! The pictures in `docs/images`, which `cargo xtask pictures` takes again.
//!
//! The cluster, its cached images and the failed pull are real. The week of the fleet is simulated: its counts follow from the constants
//! below, and reach the node in the commands that gateways send. The pages compute all their figures from these counts.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use roadstead_metadata::GrpcMeta;
use roadstead_proto::clock::{Clock as _, SystemClock};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::records::statistics::{Counts, HalfHour, Series, StatisticsRow};
use roadstead_proto::time::Timestamp;
use roadstead_rpc::Dialer;
use roadstead_synthetic::image::Image;
use roadstead_testkit::cluster::{self, ADMIN_TOKEN, NODE};
use roadstead_testkit::{Sandbox, repository};

use crate::support::public_registries::{self, CA_FILE};

/// About 40,000 pulls on a working day.
const PULLS_PER_HOUR_AT_NIGHT: f64 = 400.0;
const PULLS_PER_HOUR_AT_PEAK: f64 = 3800.0;
const MISS_RATE: f64 = 0.03;
const UPSTREAM_MEGABYTES_PER_SECOND: u64 = 30;
/// The browser gets the time zone that has this hour now, so that "today" is most of a day.
const LOCAL_HOUR: i64 = 17;

/// In the order of [`public_registries::start`].
const HOSTS: [&str; 4] = ["docker.io", "dhi.io", "mcr.microsoft.com", "quay.io"];

/// The index of the host, repository, tag, megabytes, and per cent of the pulls.
const IMAGES: [(usize, &str, &str, u64, f64); 9] = [
    (0, "library/node", "22-slim", 79, 23.0),
    (0, "library/python", "3.13-slim", 44, 16.0),
    (0, "library/postgres", "17-alpine", 110, 14.0),
    (0, "library/golang", "1.25-alpine", 64, 10.0),
    (0, "library/alpine", "3.22", 4, 7.0),
    (1, "python", "3.13", 23, 12.0),
    (1, "node", "22", 41, 9.0),
    (2, "dotnet/runtime", "8.0", 81, 6.0),
    (3, "prometheus/node-exporter", "v1.9.1", 13, 3.0),
];

#[tokio::test(flavor = "multi_thread")]
async fn the_pages_after_a_simulated_week() {
    let sandbox = Sandbox::new();
    let upstreams = public_registries::start(&sandbox).await;
    // The fleet has an account without a pull limit.
    upstreams[0].remove_rate_limit();
    let _node = cluster::start_node(&sandbox);
    let options = format!(
        "--listen 127.0.0.1:8080 --admin-listen 127.0.0.1:0 --upstream-ca ../{CA_FILE} --storage-budget 2GB \
         --upstream docker-hub=https://registry-1.docker.io"
    );
    let _gateway = cluster::start_gateway(&sandbox, "one", &options);
    sandbox.set("ROADSTEAD_TOKEN", ADMIN_TOKEN);
    sandbox
        .run("echo secret | roadstead upstream add dhi --registry 1 --username user --password-stdin --hardened=true");
    sandbox.run("roadstead upstream add mcr --registry 1; roadstead upstream add quay --registry 1");
    for (seed, (host, repository, tag, megabytes, _)) in (100..).zip(IMAGES) {
        let image = Image::builder(seed).layers(&[megabytes * 700_000, megabytes * 300_000]).build();
        upstreams[host].push(repository, tag, &image);
        sandbox.run(&format!("roadstead image warm {}/{repository}:{tag}", HOSTS[host]));
    }

    let now = SystemClock.now();
    let hours_ahead = (LOCAL_HOUR + 12 - (now.0 / 3_600_000) as i64).rem_euclid(24) - 12;
    let meta = GrpcMeta::new(vec![NODE.to_owned()], Dialer::new(None));
    for rows in week(now, hours_ahead).chunks(500) {
        meta.propose(Command::RecordStatistics(rows.to_vec())).await.unwrap();
    }

    sandbox.set("ROADSTEAD_SCREENSHOTS", std::env::var_os("ROADSTEAD_SCREENSHOTS").unwrap_or_default());
    // The names of these zones have the opposite sign.
    sandbox.run(&format!("node '{}' Etc/GMT{:+}", repository("tests/e2e/browser/pictures.js").display(), -hours_ahead));
}

/// Working days have a peak before lunch and one after it. `hours` counts local time from 1970, which began on a Thursday.
fn pulls_per_hour(hours: f64) -> f64 {
    let is_weekend = matches!((hours / 24.0) as u64 % 7, 2 | 3);
    let peak = |at: f64| (-((hours % 24.0 - at) / 2.4).powi(2)).exp();
    PULLS_PER_HOUR_AT_NIGHT
        + PULLS_PER_HOUR_AT_PEAK * (peak(10.0) + 0.9 * peak(15.0)) * if is_weekend { 0.1 } else { 1.0 }
}

fn week(now: Timestamp, hours_ahead: i64) -> Vec<StatisticsRow> {
    let mut random = StdRng::seed_from_u64(1);
    let mut rows = Vec::new();
    for half_hour in (HalfHour::of(now.before(Duration::from_hours(7 * 24))).0..=HalfHour::of(now).0).map(HalfHour) {
        let start = half_hour.start().0;
        let all = pulls_per_hour(start as f64 / 3.6e6 + hours_ahead as f64) / 2.0 * random.random_range(0.8..1.2);
        for (host, repository, tag, megabytes, percent) in IMAGES {
            let pulls = (all * percent / 100.0).round() as u64;
            let misses = (0..pulls).filter(|_| random.random_bool(MISS_RATE)).count() as u64;
            let bytes = megabytes * 1_000_000;
            let served = Counts { pulls, hits: pulls - misses, served_bytes: pulls * bytes, ..Counts::default() };
            let upstream_requests = 1 + 4 * misses;
            let totals = Counts {
                downloaded_bytes: misses * bytes,
                download_micros: misses * bytes / UPSTREAM_MEGABYTES_PER_SECOND,
                manifest_downloads: misses,
                upstream_requests,
                response_micros: upstream_requests * random.random_range(40_000..140_000),
                ..served
            };
            let row = StatisticsRow { registry: Some(1), upstream: Some(host as u64 + 1), ..StatisticsRow::default() };
            rows.push(StatisticsRow { start, series: Series::Totals.into(), counts: Some(totals), ..row.clone() });
            rows.push(StatisticsRow {
                start: half_hour.day().start().0,
                series: Series::Images.into(),
                repository: repository.to_owned(),
                tag: tag.to_owned(),
                account: "job:shop/web".to_owned(),
                counts: Some(Counts { tag_lookups: pulls, last_pulled_at: start, ..served }),
                ..row
            });
        }
    }
    rows
}

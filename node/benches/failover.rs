//! Measures a group of three in one process with mutual TLS: the time without writes after the loss of its leader, and
//! the write rate.
//!
//! `cargo bench -p roadstead-node --bench failover [-- KILLS]`

#[path = "../tests/it/certificates.rs"]
mod certificates;
#[expect(dead_code, reason = "only the tests use all of it")]
#[path = "../tests/it/grpc_cluster.rs"]
mod grpc_cluster;

use std::sync::Arc;
use std::time::{Duration, Instant};

use grpc_cluster::{GrpcCluster, others};
use roadstead_node::{LocalMeta, Timing};
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::fleet::Registration;
use roadstead_proto::metadata::{Leases, MetaError};

/// The documented time without writes when a leader is killed or stopped.
const DOCUMENTED_OUTAGE: Duration = Duration::from_secs(2);

fn quantiles(name: &str, mut samples: Vec<Duration>) {
    samples.sort();
    let at = |q: f64| samples[((samples.len() - 1) as f64 * q) as usize];
    println!(
        "{name:<40} min {:>9.1?}  p50 {:>9.1?}  p90 {:>9.1?}  p99 {:>9.1?}  max {:>9.1?}",
        at(0.0),
        at(0.5),
        at(0.9),
        at(0.99),
        at(1.0)
    );
}

async fn write(meta: &LocalMeta, number: usize) -> Result<(), MetaError> {
    let gateway = GatewayId(format!("gateway-{}", number % 16));
    meta.open_session(&Registration::alone(gateway, RegionId::default_region())).await.map(drop)
}

async fn writes(cluster: &GrpcCluster, writers: usize, writes_each: usize) {
    let meta = cluster.meta(cluster.leader(&[1, 2, 3]).await);
    let sync_counts = || (1..=3).map(|id| cluster.syncs(id)).collect::<Vec<_>>();
    let before = sync_counts();
    let began = Instant::now();
    let mut tasks = tokio::task::JoinSet::new();
    for number in 0..writers {
        let meta = Arc::clone(&meta);
        tasks.spawn(async move {
            let mut samples = Vec::new();
            for _ in 0..writes_each {
                let began = Instant::now();
                write(&meta, number).await.expect("a write");
                samples.push(began.elapsed());
            }
            samples
        });
    }
    let samples: Vec<_> = tasks.join_all().await.into_iter().flatten().collect();
    let elapsed = began.elapsed();
    let syncs: Vec<_> = before.iter().zip(sync_counts()).map(|(before, after)| after - before).collect();
    println!(
        "{} writes by {writers} writers: {elapsed:?}, {:.0} writes/s, fsyncs by member {syncs:?}",
        samples.len(),
        samples.len() as f64 / elapsed.as_secs_f64()
    );
    quantiles("  one write", samples);
}

/// Most outages must be within the documented time. Split votes take longer.
fn assert_most_are_short(outages: &[Duration]) {
    let short = outages.iter().filter(|outage| **outage < DOCUMENTED_OUTAGE).count();
    assert!(short > outages.len() / 2, "most outages are longer than {DOCUMENTED_OUTAGE:?}: {outages:?}");
}

#[tokio::main]
async fn main() {
    // `cargo test --all-targets` runs benchmarks too.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let kills = std::env::args().nth(1).and_then(|kills| kills.parse().ok()).unwrap_or(20);
    let mut cluster = GrpcCluster::new();
    // The tests use longer raft timeouts.
    cluster.timing = Timing { session_check: Duration::from_secs(3600), ..Timing::default() };
    cluster.form(3).await;
    writes(&cluster, 1, 200).await;
    writes(&cluster, 2000, 1).await;
    writes(&cluster, 2000, 5).await;
    let mut outages = Vec::new();
    for kill in 0..kills {
        let leader = cluster.leader(&[1, 2, 3]).await;
        write(&cluster.meta(leader), kill).await.expect("a write");
        // The kills happen at different times between two heartbeats.
        tokio::time::sleep(Duration::from_millis(300 + (kill as u64 * 37) % 150)).await;
        let began = Instant::now();
        cluster.crash(leader).await;
        let rest: Vec<_> = others(leader).into_iter().map(|id| cluster.meta(id)).collect();
        'accepted: loop {
            for meta in &rest {
                if write(meta, kill).await.is_ok() {
                    break 'accepted;
                }
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        outages.push(began.elapsed());
        cluster.start(leader).await;
    }
    println!("{outages:?}");
    quantiles(&format!("from a kill to the next write, {kills} kills"), outages.clone());
    assert_most_are_short(&outages);
    let mut stop_outages = Vec::new();
    for kill in 0..kills {
        let leader = cluster.leader(&[1, 2, 3]).await;
        let meta = cluster.meta(others(leader)[0]);
        let other = cluster.meta(others(leader)[1]);
        let writer = tokio::spawn(async move {
            let mut longest = Duration::ZERO;
            let end = Instant::now() + Duration::from_millis(500);
            while Instant::now() < end {
                let began = Instant::now();
                while write(&meta, kill).await.is_err() && write(&other, kill).await.is_err() {
                    if Instant::now() > end + Duration::from_secs(5) {
                        return longest;
                    }
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                longest = longest.max(began.elapsed());
            }
            longest
        });
        cluster.stop(leader).await;
        stop_outages.push(writer.await.expect("the writer"));
        cluster.start(leader).await;
    }
    quantiles(&format!("no write during an orderly stop, {kills} stops"), stop_outages.clone());
    assert_most_are_short(&stop_outages);
}

//! The raft leader is killed.

use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Bootstrap, Command};

use super::{in_short_and_long, measured};
use crate::cluster::cluster_fixture::{ClusterFixture, THREE, TIMEOUT, Topology};
use crate::cluster::history::check;
use crate::cluster::writers::{PROBE, Writers, put};
use roadstead_testkit::wait_until;

/// Returns how long it takes until a write is accepted again.
pub(super) async fn until_accepted(cluster: &ClusterFixture) -> Duration {
    let meta = cluster.meta();
    let began = Instant::now();
    while meta.propose(put(PROBE, 0)).await.is_err() {
        assert!(began.elapsed() < TIMEOUT, "timeout: no write was accepted");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    began.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
async fn pulls_and_writes_continue_when_the_leader_is_killed() {
    let mut cluster = ClusterFixture::start(THREE).await;
    let mut images = Vec::new();
    for number in 0..60 {
        images.push(
            cluster
                .upstream
                .create_image(&format!("library/image{number}:1"), 100 + number, &[200_000, 50_000], false)
                .await,
        );
    }

    let names: Vec<String> = images.iter().map(|image| image.at(cluster.balancer)).collect();
    let mut args = vec!["--runners", "8", "--time", "1h"];
    args.extend(names.iter().map(String::as_str));
    let load = cluster.load(&args);
    for _ in 0..3 {
        // Pulls of cached and uncached images run for a while.
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        let leader = cluster.until_leader_elected().await;
        cluster.nodes[leader].kill();
        let elapsed = until_accepted(&cluster).await;
        measured!("the leader {} was killed; a write was accepted after {elapsed:.2?}", cluster.nodes[leader].name);
        let ClusterFixture { nodes, network, sandbox, .. } = &mut cluster;
        nodes[leader].start(sandbox, network);
    }

    load.interrupt();
    let report = load.report(TIMEOUT).await;
    report.assert_no_failure("pulls while leaders were killed");
    measured!("{} pulls in {:.0} s, the slowest {:.2?}, none failed", report.pulls, report.seconds, report.slowest);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_write_is_lost_under_random_kills() {
    let seed = std::env::var("ROADSTEAD_TEST_SEED").map_or(5, |seed| seed.parse().expect("a number"));
    let kills = in_short_and_long(10, 200);
    let writes = in_short_and_long(3_000, 100_000);
    let mut cluster = ClusterFixture::start(Topology { gateways: 0, ..THREE }).await;
    let bootstrap = Bootstrap {
        group_path: "trials".into(),
        registry_name: "trials".into(),
        upstreams: Vec::new(),
        auto_upstreams: false,
    };
    cluster.meta().propose(Command::Bootstrap(bootstrap)).await.unwrap();

    let writers = Writers::start(16, seed, || cluster.meta());
    let mut draw = StdRng::seed_from_u64(seed);
    let mut leaders = 0;
    let mut succeeded = 0;
    let began = Instant::now();

    for kill in 1..=kills {
        // Some writes succeed between any two kills, so that each kill could lose some.
        let goal = writers.acknowledged() + writes / (2 * kills);
        wait_until("writes are acknowledged", TIMEOUT, async || writers.acknowledged() >= goal).await;

        let leader = cluster.until_leader_elected().await;
        let victim = if draw.random_bool(0.6) { leader } else { draw.random_range(0..3) };
        leaders += u64::from(victim == leader);
        cluster.nodes[victim].kill();
        // Every fifth time two nodes are down.
        let second = (kill % 5 == 0).then(|| (victim + 1) % 3);
        if let Some(second) = second {
            cluster.nodes[second].kill();
        }
        // Some nodes restart at once, some after another node has become the leader.
        if second.is_none() && draw.random_bool(0.5) {
            cluster.until_leader_elected().await;
            succeeded += u64::from(victim == leader);
        } else {
            tokio::time::sleep(Duration::from_millis(draw.random_range(0..1_200))).await;
        }

        let ClusterFixture { nodes, network, sandbox, .. } = &mut cluster;
        nodes[victim].start(sandbox, network);
        if let Some(second) = second {
            nodes[second].start(sandbox, network);
        }
    }

    while writers.acknowledged() < writes {
        let goal = writes.min(writers.acknowledged() + 500);
        wait_until("writes are acknowledged", TIMEOUT, async || writers.acknowledged() >= goal).await;
    }
    until_accepted(&cluster).await;
    let elapsed = began.elapsed();

    let meta = cluster.meta();
    let history = writers.history(&meta).await;
    let acknowledged = history.acknowledged();
    let unknown = history.unknown();
    let began = Instant::now();
    let checked = check(&history).unwrap_or_else(|verdict| panic!("seed {seed}: {verdict}"));
    measured!(
        "seed {seed}: {acknowledged} writes acknowledged and {unknown} of unknown outcome on {} keys in {elapsed:.0?}, under \
         {kills} kills ({leaders} of leaders, {succeeded} of which restarted after an election); {} operations checked in {:.1?}: none lost",
        checked.keys,
        checked.operations,
        began.elapsed()
    );
    assert!(acknowledged as u64 >= writes && checked.keys > 200);
}

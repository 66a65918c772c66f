//! Plays random histories against two gateways, and checks every response against the guarantees of admission.
//!
//! [`episodes`] says what happens, [`cluster`] makes it happen, and [`ledger`] records what was observed. The
//! [`invariants`] judge responses by the ledger alone, so they do not repeat the decision that they test.
//!
//! Every run has each episode once. The seed determines their order and who takes part, but not the timing of
//! background work. The test therefore waits until the gateways have recorded their downloads before it moves the
//! clock, evicts images or asks for an explanation, and until they have noticed an eviction before it pulls again.
//!
//! In the output, `#7` is the seventh image that was pushed, and `#7/1` its first platform. Other tests cover pins,
//! releases, replacements and takeovers by another upstream.

mod cluster;
mod episodes;
mod invariants;
mod ledger;

use self::cluster::Cluster;
use self::episodes::Episode;
use crate::support::random::Random;

async fn play(seed: u64) {
    let mut random = Random::new(seed);
    let mut episodes = Episode::ALL;
    random.shuffle(&mut episodes);

    let mut cluster = Box::pin(Cluster::start(seed, random)).await;
    for episode in [Episode::FirstImages].into_iter().chain(episodes).chain([Episode::LongSilence]) {
        episode.play(&mut cluster).await;
    }

    invariants::all_were_exercised(&cluster.ledger);
}

#[tokio::test]
async fn the_guarantees_hold_with_seed_1() {
    play(1).await;
}

/// Does nothing unless `ROADSTEAD_TEST_SEED` has a comma-separated list of seeds, as in `cargo xtask model`.
#[tokio::test]
async fn the_guarantees_hold_with_the_requested_seeds() {
    let Ok(seeds) = std::env::var("ROADSTEAD_TEST_SEED") else { return };
    for seed in seeds.split(',') {
        play(seed.trim().parse().expect("ROADSTEAD_TEST_SEED is a list of numbers")).await;
    }
}

//! Plays random histories against two gateways, and checks that every repository stays with its source.
//!
//! [`episodes`] says what happens, and [`cluster`] makes it happen at the gateways and the [`origins`]. The [`ledger`]
//! records what the origins have and what clients have got. The [`oracle`] judges each response by the ledger and the
//! table in `docs/reference/cache.md`, without the gateway's code or its stored sources.
//!
//! No public host may learn of a name, or serve it, unless the table gives that host a turn. The first upstream in turn
//! that has the content must serve it, whatever was purged, deleted or restarted. A fresh tag must cause no request.
//!
//! Even seeds have the default settings, and odd ones those of the GitLab-compatible API. Where the documentation
//! leaves a repository's source open, the episode stops requesting it. Other tests cover pins, replacements, `owns`,
//! one-word names and upstreams that hang.

mod cluster;
mod episodes;
mod ledger;
mod oracle;
mod origins;

use self::cluster::Cluster;
use self::episodes::Episode;
use crate::support::random::Random;

async fn play(seed: u64) {
    let mut random = Random::new(seed);
    let mut episodes = Episode::ALL;
    random.shuffle(&mut episodes);

    let mut cluster = Box::pin(Cluster::start(seed, random)).await;
    for episode in episodes {
        Box::pin(episode.play(&mut cluster)).await;
    }

    oracle::all_rows_were_exercised(&cluster.ledger);
}

#[tokio::test]
async fn repositories_stay_with_their_sources_with_seed_1() {
    play(1).await;
}

#[tokio::test]
async fn repositories_stay_with_their_sources_with_seed_2() {
    play(2).await;
}

/// Does nothing unless `ROADSTEAD_TEST_SEED` has a comma-separated list of seeds, as in `cargo xtask model`.
#[tokio::test]
async fn repositories_stay_with_their_sources_with_the_requested_seeds() {
    let Ok(seeds) = std::env::var("ROADSTEAD_TEST_SEED") else { return };
    for seed in seeds.split(',') {
        play(seed.trim().parse().expect("ROADSTEAD_TEST_SEED is a list of numbers")).await;
    }
}

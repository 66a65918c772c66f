//! Two groups share an upstream. Neither takes the other's images, or its quota of cache entries.

use std::time::Duration;

use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Command, CreateRegistry};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Effect, Fault, Kind};

use crate::prefetch::pushed;
use crate::store::full_store::until_evicted;
use crate::support::gateway::{GatewayFixture, blob, eventually, manifest, pause_time};

/// The registries of the group that owns the upstream, and of the one that it is shared with.
const OWNER: RegistryId = RegistryId(1);
const OTHER_GROUP: RegistryId = RegistryId(2);
const DAY: Duration = Duration::from_secs(24 * 3600);

async fn with_other(mut world: GatewayFixture) -> GatewayFixture {
    let group = "other".parse().unwrap();
    let name = "other".parse().unwrap();
    let create = CreateRegistry { group, create_group: true, name, description: None, at_most: 10 };
    world.meta.propose(Command::CreateRegistry(create)).await.unwrap();
    let link = Command::Link { registry: OTHER_GROUP, upstream: UpstreamId(1), at_most: 10, across_groups: true };
    world.meta.propose(link).await.unwrap();
    world.restart().await;
    world
}

async fn get(world: &GatewayFixture, registry: RegistryId, path: &str) {
    let answer = world.get_url(&format!("{}/v2/virtual_registries/container/{registry}/{path}", world.base())).await;
    assert_eq!(answer.status.as_u16(), 200, "{path}");
}

/// Pulls an image of four entries: a tag, a manifest, a configuration and a layer.
async fn pull(world: &GatewayFixture, registry: RegistryId, repository: &str, image: &Image) {
    get(world, registry, &manifest(repository, "x")).await;
    for part in image.blobs() {
        get(world, registry, &blob(repository, part.digest())).await;
    }
}

async fn pull_new(world: &GatewayFixture, registry: RegistryId, repository: &str, seed: u64) -> Image {
    let image = pushed(world, repository, seed, &[300_000]);
    pull(world, registry, repository, &image).await;
    image
}

/// Pulls an image from a gateway that has nothing in memory, while the upstream is down.
async fn assert_cached(world: &mut GatewayFixture, registry: RegistryId, repository: &str, image: &Image) {
    world.restart().await;
    world.upstream().stop().await;
    pull(world, registry, repository, image).await;
}

#[tokio::test]
async fn an_image_stays_for_the_other_group_when_the_first_has_to_make_room() {
    const BUDGET: u64 = 4_000_000;
    pause_time();
    for (busy, quiet) in [(OTHER_GROUP, OWNER), (OWNER, OTHER_GROUP)] {
        let mut world = with_other(GatewayFixture::with_budget(BUDGET).await).await;
        let common = pull_new(&world, busy, "common", 1).await;
        // This client has the layers already.
        get(&world, quiet, &manifest("common", "x")).await;
        // A gateway reports all uses before it stops.
        world.restart().await;
        for seed in 2..20 {
            world.clock.advance(Duration::from_secs(60));
            pull_new(&world, busy, &format!("busy{seed}"), seed).await;
            until_evicted(&world, BUDGET).await;
        }
        assert_cached(&mut world, quiet, "common", &common).await;
    }
}

#[tokio::test]
async fn a_group_over_its_quota_loses_only_entries_that_the_other_has_not_used() {
    for (busy, quiet) in [(OTHER_GROUP, OWNER), (OWNER, OTHER_GROUP)] {
        let mut world = with_other(GatewayFixture::start().await).await;
        let own = pull_new(&world, quiet, "own", 1).await;
        let common = pull_new(&world, busy, "common", 2).await;
        pull(&world, quiet, "common", &common).await;
        let unused = pull_new(&world, busy, "unused", 3).await;
        world.restart().await;
        world.clock.advance(DAY / 2);
        pull_new(&world, busy, "new", 4).await;
        world.limits.entries_per_group = 10;
        world.restart().await;
        eventually("the unused image is removed", async || !world.is_recorded(unused.digest()).await).await;
        assert_cached(&mut world, quiet, "own", &own).await;
        pull(&world, quiet, "common", &common).await;
    }
}

#[tokio::test]
async fn a_other_far_over_its_quota_does_not_keep_the_owner_from_storing() {
    let mut world = with_other(GatewayFixture::start().await).await;
    pull_new(&world, OTHER_GROUP, "first", 1).await;
    world.limits.entries_per_group = 2;
    world.restart().await;
    eventually("the quota was checked", async || world.counted("roadstead_groups_over_quota", " 1").await).await;
    let others = pull_new(&world, OTHER_GROUP, "others", 2).await;
    let owners = pull_new(&world, OWNER, "owners", 3).await;
    world.stop().await;
    assert!(world.is_recorded(owners.digest()).await && !world.is_recorded(others.digest()).await);
}

#[tokio::test]
async fn a_limit_that_a_other_reaches_does_not_stop_the_owner() {
    let world = with_other(GatewayFixture::start().await).await;
    world.upstream().set_faults([Fault::status(429, "TOOMANYREQUESTS").in_repository("limited")]);
    let limited =
        format!("{}/v2/virtual_registries/container/{OTHER_GROUP}/{}", world.base(), manifest("limited", "x"));
    assert_eq!(world.get_url(&limited).await.status, 429);
    pull_new(&world, OWNER, "a", 1).await;
}

#[tokio::test]
async fn a_other_does_not_learn_when_the_owner_pulled_a_tag() {
    let world = with_other(GatewayFixture::start().await).await;
    pull_new(&world, OWNER, "a", 1).await;
    world.clock.advance(Duration::from_secs(100));
    for (registry, age) in [(OWNER, "100"), (OTHER_GROUP, "")] {
        let url = format!("{}/v2/virtual_registries/container/{registry}/{}", world.base(), manifest("a", "x"));
        assert_eq!(world.get_url(&url).await.header("age"), age);
    }
}

#[tokio::test]
async fn a_change_of_another_group_does_not_repeat_a_request() {
    let world = GatewayFixture::start().await;
    let image = pushed(&world, "a", 1, &[1000]);
    world.upstream().set_faults([Fault::new(Effect::Hold).times(1)]);

    let change = async {
        world.upstream().wait_for(|counters| counters.total() > 0).await;
        let group = "other".parse().unwrap();
        let name = "other".parse().unwrap();
        let create = CreateRegistry { group, create_group: true, name, description: None, at_most: 10 };
        world.meta.propose(Command::CreateRegistry(create)).await.unwrap();
        let url = format!("{}/v2/virtual_registries/container/2/{}", world.base(), manifest("a", "x"));
        let before = format!("{}/v2/virtual_registries/container/3/{}", world.base(), manifest("a", "x"));
        let unknown = world.get_url(&before).await.message().replace('3', "2");
        eventually("the gateway knows the registry", async || world.get_url(&url).await.message() != unknown).await;
        world.upstream().release();
    };

    let layer = blob("a", image.layers()[0].digest());
    assert_eq!(tokio::join!(world.head(&layer), change).0.status, 200);
    assert_eq!(world.upstream().counters().of(Kind::BlobHead), 1);
}

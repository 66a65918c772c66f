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

async fn with_other(mut gateway: GatewayFixture) -> GatewayFixture {
    let group = "other".parse().unwrap();
    let name = "other".parse().unwrap();
    let create =
        CreateRegistry { group, create_group: true, name, description: None, at_most: 10, auto_upstreams: false };
    gateway.meta.propose(Command::CreateRegistry(create)).await.unwrap();
    let link = Command::Link { registry: OTHER_GROUP, upstream: UpstreamId(1), at_most: 10, across_groups: true };
    gateway.meta.propose(link).await.unwrap();
    gateway.restart().await;
    gateway
}

async fn get(gateway: &GatewayFixture, registry: RegistryId, path: &str) {
    let answer =
        gateway.get_url(&format!("{}/v2/virtual_registries/container/{registry}/{path}", gateway.base())).await;
    assert_eq!(answer.status.as_u16(), 200, "{path}");
}

/// Pulls an image of four entries: a tag, a manifest, a configuration and a layer.
async fn pull(gateway: &GatewayFixture, registry: RegistryId, repository: &str, image: &Image) {
    get(gateway, registry, &manifest(repository, "x")).await;
    for part in image.blobs() {
        get(gateway, registry, &blob(repository, part.digest())).await;
    }
}

async fn pull_new(gateway: &GatewayFixture, registry: RegistryId, repository: &str, seed: u64) -> Image {
    let image = pushed(gateway, repository, seed, &[300_000]);
    pull(gateway, registry, repository, &image).await;
    image
}

/// Pulls an image from a gateway that has nothing in memory, while the upstream is down.
async fn assert_cached(gateway: &mut GatewayFixture, registry: RegistryId, repository: &str, image: &Image) {
    gateway.restart().await;
    gateway.upstream().stop().await;
    pull(gateway, registry, repository, image).await;
}

#[tokio::test]
async fn an_image_stays_for_the_other_group_when_the_first_has_to_make_room() {
    const BUDGET: u64 = 4_000_000;
    pause_time();
    for (busy, quiet) in [(OTHER_GROUP, OWNER), (OWNER, OTHER_GROUP)] {
        let mut gateway = with_other(GatewayFixture::with_budget(BUDGET).await).await;
        let common = pull_new(&gateway, busy, "common", 1).await;
        // This client has the layers already.
        get(&gateway, quiet, &manifest("common", "x")).await;
        // A gateway reports all uses before it stops.
        gateway.restart().await;
        for seed in 2..20 {
            gateway.clock.advance(Duration::from_secs(60));
            pull_new(&gateway, busy, &format!("busy{seed}"), seed).await;
            until_evicted(&gateway, BUDGET).await;
        }
        assert_cached(&mut gateway, quiet, "common", &common).await;
    }
}

#[tokio::test]
async fn a_group_over_its_quota_loses_only_entries_that_the_other_has_not_used() {
    for (busy, quiet) in [(OTHER_GROUP, OWNER), (OWNER, OTHER_GROUP)] {
        let mut gateway = with_other(GatewayFixture::start().await).await;
        let own = pull_new(&gateway, quiet, "own", 1).await;
        let common = pull_new(&gateway, busy, "common", 2).await;
        pull(&gateway, quiet, "common", &common).await;
        let unused = pull_new(&gateway, busy, "unused", 3).await;
        gateway.restart().await;
        gateway.clock.advance(DAY / 2);
        pull_new(&gateway, busy, "new", 4).await;
        gateway.limits.entries_per_group = 8;
        gateway.restart().await;
        eventually("the unused image is removed", async || !gateway.is_recorded(unused.digest()).await).await;
        assert_cached(&mut gateway, quiet, "own", &own).await;
        pull(&gateway, quiet, "common", &common).await;
    }
}

#[tokio::test]
async fn a_other_far_over_its_quota_does_not_keep_the_owner_from_storing() {
    let mut gateway = with_other(GatewayFixture::start().await).await;
    pull_new(&gateway, OTHER_GROUP, "first", 1).await;
    gateway.limits.entries_per_group = 1;
    gateway.restart().await;
    eventually("the quota was checked", async || gateway.counted("roadstead_groups_over_quota", " 1").await).await;
    let others = pull_new(&gateway, OTHER_GROUP, "others", 2).await;
    let owners = pull_new(&gateway, OWNER, "owners", 3).await;
    gateway.stop().await;
    assert!(gateway.is_recorded(owners.digest()).await && !gateway.is_recorded(others.digest()).await);
}

#[tokio::test]
async fn a_limit_that_a_other_reaches_does_not_stop_the_owner() {
    let gateway = with_other(GatewayFixture::start().await).await;
    gateway.upstream().set_faults([Fault::status(429, "TOOMANYREQUESTS").in_repository("limited")]);
    let limited =
        format!("{}/v2/virtual_registries/container/{OTHER_GROUP}/{}", gateway.base(), manifest("limited", "x"));
    assert_eq!(gateway.get_url(&limited).await.status, 429);
    pull_new(&gateway, OWNER, "a", 1).await;
}

#[tokio::test]
async fn a_other_does_not_learn_when_the_owner_pulled_a_tag() {
    let gateway = with_other(GatewayFixture::start().await).await;
    pull_new(&gateway, OWNER, "a", 1).await;
    gateway.clock.advance(Duration::from_secs(100));
    for (registry, age) in [(OWNER, "100"), (OTHER_GROUP, "")] {
        let url = format!("{}/v2/virtual_registries/container/{registry}/{}", gateway.base(), manifest("a", "x"));
        assert_eq!(gateway.get_url(&url).await.header("age"), age);
    }
}

#[tokio::test]
async fn a_change_of_another_group_does_not_repeat_a_request() {
    let gateway = GatewayFixture::start().await;
    let image = pushed(&gateway, "a", 1, &[1000]);
    gateway.upstream().set_faults([Fault::new(Effect::Hold).times(1)]);

    let change = async {
        gateway.upstream().wait_for(|counters| counters.total() > 0).await;
        let group = "other".parse().unwrap();
        let name = "other".parse().unwrap();
        let create =
            CreateRegistry { group, create_group: true, name, description: None, at_most: 10, auto_upstreams: false };
        gateway.meta.propose(Command::CreateRegistry(create)).await.unwrap();
        let url = format!("{}/v2/virtual_registries/container/2/{}", gateway.base(), manifest("a", "x"));
        let before = format!("{}/v2/virtual_registries/container/3/{}", gateway.base(), manifest("a", "x"));
        let unknown = gateway.get_url(&before).await.message().replace('3', "2");
        eventually("the gateway knows the registry", async || gateway.get_url(&url).await.message() != unknown).await;
        gateway.upstream().release();
    };

    let layer = blob("a", image.layers()[0].digest());
    assert_eq!(tokio::join!(gateway.head(&layer), change).0.status, 200);
    assert_eq!(gateway.upstream().counters().of(Kind::BlobHead), 1);
}

//! What a full store keeps: images in use, of every group, and layers that a client is about to request.

use std::time::Duration;

use roadstead_proto::cache::object::StorageQuery;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::command::{Command, CreateRegistry};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Effect, Fault, Kind};

use crate::prefetch::{pull_manifest, pushed, settle_all};
use crate::support::gateway::{GatewayFixture, blob, client, eventually, manifest, pause_time};

/// Waits until the store takes less than 92 % of its budget.
pub(crate) async fn until_evicted(gateway: &GatewayFixture, budget: u64) {
    let query = StorageQuery { region: RegionId::default_region(), after: Revision(0) };
    let used = async || gateway.meta.query(&query, Consistency::Local).await.unwrap().usage.bytes();
    eventually("there is room in the store", async || used().await < budget / 100 * 92).await;
}

/// A client pulls a new manifest and not its layers, which are prefetched. Returns when the store has room again.
async fn pull_new_manifest(gateway: &GatewayFixture, repository: &str, seed: u64, budget: u64) -> Image {
    gateway.clock.advance(Duration::from_secs(1));
    let image = pushed(gateway, repository, seed, &[150_000, 150_001]);
    pull_manifest(gateway, repository, "x").await;
    settle_all(gateway, &image).await;
    until_evicted(gateway, budget).await;
    image
}

#[tokio::test]
async fn layers_that_no_client_has_read_make_room_for_others() {
    const BUDGET: u64 = 8_000_000;
    pause_time();
    let gateway = GatewayFixture::with_budget(BUDGET).await.prefetching(4).await;
    let used = pushed(&gateway, "used", 300, &[1_000_000, 1_100_000, 1_200_000]);
    pull_manifest(&gateway, "used", "x").await;
    settle_all(&gateway, &used).await;
    for part in used.blobs() {
        gateway.get(&blob("used", part.digest())).await;
    }

    // A client requests nothing but manifests, for more bytes than the store takes.
    for seed in 301..333 {
        let unread = pull_new_manifest(&gateway, &format!("unread{seed}"), seed, BUDGET).await;
        assert_eq!(gateway.upstream().counters().blob_gets(unread.layers()[1].digest()), 1, "it was prefetched");
    }

    for part in used.blobs() {
        gateway.get(&blob("used", part.digest())).await;
        assert_eq!(gateway.upstream().counters().blob_gets(part.digest()), 1, "it is still stored");
    }
}

#[tokio::test]
async fn a_client_finds_its_prefetched_layers_although_the_store_is_full() {
    const BUDGET: u64 = 8_000_000;
    pause_time();
    let gateway = GatewayFixture::with_budget(BUDGET).await.prefetching(4).await;
    for seed in 400..440 {
        let repository = format!("image{seed}");
        // The client requests the layers only after all were stored, and others were evicted for them.
        let image = pull_new_manifest(&gateway, &repository, seed, BUDGET).await;
        for part in image.blobs() {
            gateway.get(&blob(&repository, part.digest())).await;
            assert_eq!(gateway.upstream().counters().blob_gets(part.digest()), 1, "it is downloaded once");
        }
    }
}

#[tokio::test]
async fn a_group_takes_no_images_in_use_from_another() {
    const BUDGET: u64 = 4_000_000;
    pause_time();
    let mut gateway = GatewayFixture::with_budget(BUDGET).await;
    // The operator means images of the group `default`.
    gateway.storage.protected_images = vec!["group default base/**".parse().unwrap()];
    gateway.restart().await;

    let other = CreateRegistry {
        group: "other".parse().unwrap(),
        create_group: true,
        name: "other".parse().unwrap(),
        description: None,
        at_most: 10,
        auto_upstreams: false,
    };
    let Ok(Outcome::RegistryCreated { registry, .. }) = gateway.meta.propose(Command::CreateRegistry(other)).await
    else {
        panic!("the registry is created");
    };
    // An upstream of their own, which serves the same names.
    let url = gateway.configuration().await.upstreams[0].settings.url.clone();
    let settings = UpstreamSettings::new("other", url);
    gateway.meta.propose(Command::CreateUpstream { registry, settings, at_most: 10 }).await.unwrap();

    let quiet = pushed(&gateway, "quiet", 500, &[300_000]);
    pull_manifest(&gateway, "quiet", "x").await;
    let layer = |image: &Image| image.layers()[0].digest().to_owned();
    gateway.get(&blob("quiet", &layer(&quiet))).await;
    gateway.settle(&layer(&quiet)).await;

    for seed in 501..530 {
        gateway.clock.advance(Duration::from_secs(60));
        let repository = format!("base/busy{seed}");
        let busy = pushed(&gateway, &repository, seed, &[300_000]);
        let get = async |path: &str| {
            let url = gateway.url(path).replace("container/1/", &format!("container/{registry}/"));
            let answer = client().get(url).send().await.unwrap();
            (answer.status().as_u16(), answer.bytes().await.unwrap().len())
        };
        eventually("the registry serves", async || get(&manifest(&repository, "x")).await.0 == 200).await;
        assert_eq!(get(&blob(&repository, &layer(&busy))).await, (200, 300_000));
        until_evicted(&gateway, BUDGET).await;
    }

    gateway.get(&blob("quiet", &layer(&quiet))).await;
    assert_eq!(gateway.upstream().counters().blob_gets(&layer(&quiet)), 1, "it is still stored");
}

#[tokio::test]
async fn a_layer_that_no_manifest_announces_takes_at_most_half_of_the_store() {
    const BUDGET: u64 = 20_000_000;
    // The upstream states the size, or not even that.
    for faults in [vec![], vec![Fault::new(Effect::Chunked).on(Kind::BlobGet)]] {
        let mut gateway = GatewayFixture::with_budget(BUDGET).await;
        gateway.upstream().set_faults(faults);
        let image = pushed(&gateway, "a", 600, &[BUDGET / 10, BUDGET / 4 * 3]);
        for layer in image.layers() {
            assert_eq!(gateway.get(&blob("a", layer.digest())).await.digest(), layer.digest());
        }
        gateway.stop().await;
        assert!(gateway.is_recorded(image.layers()[0].digest()).await);
        assert!(!gateway.is_recorded(image.layers()[1].digest()).await);
    }
}

//! Results that a purge or a change of the upstream invalidated in the meantime are dropped.

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{Consistency, ContentQuery, TagEntryQuery};
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{self, Effect, Fault, Kind};

use crate::support::gateway::{Answer, GatewayFixture, blob, eventually, manifest};

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[300_000]).build()
}

fn purge(reference: &str) -> Command {
    let reference: Reference = reference.parse().unwrap();
    Command::PurgeEntry(EntryRef { upstream: UpstreamId(1), repository: "a".parse().unwrap(), reference })
}

/// Whether the metadata has a location of this digest, or content access to it.
async fn is_recorded(gateway: &GatewayFixture, digest: &str) -> bool {
    let query = ContentQuery {
        upstreams: vec![UpstreamId(1)],
        repository: "a".parse().unwrap(),
        digest: digest.parse().unwrap(),
        region: RegionId::default_region(),
    };
    let found = gateway.meta.query(&query, Consistency::Local).await.unwrap();
    found.location.is_some() || found.upstreams.iter().any(|at| at.access.is_some())
}

async fn is_tag_known(gateway: &GatewayFixture) -> bool {
    let repository = "a".parse().unwrap();
    let tag = "x".parse().unwrap();
    let query = TagEntryQuery::new(UpstreamId(1), &repository, &tag);
    gateway.meta.query(&query, Consistency::Local).await.unwrap().is_some()
}

/// Pulls while the upstream holds its answer, executes the commands, and releases the answer.
async fn pull_during(gateway: &GatewayFixture, path: &str, kind: Kind, commands: Vec<Command>) -> Answer {
    gateway.upstream().set_faults([Fault::new(Effect::Hold).on(kind)]);
    let change = async {
        gateway.upstream().wait_for(|counters| counters.of(kind) == 1).await;
        for command in commands {
            gateway.meta.propose(command).await.unwrap();
        }
        gateway.upstream().set_faults([]);
        gateway.upstream().release();
    };
    tokio::join!(gateway.get(path), change).0
}

#[tokio::test]
async fn a_manifest_that_is_purged_during_its_download_is_served_and_not_recorded() {
    let mut gateway = GatewayFixture::start().await;
    let image = image(1);
    gateway.upstream().push("a", "x", &image);
    let commands = vec![purge("x"), purge(image.digest())];
    let answer = pull_during(&gateway, &manifest("a", "x"), Kind::ManifestGet, commands).await;
    assert_eq!(answer.digest(), image.digest(), "the running request gets the image");
    // The drain waits for tasks that continue after the answer.
    gateway.restart().await;
    assert!(!is_tag_known(&gateway).await && !is_recorded(&gateway, image.digest()).await);
    let folder = gateway.folder.path().join("blobs/sha256");
    let is_empty = async || std::fs::read_dir(&folder).unwrap().count() == 0;
    eventually("the object that nothing refers to is deleted", is_empty).await;
    assert_eq!(
        gateway.get(&manifest("a", "x")).await.header("cache-status"),
        "roadstead; fwd=uri-miss; fwd-status=200"
    );
    assert_eq!(gateway.upstream().counters().of(Kind::ManifestGet), 2);
}

#[tokio::test]
async fn a_manifest_that_is_purged_during_its_download_is_not_cached_in_memory() {
    let gateway = GatewayFixture::start().await;
    let image = image(2);
    gateway.upstream().push("a", "x", &image);
    let commands = vec![purge("x"), purge(image.digest())];
    pull_during(&gateway, &manifest("a", "x"), Kind::ManifestGet, commands).await;
    // The gateway learns of the purge by its watch, or when the result cannot be recorded.
    let is_requested = async || {
        gateway.get(&manifest("a", "x")).await;
        gateway.upstream().counters().of(Kind::ManifestGet) == 2
    };
    crate::support::gateway::eventually("the next pull requests the manifest again", is_requested).await;
}

#[tokio::test]
async fn a_blob_that_is_purged_during_its_download_is_served_and_not_recorded() {
    let mut gateway = GatewayFixture::start().await;
    let image = image(3);
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let answer = pull_during(&gateway, &blob("a", layer), Kind::BlobGet, vec![purge(layer)]).await;
    assert_eq!(answer.digest(), layer, "the running request gets the whole layer, verified");
    gateway.restart().await;
    assert!(!is_recorded(&gateway, layer).await);
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
    assert_eq!(gateway.upstream().counters().blob_gets(layer), 2);
}

#[tokio::test]
async fn a_purge_of_the_upstream_invalidates_running_downloads() {
    let mut gateway = GatewayFixture::start().await;
    let image = image(4);
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let purge = || vec![Command::PurgeUpstream(UpstreamId(1))];
    let answer = pull_during(&gateway, &manifest("a", "x"), Kind::ManifestGet, purge()).await;
    assert_eq!(answer.digest(), image.digest());
    assert_eq!(pull_during(&gateway, &blob("a", layer), Kind::BlobGet, purge()).await.digest(), layer);
    gateway.restart().await;
    assert!(!is_tag_known(&gateway).await);
    assert!(!is_recorded(&gateway, image.digest()).await && !is_recorded(&gateway, layer).await);
}

#[tokio::test]
async fn a_changed_address_invalidates_running_downloads() {
    let mut gateway = GatewayFixture::start().await;
    let old = image(5);
    let new = image(6);
    gateway.upstream().push("a", "x", &old);
    let new_upstream = registry::Upstream::start(registry::Config::default()).await.unwrap();
    new_upstream.push("a", "x", &new);
    let settings = UpstreamSettings::new("first", new_upstream.url().parse().unwrap());
    let change = vec![Command::UpdateUpstream { id: UpstreamId(1), settings, if_updated_at: None }];
    let answer = pull_during(&gateway, &manifest("a", "x"), Kind::ManifestGet, change).await;
    assert_eq!(answer.digest(), old.digest(), "asked before the change");
    gateway.restart().await;
    assert!(!is_tag_known(&gateway).await && !is_recorded(&gateway, old.digest()).await);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), new.digest());
    assert_eq!(gateway.get(&manifest("a", old.digest())).await.status.as_u16(), 404);
}

#[tokio::test]
async fn a_pull_after_a_change_does_not_join_an_older_upstream_request() {
    let gateway = GatewayFixture::start().await;
    let old = image(7);
    let new = image(8);
    gateway.upstream().push("a", "x", &old);
    let new_upstream = registry::Upstream::start(registry::Config::default()).await.unwrap();
    new_upstream.push("a", "x", &new);
    gateway.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::ManifestGet)]);
    let settings = UpstreamSettings::new("first", new_upstream.url().parse().unwrap());

    let path = manifest("a", "x");
    let before = gateway.get(&path);
    let after = async {
        gateway.upstream().wait_for(|counters| counters.of(Kind::ManifestGet) == 1).await;
        gateway
            .meta
            .propose(Command::UpdateUpstream { id: UpstreamId(1), settings, if_updated_at: None })
            .await
            .unwrap();

        // Until the change arrives, pulls join the held request, so the test must not depend on a single pull.
        let url = gateway.url(&path);
        // The timeout doubles with each pull, because a busy machine may need seconds for an answer.
        let mut timeout = std::time::Duration::from_millis(100);
        let is_requested = async || {
            let result = tokio::time::timeout(timeout, gateway.get_url(&url)).await;
            timeout *= 2;
            result.is_ok_and(|answer| answer.digest() == new.digest())
        };
        crate::support::gateway::eventually(
            "the new address is used while the old upstream holds its answer",
            is_requested,
        )
        .await;
        gateway.upstream().release();
    };

    let (before, ()) = tokio::join!(before, after);
    assert_eq!(before.digest(), old.digest());
}

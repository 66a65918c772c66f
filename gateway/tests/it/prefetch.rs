//! Which blobs are prefetched, and which never are.

use reqwest::Method;
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::{Image, Manifest};
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Config, Effect, Fault, Kind, RateLimit, Redirect};
use serde_json::{Value, json};

use crate::support::gateway::{GatewayFixture, blob, eventually, manifest, read};

const FOREIGN: &str = "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip";

fn hang(after: u64) -> Fault {
    Fault::new(Effect::Hang { after }).on(Kind::BlobGet)
}

fn hold() -> Fault {
    Fault::new(Effect::Hold).on(Kind::BlobGet)
}

/// An image with layers of these sizes, under a tag of the first upstream.
pub(crate) fn pushed(gateway: &GatewayFixture, repository: &str, seed: u64, layers: &[u64]) -> Image {
    let image = Image::builder(seed).layers(layers).build();
    gateway.upstream().push(repository, "x", &image);
    image
}

/// A client pulls only the manifest.
pub(crate) async fn pull_manifest(gateway: &GatewayFixture, repository: &str, reference: &str) {
    assert_eq!(gateway.get(&manifest(repository, reference)).await.status, 200, "{repository}:{reference}");
}

/// The value of a metric; 0 if it does not exist.
async fn metric(gateway: &GatewayFixture, series: &str) -> u64 {
    let metrics = gateway.metrics().await;
    let value = metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.map_or(0, |value| value.parse().unwrap())
}

/// The number of prefetched blobs with this outcome.
async fn outcomes(gateway: &GatewayFixture, outcome: &str) -> u64 {
    metric(gateway, &format!("roadstead_prefetches_total{{outcome=\"{outcome}\"}}")).await
}

/// Waits until this many blobs have this outcome.
async fn wait_for_outcome(gateway: &GatewayFixture, outcome: &str, count: u64) {
    eventually(outcome, async || outcomes(gateway, outcome).await >= count).await;
    assert_eq!(outcomes(gateway, outcome).await, count, "{outcome}");
}

pub(crate) async fn settle_all(gateway: &GatewayFixture, image: &Image) {
    for blob in image.blobs() {
        gateway.settle(blob.digest()).await;
    }
}

/// Waits until all earlier prefetches are decided. The queue is processed in order, so this pulls another image and
/// waits for it.
async fn wait_for_earlier_prefetches(gateway: &GatewayFixture, seed: u64) {
    let image = pushed(gateway, &format!("marker-{seed}"), seed, &[1000]);
    pull_manifest(gateway, &format!("marker-{seed}"), "x").await;
    settle_all(gateway, &image).await;
}

#[tokio::test]
async fn configuration_and_layers_are_prefetched() {
    let gateway = GatewayFixture::start().await.prefetching(4).await;
    let by_tag = pushed(&gateway, "a", 1, &[3_000_000, 10, 20_000]);
    let by_digest = pushed(&gateway, "b", 2, &[700]);

    pull_manifest(&gateway, "a", "x").await;
    pull_manifest(&gateway, "b", by_digest.digest()).await;
    settle_all(&gateway, &by_tag).await;
    settle_all(&gateway, &by_digest).await;

    gateway.upstream().stop().await;
    for (repository, image) in [("a", &by_tag), ("b", &by_digest)] {
        for part in image.blobs() {
            let answer = gateway.get(&blob(repository, part.digest())).await;
            assert_eq!((answer.header("cache-status"), answer.digest().as_str()), ("roadstead; hit", part.digest()));
            assert_eq!(gateway.upstream().counters().blob_gets(part.digest()), 1);
            gateway.get(&blob(repository, part.digest())).await;
        }
    }

    wait_for_outcome(&gateway, "fetched", 6).await;
    assert_eq!(metric(&gateway, "roadstead_prefetches_used_total").await, 6, "each once");
    let bytes: u64 = by_tag.blobs().chain(by_digest.blobs()).map(|part| part.size()).sum();
    assert_eq!(metric(&gateway, "roadstead_prefetch_bytes_total").await, bytes);
    assert_eq!(metric(&gateway, "roadstead_prefetches_running").await, 0);
}

#[tokio::test]
async fn indexes_attestations_artifacts_and_foreign_layers_are_not_prefetched() {
    let gateway = GatewayFixture::start().await.prefetching(1).await;
    let index = Index::of_platforms(1, &[("linux", "amd64"), ("linux", "arm64")], &[1000]);
    gateway.upstream().push("index", "x", &index);
    let image = pushed(&gateway, "parts", 2, &[2000]);
    let artifact = Image::artifact(3, "application/spdx+json", image.manifest(), 500);
    gateway.upstream().push("artifact", "x", &artifact);
    let made_of = |layer: Value| {
        let config = image.config();
        let config = json!({ "mediaType": config.media_type(), "digest": config.digest(), "size": config.size() });
        let text = json!({ "schemaVersion": 2, "config": config, "layers": [layer] }).to_string();
        Manifest::raw(image.manifest().media_type(), text)
    };
    let layer = &image.layers()[0];
    let child = |media_type: &str| json!({ "mediaType": media_type, "digest": layer.digest(), "size": layer.size() });
    gateway.upstream().push("parts", "attestation", &made_of(child("application/vnd.in-toto+json")));
    gateway.upstream().push("parts", "foreign", &made_of(child(FOREIGN)));

    for (repository, tag) in [("index", "x"), ("artifact", "x"), ("parts", "attestation"), ("parts", "foreign")] {
        pull_manifest(&gateway, repository, tag).await;
    }
    wait_for_earlier_prefetches(&gateway, 1000).await;
    assert_eq!(gateway.upstream().counters().of(Kind::BlobGet), 2, "the marker's own");

    // Of an index, only the image that a client requests is prefetched.
    let chosen = &index.images()[1];
    pull_manifest(&gateway, "index", chosen.digest()).await;
    settle_all(&gateway, chosen).await;
    assert_eq!(gateway.upstream().counters().of(Kind::BlobGet), 4);
}

#[tokio::test]
async fn the_first_get_starts_the_prefetch_and_head_does_not() {
    let gateway = GatewayFixture::start().await.prefetching(1).await;
    let image = pushed(&gateway, "a", 1, &[1000]);
    // As docker and containerd do.
    assert_eq!(gateway.head(&manifest("a", "x")).await.digest(), digest_of(b""));
    let headers = [("if-none-match", format!("\"{}\"", image.digest()))];
    let headers = headers.each_ref().map(|(name, value)| (*name, value.as_str()));
    let unchanged = gateway.request(Method::GET, &manifest("a", "x"), &headers).await;
    assert_eq!(unchanged.status, 304, "who has the manifest has its layers");
    wait_for_earlier_prefetches(&gateway, 1000).await;
    assert_eq!(gateway.upstream().counters().blob_gets(image.id()), 0);

    let answer = gateway.get(&manifest("a", image.digest())).await;
    assert_eq!(answer.header("cache-status"), "roadstead; hit");
    settle_all(&gateway, &image).await;
    // Further pulls of the same manifest start no prefetch.
    pull_manifest(&gateway, "a", "x").await;
    pull_manifest(&gateway, "a", image.digest()).await;
    wait_for_earlier_prefetches(&gateway, 1001).await;
    wait_for_outcome(&gateway, "fetched", 6).await;
    assert_eq!(outcomes(&gateway, "stored").await, 0, "no prefetch found it stored");
}

#[tokio::test]
async fn a_manifest_that_another_gateway_has_fetched_starts_the_prefetch_too() {
    let gateway = GatewayFixture::start().await.prefetching(1).await;
    let image = pushed(&gateway, "a", 1, &[1000]);
    let other = gateway.second_gateway().await;
    assert_eq!(gateway.request_url(Method::HEAD, &other.url(&manifest("a", "x")), &[]).await.status, 200);
    gateway.settle(image.digest()).await;
    pull_manifest(&gateway, "a", "x").await;
    settle_all(&gateway, &image).await;
}

#[tokio::test]
async fn prefetching_can_be_disabled() {
    let mut gateway = GatewayFixture::start().await;
    pushed(&gateway, "a", 1, &[1000]);
    pull_manifest(&gateway, "a", "x").await;
    gateway.stop().await;
    assert_eq!(gateway.upstream().counters().of(Kind::BlobGet), 0);
}

#[tokio::test]
async fn a_client_that_joins_a_prefetch_releases_its_permit() {
    let gateway = GatewayFixture::start().await.prefetching(1).await;
    let image = pushed(&gateway, "a", 1, &[3_000_000, 1000]);
    let first = image.layers()[0].digest();
    let second = image.layers()[1].digest();
    gateway.upstream().set_faults([hang(1_000_000).of(first)]);
    pull_manifest(&gateway, "a", "x").await;
    gateway.upstream().wait_for(|counters| counters.blob_gets(first) == 1).await;

    let joined = gateway.begin(&blob("a", first)).await;
    assert_eq!(joined.headers()["cache-status"], "roadstead; fwd=uri-miss; collapsed");
    gateway.settle(second).await;
    gateway.upstream().release();
    assert_eq!(digest_of(&read(joined).await.unwrap()), first);
    let counters = gateway.upstream().counters();
    assert_eq!((counters.blob_gets(first), counters.bytes_of(first)), (1, 3_000_000));
    wait_for_outcome(&gateway, "promoted", 1).await;
}

#[tokio::test]
async fn a_client_does_not_wait_for_a_queued_prefetch() {
    let gateway = GatewayFixture::start().await.prefetching(1).await;
    let image = pushed(&gateway, "a", 1, &[3_000_000, 1000]);
    let first = image.layers()[0].digest();
    let second = image.layers()[1].digest();
    gateway.upstream().set_faults([hang(1_000_000).of(first)]);
    pull_manifest(&gateway, "a", "x").await;
    gateway.upstream().wait_for(|counters| counters.blob_gets(first) == 1).await;

    let answer = gateway.get(&blob("a", second)).await;
    assert_eq!(answer.header("cache-status"), "roadstead; fwd=uri-miss; fwd-status=200");
    assert_eq!(answer.digest(), second);
    gateway.settle(second).await;
    gateway.upstream().release();
    settle_all(&gateway, &image).await;
    wait_for_outcome(&gateway, "stored", 1).await;
    assert!(image.blobs().all(|blob| gateway.upstream().counters().blob_gets(blob.digest()) == 1));
}

#[tokio::test]
async fn the_number_of_parallel_prefetches_is_limited() {
    let gateway = GatewayFixture::start().await.prefetching(3).await;
    let image = pushed(&gateway, "a", 1, &[1000; 12]);
    gateway.upstream().set_faults([hold()]);
    pull_manifest(&gateway, "a", "x").await;
    gateway.upstream().wait_for(|counters| counters.in_flight(Kind::BlobGet) == 3).await;
    gateway.upstream().set_faults([]);
    gateway.upstream().release();
    settle_all(&gateway, &image).await;
    assert_eq!(gateway.upstream().counters().peak_in_flight(Kind::BlobGet), 3);
}

#[tokio::test]
async fn no_prefetch_starts_while_many_downloads_are_running() {
    let gateway = GatewayFixture::start().await.prefetching(4).await;
    let busy = pushed(&gateway, "busy", 1, &[100; 32]);
    let image = pushed(&gateway, "a", 2, &[1000, 2000]);
    gateway.upstream().set_faults([hold().in_repository("busy")]);

    let paths: Vec<_> = busy.layers().iter().map(|layer| blob("busy", layer.digest())).collect();
    let clients = futures::future::join_all(paths.iter().map(|path| gateway.get(path)));
    let meanwhile = async {
        gateway.upstream().wait_for(|counters| counters.in_flight(Kind::BlobGet) == 32).await;
        pull_manifest(&gateway, "a", "x").await;
        // Client requests are still served.
        let answer = gateway.get(&blob("a", image.layers()[1].digest())).await;
        assert_eq!(answer.header("cache-status"), "roadstead; fwd=uri-miss; fwd-status=200");
        assert_eq!(gateway.upstream().counters().blob_gets(image.id()), 0);
        gateway.upstream().release();
    };
    let (answers, ()) = tokio::join!(clients, meanwhile);

    assert!(answers.iter().all(|answer| answer.status == 200));
    settle_all(&gateway, &image).await;
}

#[tokio::test]
async fn blobs_beyond_the_queue_size_are_dropped() {
    let gateway = GatewayFixture::start().await.prefetching(1).await;
    gateway.upstream().set_faults([hold()]);
    for seed in 0..10 {
        pushed(&gateway, &format!("a{seed}"), seed, &[10; 120]);
        pull_manifest(&gateway, &format!("a{seed}"), "x").await;
    }
    // 10 images with 121 blobs each. 1024 of them are queued, one may be in progress and one may be about to be queued.
    let let_go = outcomes(&gateway, "full").await;
    assert!((10 * 121 - 1026..=10 * 121 - 1024).contains(&let_go), "{let_go}");
    gateway.upstream().release();
}

#[tokio::test]
async fn prefetching_stops_at_a_failing_upstream_and_clients_continue() {
    let gateway = GatewayFixture::start().await.prefetching(1).await;
    let image = pushed(&gateway, "a", 1, &[1000, 2000]);
    gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE").on(Kind::BlobGet)]);
    pull_manifest(&gateway, "a", "x").await;
    wait_for_outcome(&gateway, "failed", 1).await;
    wait_for_outcome(&gateway, "upstream_failing", 2).await;
    assert!(image.layers().iter().all(|layer| gateway.upstream().counters().blob_gets(layer.digest()) == 0));

    gateway.upstream().set_faults([]);
    for part in image.blobs() {
        assert_eq!(gateway.get(&blob("a", part.digest())).await.digest(), part.digest());
    }
    gateway.clock.advance(std::time::Duration::from_secs(6));
    wait_for_earlier_prefetches(&gateway, 1000).await;
}

#[tokio::test]
async fn blobs_that_cannot_be_stored_are_not_prefetched() {
    let gateway = GatewayFixture::start().await.prefetching(1).await;
    let layers = gateway.folder.path().join("blobs/sha256");
    let image = pushed(&gateway, "a", 1, &[1000, 2000]);
    // A file in the place of a directory.
    let _ = std::fs::remove_dir(&layers);
    std::fs::write(&layers, "").unwrap();
    pull_manifest(&gateway, "a", "x").await;
    wait_for_outcome(&gateway, "not_stored", 1).await;
    wait_for_outcome(&gateway, "store_failing", 2).await;
    assert_eq!(gateway.upstream().counters().of(Kind::BlobGet), 1);
    let layer = image.layers()[0].digest();
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer, "clients get their bytes all the same");

    std::fs::remove_file(&layers).unwrap();
    gateway.clock.advance(std::time::Duration::from_secs(61));
    wait_for_earlier_prefetches(&gateway, 1000).await;
}

#[tokio::test]
async fn a_client_retries_a_failed_prefetch() {
    let gateway = GatewayFixture::start().await.prefetching(1).await;
    let image = pushed(&gateway, "a", 1, &[1000]);
    let layer = image.layers()[0].digest();
    gateway.upstream().set_faults([
        hold().of(layer).times(1),
        Fault::status(503, "UNAVAILABLE").on(Kind::BlobGet).of(layer).times(1),
    ]);
    pull_manifest(&gateway, "a", "x").await;
    gateway.upstream().wait_for(|counters| counters.blob_gets(layer) == 1).await;
    let path = blob("a", layer);
    let released = async {
        wait_for_outcome(&gateway, "promoted", 1).await;
        gateway.upstream().release();
    };
    let (answer, ()) = tokio::join!(gateway.get(&path), released);
    assert_eq!((answer.status.as_u16(), answer.digest().as_str()), (200, layer));
}

#[tokio::test]
async fn a_blob_with_an_unexpected_size_is_not_prefetched() {
    let gateway = GatewayFixture::start().await.prefetching(1).await;
    let image = pushed(&gateway, "a", 1, &[3_000_000]);
    let text = String::from_utf8(image.manifest().bytes().to_vec()).unwrap().replace("3000000", "5");
    gateway.upstream().push("a", "lie", &Manifest::raw(image.manifest().media_type(), text));
    pull_manifest(&gateway, "a", "lie").await;
    wait_for_outcome(&gateway, "failed", 1).await;
    gateway.settle(image.id()).await;
    // A client that requests the blob receives the right content.
    let layer = image.layers()[0].digest();
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
}

#[tokio::test]
async fn a_prefetch_that_was_queued_too_long_is_dropped() {
    let gateway = GatewayFixture::start().await.prefetching(1).await;
    let image = pushed(&gateway, "a", 1, &[1000, 2000]);
    gateway.upstream().set_faults([hold().of(image.id())]);
    pull_manifest(&gateway, "a", "x").await;
    gateway.upstream().wait_for(|counters| counters.blob_gets(image.id()) == 1).await;
    gateway.clock.advance(std::time::Duration::from_secs(301));
    gateway.upstream().release();
    wait_for_outcome(&gateway, "late", 2).await;
    assert_eq!(gateway.upstream().counters().of(Kind::BlobGet), 1);
}

/// `a:x` and `b:x`, and the layer that both have.
fn with_common_base(gateway: &GatewayFixture) -> (Image, Image, String) {
    let first = pushed(gateway, "a", 1, &[100_000]);
    let second = Image::builder(2).base(&first).layers(&[2000]).build();
    gateway.upstream().push("b", "x", &second);
    let base = first.layers()[0].digest().to_owned();
    (first, second, base)
}

/// Waits until `b` has the base layer without a request of a client, and pulls it in an outage.
async fn assert_base_survives_an_outage(gateway: &GatewayFixture, base: &str) {
    wait_for_outcome(gateway, "shared", 1).await;
    assert_eq!(gateway.upstream().counters().blob_gets(base), 1);
    gateway.upstream().stop().await;
    assert_eq!(gateway.get(&blob("b", base)).await.digest(), base);
}

#[tokio::test]
async fn a_stored_base_layer_is_recorded_for_the_next_image_without_a_download() {
    let gateway = GatewayFixture::start().await.prefetching(4).await;
    let (first, _, base) = with_common_base(&gateway);
    pull_manifest(&gateway, "a", "x").await;
    settle_all(&gateway, &first).await;
    pull_manifest(&gateway, "b", "x").await;
    assert_base_survives_an_outage(&gateway, &base).await;
}

#[tokio::test]
async fn a_base_layer_that_is_still_downloading_here_or_at_another_gateway_is_recorded_afterwards() {
    for is_elsewhere in [false, true] {
        let gateway = GatewayFixture::start().await.prefetching(1).await;
        let (_, second, base) = with_common_base(&gateway);
        let other = gateway.second_gateway().await;
        gateway.upstream().set_faults([hang(10).of(&base)]);
        let url = if is_elsewhere { other.url(&blob("a", &base)) } else { gateway.url(&blob("a", &base)) };
        let download = gateway.send(Method::GET, &url, &[]).await.unwrap();
        pull_manifest(&gateway, "b", "x").await;
        // It follows the base layer in the queue.
        gateway.settle(second.layers()[1].digest()).await;
        gateway.upstream().release();
        read(download).await.unwrap();
        assert_base_survives_an_outage(&gateway, &base).await;
    }
}

#[tokio::test]
async fn an_image_with_two_names_is_complete_under_both_also_if_the_client_has_its_manifest() {
    let gateway = GatewayFixture::start().await.prefetching(4).await;
    let image = pushed(&gateway, "a", 1, &[1000]);
    gateway.upstream().push("b", "x", &image);
    pull_manifest(&gateway, "a", "x").await;
    settle_all(&gateway, &image).await;
    assert_eq!(gateway.head(&manifest("b", "x")).await.status, 200);
    wait_for_outcome(&gateway, "shared", 2).await;
    gateway.upstream().stop().await;
    for part in image.blobs() {
        assert_eq!(gateway.get(&blob("b", part.digest())).await.digest(), part.digest());
    }
}

#[tokio::test]
async fn a_later_pull_repeats_a_prefetch_that_has_failed() {
    let gateway = GatewayFixture::start().await.prefetching(1).await;
    let image = pushed(&gateway, "a", 1, &[1000]);
    gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE").on(Kind::BlobGet)]);
    pull_manifest(&gateway, "a", "x").await;
    wait_for_outcome(&gateway, "upstream_failing", 1).await;
    gateway.upstream().set_faults([]);
    gateway.clock.advance(std::time::Duration::from_secs(60));
    pull_manifest(&gateway, "a", "x").await;
    settle_all(&gateway, &image).await;
}

#[tokio::test]
async fn only_the_upstream_of_the_manifest_is_used_for_prefetching() {
    let gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |_| {}).await.prefetching(4).await;
    let image = Image::builder(1).layers(&[1000]).build();
    gateway.upstreams[1].push("a", "x", &image);
    pull_manifest(&gateway, "a", "x").await;
    settle_all(&gateway, &image).await;
    let counters = gateway.upstream().counters();
    assert_eq!((counters.of(Kind::BlobGet), counters.of(Kind::BlobHead)), (0, 0));
}

#[tokio::test]
async fn a_drain_finishes_prefetches_that_clients_have_joined() {
    let mut gateway = GatewayFixture::start().await.prefetching(1).await;
    let image = pushed(&gateway, "a", 1, &[1000, 2000]);
    let first = image.layers()[0].digest().to_owned();
    gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 500 }).on(Kind::BlobGet).of(&first)]);
    pull_manifest(&gateway, "a", "x").await;
    gateway.upstream().wait_for(|counters| counters.blob_gets(&first) == 1).await;
    let joined = gateway.begin(&blob("a", &first)).await;
    // The client's download no longer counts as a prefetch, so the next one starts. No client waits for that one.
    gateway.upstream().wait_for(|counters| counters.of(Kind::BlobGet) == 3).await;
    let stopping = gateway.begin_stop();
    gateway.until_refused().await;
    gateway.upstream().release();
    assert_eq!(digest_of(&read(joined).await.unwrap()), first);
    stopping.await.unwrap();
    gateway.start_again().await;
    gateway.upstream().stop().await;
    assert_eq!(gateway.get(&blob("a", &first)).await.digest(), first);
}

#[tokio::test]
async fn nothing_is_prefetched_without_free_space() {
    let gateway = GatewayFixture::start().await.with_full_disk().await.prefetching(4).await;
    let image = pushed(&gateway, "a", 1, &[9_000_000]);
    let layer = image.layers()[0].digest();
    // No byte of it arrives before a client requests it.
    gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 0 }).on(Kind::BlobGet).of(layer).times(1)]);
    pull_manifest(&gateway, "a", "x").await;
    wait_for_outcome(&gateway, "failed", 1).await;
    gateway.upstream().release();
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
    assert_eq!(gateway.upstream().counters().bytes_of(layer), 9_000_000, "one download's worth");
}

#[tokio::test]
async fn a_drain_cancels_prefetches_without_clients() {
    let mut gateway = GatewayFixture::start().await.prefetching(4).await;
    let image = pushed(&gateway, "a", 1, &[9_000_000]);
    let layer = image.layers()[0].digest();
    gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 5_000_000 }).on(Kind::BlobGet).of(layer)]);
    pull_manifest(&gateway, "a", "x").await;
    gateway.upstream().wait_for(|counters| counters.blob_gets(layer) == 1).await;
    // It would hang for longer than this test waits for the drain.
    gateway.stop().await;
    // A cancelled put removes its file in the background.
    let nothing_left = async || !gateway.files().iter().any(|file| file.contains('#'));
    eventually("no file is left", nothing_left).await;
}

#[tokio::test]
async fn prefetches_pause_while_the_upstream_is_failing() {
    let gateway = GatewayFixture::start().await.prefetching(4).await;
    for seed in 10..20 {
        let repository = format!("broken{seed}");
        let other = pushed(&gateway, &repository, seed, &[1000]);
        gateway.upstream().set_faults([Fault::status(500, "UNKNOWN").on(Kind::BlobGet)]);
        gateway.get(&blob(&repository, other.layers()[0].digest())).await;
    }
    gateway.upstream().set_faults([]);
    gateway.clock.advance(std::time::Duration::from_secs(5));
    let image = pushed(&gateway, "a", 1, &[2000]);
    pull_manifest(&gateway, "a", "x").await;
    wait_for_outcome(&gateway, "upstream_failing", 2).await;
    assert_eq!(gateway.get(&blob("a", image.layers()[0].digest())).await.digest(), image.layers()[0].digest());
}

#[tokio::test]
async fn a_prefetch_gives_its_connection_to_a_request_that_was_refused() {
    let gateway = GatewayFixture::start().await.prefetching(4).await;
    let image = pushed(&gateway, "a", 1, &[100_000, 100_000]);
    let [joined, unwanted] = [0, 1].map(|index| image.layers()[index].digest());
    pushed(&gateway, "b", 2, &[1000]);
    gateway.upstream().set_faults([hang(70_000)]);
    pull_manifest(&gateway, "a", "x").await;
    eventually("both layers are prefetched", async || gateway.upstream().counters().bytes_of(unwanted) > 0).await;
    let response = gateway.send(Method::GET, &gateway.url(&blob("a", joined)), &[]).await.unwrap();

    gateway.upstream().add_fault(Fault::bare_status(429, "too many connections").on(Kind::ManifestGet).times(1));
    pull_manifest(&gateway, "b", "x").await;
    eventually("one connection is closed", async || gateway.upstream().counters().aborted(Kind::BlobGet) == 1).await;
    gateway.upstream().release();
    assert_eq!(digest_of(&response.bytes().await.unwrap()), joined);
    assert_eq!([joined, unwanted].map(|layer| gateway.upstream().counters().blob_gets(layer)), [1, 1]);
}

#[tokio::test]
async fn the_first_prefetches_of_an_upstream_give_way_at_the_target_of_its_redirects() {
    let config = Config { redirect: Some(Redirect::default()), ..Config::default() };
    let gateway = GatewayFixture::with(vec![config], |_| {}).await.prefetching(4).await;
    let other = pushed(&gateway, "b", 2, &[1000]);
    pushed(&gateway, "a", 1, &[1000]);
    gateway.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::CdnGet)]);
    pull_manifest(&gateway, "a", "x").await;
    gateway.upstream().wait_for(|counters| counters.in_flight(Kind::CdnGet) == 2).await;
    gateway.upstream().set_faults([Fault::bare_status(429, "too many connections").on(Kind::CdnGet).times(1)]);
    assert_eq!(gateway.get(&blob("b", other.layers()[0].digest())).await.status, 200);
}

#[tokio::test]
async fn reading_many_images_downloads_few_of_them_and_a_later_pull_is_still_completed() {
    let gateway = GatewayFixture::start().await.prefetching(1).await;
    let mut builds = Vec::new();
    for seed in 0..12 {
        let build = Image::builder(seed).layers(&[100, 200]).build();
        gateway.upstream().push("app", &seed.to_string(), &build);
        pull_manifest(&gateway, "app", &seed.to_string()).await;
        assert_eq!(gateway.get(&blob("app", build.config().digest())).await.status, 200);
        builds.push(build);
    }

    wait_for_earlier_prefetches(&gateway, 1000).await;
    let counters = gateway.upstream().counters();
    assert_eq!(builds.iter().filter(|build| counters.blob_gets(build.layers()[0].digest()) > 0).count(), 5);

    // The client already has the first layer.
    assert_eq!(gateway.get(&blob("app", builds[9].layers()[1].digest())).await.status, 200);
    settle_all(&gateway, &builds[9]).await;

    let next = pushed(&gateway, "app", 20, &[300]);
    pull_manifest(&gateway, "app", "x").await;
    settle_all(&gateway, &next).await;
}

#[tokio::test]
async fn looking_up_every_tag_leaves_the_last_quarter_of_the_pull_limit_to_pulls() {
    let rate_limit = Some(RateLimit { anonymous: 40, ..RateLimit::default() });
    let gateway = GatewayFixture::with_defaults(Config { rate_limit, ..Config::default() }).await;
    let mut statuses = Vec::new();
    for seed in 0..45 {
        gateway.upstream().push("app", &seed.to_string(), &Image::builder(seed).layers(&[100]).build());
        statuses.push(gateway.head(&manifest("app", &seed.to_string())).await.status.as_u16());
    }
    gateway.all_recorded().await;

    assert_eq!(statuses, [[200; 31].as_slice(), &[429; 14]].concat());
    assert!(gateway.get(&manifest("app", "44")).await.message().contains("is reserved for pulls"));
    pull_manifest(&gateway, "app", "0").await;

    pushed(&gateway, "other", 100, &[100]);
    pull_manifest(&gateway, "other", "x").await;
}

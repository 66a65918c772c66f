//! One download serves any number of clients, whatever they do.

use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use reqwest::Method;
use roadstead_base::config::Timeouts;
use roadstead_proto::limits;
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{self, Effect, Fault, Kind};

use crate::support::gateway::{GatewayFixture, blob, eventually, manifest, pause_time, read};

fn hang(after: u64) -> Fault {
    Fault::new(Effect::Hang { after }).on(Kind::BlobGet)
}

#[tokio::test]
async fn concurrent_pulls_of_an_uncached_blob_cause_one_download() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[3_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    gateway.upstream().set_faults([hang(1_000_000)]);

    let mut bodies = Vec::new();
    for _ in 0..64 {
        bodies.push(gateway.begin(&blob("a", layer)).await);
    }
    gateway.upstream().release();
    let joined = bodies.iter().filter(|body| body.headers()["cache-status"] == "roadstead; fwd=uri-miss; collapsed");
    assert_eq!(joined.count(), 63);
    for body in bodies {
        assert_eq!(digest_of(&read(body).await.unwrap()), layer);
    }
    let counters = gateway.upstream().counters();
    assert_eq!((counters.blob_gets(layer), counters.bytes_of(layer)), (1, 3_000_000));
}

#[tokio::test]
async fn bytes_are_streamed_and_the_end_is_held_back_until_the_digest_is_verified() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(2).layers(&[3_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = &image.layers()[0];

    // All but the last byte have arrived. The end of the body is held back until its digest is verified.
    gateway.upstream().set_faults([hang(2_999_999)]);
    let mut response = gateway.begin(&blob("a", layer.digest())).await;
    let mut seen = 0;
    while seen < 3_000_000 - 64 * 1024 {
        seen += response.chunk().await.unwrap().unwrap().len();
    }
    assert_eq!(seen, 3_000_000 - 64 * 1024);

    let range = [("range", "bytes=2900000-2900009")];
    let part = gateway.request(Method::GET, &blob("a", layer.digest()), &range).await;
    assert!(part.body == layer.content().read(2_900_000, 10), "a range before the end does not wait for it");

    gateway.upstream().release();
    while let Some(piece) = response.chunk().await.unwrap() {
        seen += piece.len();
    }
    assert_eq!(seen, 3_000_000);
}

#[tokio::test]
async fn a_disconnecting_client_does_not_stop_the_download() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(3).layers(&[6_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    gateway.upstream().set_faults([hang(2_000_000)]);
    let mut leaving = gateway.begin(&blob("a", layer)).await;
    leaving.chunk().await.unwrap().unwrap();
    drop(leaving);
    let joins = gateway.begin(&blob("a", layer)).await;
    gateway.upstream().release();
    assert_eq!(digest_of(&read(joins).await.unwrap()), layer);
    gateway.settle(layer).await;
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
    let counters = gateway.upstream().counters();
    assert_eq!((counters.blob_gets(layer), counters.bytes_of(layer)), (1, 6_000_000));
}

#[tokio::test]
async fn the_blob_is_stored_when_the_only_client_disconnects() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(4).layers(&[2_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    gateway.upstream().set_faults([hang(500_000)]);
    drop(gateway.begin(&blob("a", layer)).await);
    gateway.upstream().release();
    gateway.settle(layer).await;
    gateway.upstream().stop().await;
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
}

#[tokio::test]
async fn a_slow_client_does_not_delay_others() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(5).layers(&[20_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let standing_still = gateway.begin(&blob("a", layer)).await;
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
    assert_eq!(digest_of(&read(standing_still).await.unwrap()), layer);
    assert_eq!(gateway.upstream().counters().blob_gets(layer), 1);
}

#[tokio::test]
async fn a_drain_finishes_running_downloads() {
    let mut gateway = GatewayFixture::start().await;
    let image = Image::builder(6).layers(&[4_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest().to_owned();
    gateway.upstream().set_faults([hang(1_000_000)]);
    let running = gateway.begin(&blob("a", &layer)).await;
    let stopping = gateway.begin_stop();
    gateway.until_refused().await;
    gateway.upstream().release();
    assert_eq!(digest_of(&read(running).await.unwrap()), layer);
    stopping.await.unwrap();
    gateway.start_again().await;
    gateway.upstream().stop().await;
    assert_eq!(gateway.get(&blob("a", &layer)).await.digest(), layer, "the download was recorded before the end");
}

#[tokio::test]
async fn concurrent_pulls_of_a_tag_cause_one_upstream_request() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(7).layers(&[10]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::ManifestGet)]);
    let path = manifest("a", "x");
    let pulls = (0..20).map(|_| gateway.get(&path));
    let released = async {
        gateway.upstream().wait_for(|counters| counters.of(Kind::ManifestGet) == 1).await;
        gateway.upstream().release();
    };
    let (answers, ()) = tokio::join!(futures::future::join_all(pulls), released);
    assert!(answers.iter().all(|answer| answer.digest() == image.digest()));
    assert_eq!(gateway.upstream().counters().of(Kind::ManifestGet), 1);
}

#[tokio::test]
async fn empty_blobs_and_blobs_without_a_length_are_served() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(8).layers(&[0, 500_000]).build();
    gateway.upstream().push("a", "x", &image);
    assert_eq!(gateway.get(&blob("a", image.layers()[0].digest())).await.digest(), image.layers()[0].digest());
    gateway.upstream().set_faults([Fault::new(Effect::Chunked)]);
    assert_eq!(gateway.get(&blob("a", image.layers()[1].digest())).await.digest(), image.layers()[1].digest());
    gateway.settle(image.layers()[1].digest()).await;
}

#[tokio::test]
async fn stalled_bodies_of_one_upstream_do_not_delay_others() {
    let configs = vec![registry::Config::default(), registry::Config::default()];
    let gateway = GatewayFixture::with(configs, |_| {}).await;
    let stuck: Vec<Image> = (1000..1260).map(|seed| Image::builder(seed).layers(&[100_000]).build()).collect();
    for (n, image) in stuck.iter().enumerate() {
        gateway.upstreams[0].push("stuck", &format!("t{n}"), image);
    }
    let well = Image::builder(77).layers(&[100_000]).build();
    gateway.upstreams[1].push("well", "x", &well);
    gateway.get(&manifest("well", "x")).await;

    gateway.upstreams[0].set_faults([hang(10_000)]);
    let paths: Vec<String> = stuck.iter().map(|image| blob("stuck", image.layers()[0].digest())).collect();
    let begun = futures::future::join_all(paths.iter().map(|path| gateway.begin(path)));

    let (_, ()) = tokio::join!(begun, async {
        gateway.upstreams[0]
            .wait_for(|counters| counters.in_flight(Kind::BlobGet) == limits::DOWNLOADS_OF_A_SOURCE_MAX as u64)
            .await;
        let layer = well.layers()[0].digest();
        assert_eq!(gateway.get(&blob("well", layer)).await.digest(), layer);
        gateway.upstreams[0].set_faults([]);
        gateway.upstreams[0].release();
    });
}

#[tokio::test]
async fn requests_to_a_silent_upstream_do_not_delay_those_to_others() {
    let gateway = GatewayFixture::with(vec![registry::Config::default(), registry::Config::default()], |_| ()).await;
    let image = Image::builder(8).layers(&[10]).build();
    let [healthy, silent] = &gateway.upstreams[..] else { panic!("two upstreams") };
    healthy.push("a", "x", &image);
    silent.set_faults([Fault::new(Effect::Hold)]);

    let paths: Vec<_> = (0..300).map(|tag| manifest("b", &tag.to_string())).collect();
    let mut first_answer = futures::future::select_all(paths.iter().map(|path| Box::pin(gateway.get(path))));
    let many_wait = silent.wait_for(|counters| counters.of(Kind::ManifestGet) >= 120);
    tokio::select! {
        _ = &mut first_answer => panic!("no answer can have come"),
        _ = many_wait => {}
    }

    let path = manifest("a", "x");
    let answer = tokio::select! {
        _ = &mut first_answer => panic!("the other upstream was asked only after one of these requests had timed out"),
        answer = gateway.get(&path) => answer,
    };
    assert_eq!(answer.digest(), image.digest());
}

#[tokio::test]
async fn a_slow_client_of_a_download_gets_no_bytes_that_were_changed_in_the_store() {
    const FORGED: &[u8] = b"forged by a writer of the store";
    // Beyond the buffers of the connection, and before the end that a download keeps in memory.
    const AT: usize = 20_000_000;
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(40).layers(&[24_000_000]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let mut slow = gateway.begin(&blob("a", layer)).await;
    gateway.settle(layer).await;
    let name = gateway.files().into_iter().find(|name| !name.ends_with(".sums")).unwrap();
    let object = std::fs::File::options().write(true).open(gateway.folder.path().join("blobs/sha256").join(name));
    object.unwrap().write_all_at(FORGED, AT as u64).unwrap();

    let mut received = Vec::new();
    while let Ok(Some(piece)) = slow.chunk().await {
        received.extend_from_slice(&piece);
    }
    assert_ne!(received.get(AT..AT + FORGED.len()), Some(FORGED));
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer, "its next attempt succeeds");
}

#[tokio::test]
async fn a_proxy_that_sends_a_layer_only_when_it_has_all_of_it_is_waited_for_and_not_paused() {
    pause_time();
    let timeouts = Timeouts { headers: Duration::from_millis(10), ..Timeouts::default() };
    let auth = registry::Auth::Basic(registry::Credentials::new("user", "secret"));
    let gateway = GatewayFixture::with_timeouts_and_settings(
        vec![registry::Config { auth, ..Default::default() }],
        timeouts,
        |settings| {
            settings[0].credentials = Some(GatewayFixture::credentials("user", "secret"));
        },
    )
    .await;

    let slow = Image::builder(1).layers(&[100_000; 12]).build();
    let ready = Image::builder(2).layers(&[1000]).build();
    gateway.upstream().push("slow", "x", &slow);
    gateway.upstream().push("ready", "x", &ready);
    gateway.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::BlobGet).in_repository("slow")]);

    gateway.get(&manifest("slow", "x")).await;
    let (awaited, abandoned) = slow.layers().split_at(6);
    let mut bodies = Vec::new();
    for layer in awaited {
        bodies.push((layer.digest(), gateway.begin(&blob("slow", layer.digest())).await));
    }
    for layer in abandoned {
        drop(gateway.begin(&blob("slow", layer.digest())).await);
    }

    eventually("the downloads without a client have timed out", async || {
        gateway.metrics().await.contains("roadstead_downloads_running 6\n")
    })
    .await;
    let layer = ready.layers()[0].digest();
    assert_eq!(gateway.get(&blob("ready", layer)).await.digest(), layer);
    gateway.upstream().release();
    for (layer, body) in bodies {
        assert_eq!(digest_of(&read(body).await.unwrap()), layer);
    }
}

#[tokio::test]
async fn a_client_that_would_pull_a_download_in_parts_gets_it_whole() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[limits::SPOOL_MEMORY_PER_DOWNLOAD + 1]).build();
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let first_part = async || gateway.request(Method::GET, &blob("a", layer), &[("range", "bytes=0-")]).await;

    let cold = first_part().await;
    assert_eq!((cold.status.as_u16(), cold.digest().as_str()), (200, layer));
    gateway.settle(layer).await;
    assert_eq!(first_part().await.status.as_u16(), 206);
}

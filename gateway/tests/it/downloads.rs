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
    let world = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[3_000_000]).build();
    world.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    world.upstream().set_faults([hang(1_000_000)]);

    let mut bodies = Vec::new();
    for _ in 0..64 {
        bodies.push(world.begin(&blob("a", layer)).await);
    }
    world.upstream().release();
    let joined = bodies.iter().filter(|body| body.headers()["cache-status"] == "roadstead; fwd=uri-miss; collapsed");
    assert_eq!(joined.count(), 63);
    for body in bodies {
        assert_eq!(digest_of(&read(body).await.unwrap()), layer);
    }
    let counters = world.upstream().counters();
    assert_eq!((counters.blob_gets(layer), counters.bytes_of(layer)), (1, 3_000_000));
}

#[tokio::test]
async fn bytes_are_streamed_and_the_end_is_held_back_until_the_digest_is_verified() {
    let world = GatewayFixture::start().await;
    let image = Image::builder(2).layers(&[3_000_000]).build();
    world.upstream().push("a", "x", &image);
    let layer = &image.layers()[0];

    // All but the last byte have arrived. The end of the body is held back until its digest is verified.
    world.upstream().set_faults([hang(2_999_999)]);
    let mut response = world.begin(&blob("a", layer.digest())).await;
    let mut seen = 0;
    while seen < 3_000_000 - 64 * 1024 {
        seen += response.chunk().await.unwrap().unwrap().len();
    }
    assert_eq!(seen, 3_000_000 - 64 * 1024);

    let range = [("range", "bytes=2900000-2900009")];
    let part = world.request(Method::GET, &blob("a", layer.digest()), &range).await;
    assert!(part.body == layer.content().read(2_900_000, 10), "a range before the end does not wait for it");

    world.upstream().release();
    while let Some(piece) = response.chunk().await.unwrap() {
        seen += piece.len();
    }
    assert_eq!(seen, 3_000_000);
}

#[tokio::test]
async fn a_disconnecting_client_does_not_stop_the_download() {
    let world = GatewayFixture::start().await;
    let image = Image::builder(3).layers(&[6_000_000]).build();
    world.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    world.upstream().set_faults([hang(2_000_000)]);
    let mut leaving = world.begin(&blob("a", layer)).await;
    leaving.chunk().await.unwrap().unwrap();
    drop(leaving);
    let joins = world.begin(&blob("a", layer)).await;
    world.upstream().release();
    assert_eq!(digest_of(&read(joins).await.unwrap()), layer);
    world.settle(layer).await;
    assert_eq!(world.get(&blob("a", layer)).await.digest(), layer);
    let counters = world.upstream().counters();
    assert_eq!((counters.blob_gets(layer), counters.bytes_of(layer)), (1, 6_000_000));
}

#[tokio::test]
async fn the_blob_is_stored_when_the_only_client_disconnects() {
    let world = GatewayFixture::start().await;
    let image = Image::builder(4).layers(&[2_000_000]).build();
    world.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    world.upstream().set_faults([hang(500_000)]);
    drop(world.begin(&blob("a", layer)).await);
    world.upstream().release();
    world.settle(layer).await;
    world.upstream().stop().await;
    assert_eq!(world.get(&blob("a", layer)).await.digest(), layer);
}

#[tokio::test]
async fn a_slow_client_does_not_delay_others() {
    let world = GatewayFixture::start().await;
    let image = Image::builder(5).layers(&[20_000_000]).build();
    world.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let standing_still = world.begin(&blob("a", layer)).await;
    assert_eq!(world.get(&blob("a", layer)).await.digest(), layer);
    assert_eq!(digest_of(&read(standing_still).await.unwrap()), layer);
    assert_eq!(world.upstream().counters().blob_gets(layer), 1);
}

#[tokio::test]
async fn a_drain_finishes_running_downloads() {
    let mut world = GatewayFixture::start().await;
    let image = Image::builder(6).layers(&[4_000_000]).build();
    world.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest().to_owned();
    world.upstream().set_faults([hang(1_000_000)]);
    let running = world.begin(&blob("a", &layer)).await;
    let stopping = world.begin_stop();
    world.until_refused().await;
    world.upstream().release();
    assert_eq!(digest_of(&read(running).await.unwrap()), layer);
    stopping.await.unwrap();
    world.start_again().await;
    world.upstream().stop().await;
    assert_eq!(world.get(&blob("a", &layer)).await.digest(), layer, "the download was recorded before the end");
}

#[tokio::test]
async fn concurrent_pulls_of_a_tag_cause_one_upstream_request() {
    let world = GatewayFixture::start().await;
    let image = Image::builder(7).layers(&[10]).build();
    world.upstream().push("a", "x", &image);
    world.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::ManifestGet)]);
    let path = manifest("a", "x");
    let pulls = (0..20).map(|_| world.get(&path));
    let released = async {
        world.upstream().wait_for(|counters| counters.of(Kind::ManifestGet) == 1).await;
        world.upstream().release();
    };
    let (answers, ()) = tokio::join!(futures::future::join_all(pulls), released);
    assert!(answers.iter().all(|answer| answer.digest() == image.digest()));
    assert_eq!(world.upstream().counters().of(Kind::ManifestGet), 1);
}

#[tokio::test]
async fn empty_blobs_and_blobs_without_a_length_are_served() {
    let world = GatewayFixture::start().await;
    let image = Image::builder(8).layers(&[0, 500_000]).build();
    world.upstream().push("a", "x", &image);
    assert_eq!(world.get(&blob("a", image.layers()[0].digest())).await.digest(), image.layers()[0].digest());
    world.upstream().set_faults([Fault::new(Effect::Chunked)]);
    assert_eq!(world.get(&blob("a", image.layers()[1].digest())).await.digest(), image.layers()[1].digest());
    world.settle(image.layers()[1].digest()).await;
}

#[tokio::test]
async fn stalled_bodies_of_one_upstream_do_not_delay_others() {
    let configs = vec![registry::Config::default(), registry::Config::default()];
    let world = GatewayFixture::with(configs, |_| {}).await;
    let stuck: Vec<Image> = (1000..1260).map(|seed| Image::builder(seed).layers(&[100_000]).build()).collect();
    for (n, image) in stuck.iter().enumerate() {
        world.upstreams[0].push("stuck", &format!("t{n}"), image);
    }
    let well = Image::builder(77).layers(&[100_000]).build();
    world.upstreams[1].push("well", "x", &well);
    world.get(&manifest("well", "x")).await;

    world.upstreams[0].set_faults([hang(10_000)]);
    let paths: Vec<String> = stuck.iter().map(|image| blob("stuck", image.layers()[0].digest())).collect();
    let begun = futures::future::join_all(paths.iter().map(|path| world.begin(path)));

    let (_, ()) = tokio::join!(begun, async {
        world.upstreams[0]
            .wait_for(|counters| counters.in_flight(Kind::BlobGet) == limits::DOWNLOADS_OF_A_SOURCE_MAX as u64)
            .await;
        let layer = well.layers()[0].digest();
        assert_eq!(world.get(&blob("well", layer)).await.digest(), layer);
        world.upstreams[0].set_faults([]);
        world.upstreams[0].release();
    });
}

#[tokio::test]
async fn requests_to_a_silent_upstream_do_not_delay_those_to_others() {
    let world = GatewayFixture::with(vec![registry::Config::default(), registry::Config::default()], |_| ()).await;
    let image = Image::builder(8).layers(&[10]).build();
    let [healthy, silent] = &world.upstreams[..] else { panic!("two upstreams") };
    healthy.push("a", "x", &image);
    silent.set_faults([Fault::new(Effect::Hold)]);

    let paths: Vec<_> = (0..300).map(|tag| manifest("b", &tag.to_string())).collect();
    let mut first_answer = futures::future::select_all(paths.iter().map(|path| Box::pin(world.get(path))));
    let many_wait = silent.wait_for(|counters| counters.of(Kind::ManifestGet) >= 120);
    tokio::select! {
        _ = &mut first_answer => panic!("no answer can have come"),
        _ = many_wait => {}
    }

    let path = manifest("a", "x");
    let answer = tokio::select! {
        _ = &mut first_answer => panic!("the other upstream was asked only after one of these requests had timed out"),
        answer = world.get(&path) => answer,
    };
    assert_eq!(answer.digest(), image.digest());
}

#[tokio::test]
async fn a_slow_client_of_a_download_gets_no_bytes_that_were_changed_in_the_store() {
    const FORGED: &[u8] = b"forged by a writer of the store";
    // Beyond the buffers of the connection, and before the end that a download keeps in memory.
    const AT: usize = 20_000_000;
    let world = GatewayFixture::start().await;
    let image = Image::builder(40).layers(&[24_000_000]).build();
    world.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let mut slow = world.begin(&blob("a", layer)).await;
    world.settle(layer).await;
    let name = world.files().into_iter().find(|name| !name.ends_with(".sums")).unwrap();
    let object = std::fs::File::options().write(true).open(world.folder.path().join("blobs/sha256").join(name));
    object.unwrap().write_all_at(FORGED, AT as u64).unwrap();

    let mut received = Vec::new();
    while let Ok(Some(piece)) = slow.chunk().await {
        received.extend_from_slice(&piece);
    }
    assert_ne!(received.get(AT..AT + FORGED.len()), Some(FORGED));
    assert_eq!(world.get(&blob("a", layer)).await.digest(), layer, "its next attempt succeeds");
}

#[tokio::test]
async fn a_proxy_that_sends_a_layer_only_when_it_has_all_of_it_is_waited_for_and_not_paused() {
    pause_time();
    let timeouts = Timeouts { headers: Duration::from_millis(10), ..Timeouts::default() };
    let auth = registry::Auth::Basic(registry::Credentials::new("user", "secret"));
    let world = GatewayFixture::with_timeouts_and_settings(
        vec![registry::Config { auth, ..Default::default() }],
        timeouts,
        |settings| {
            settings[0].credentials = Some(GatewayFixture::credentials("user", "secret"));
        },
    )
    .await;

    let slow = Image::builder(1).layers(&[100_000; 12]).build();
    let ready = Image::builder(2).layers(&[1000]).build();
    world.upstream().push("slow", "x", &slow);
    world.upstream().push("ready", "x", &ready);
    world.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::BlobGet).in_repository("slow")]);

    world.get(&manifest("slow", "x")).await;
    let (awaited, abandoned) = slow.layers().split_at(6);
    let mut bodies = Vec::new();
    for layer in awaited {
        bodies.push((layer.digest(), world.begin(&blob("slow", layer.digest())).await));
    }
    for layer in abandoned {
        drop(world.begin(&blob("slow", layer.digest())).await);
    }

    eventually("the downloads without a client have timed out", async || {
        world.metrics().await.contains("roadstead_downloads_running 6\n")
    })
    .await;
    let layer = ready.layers()[0].digest();
    assert_eq!(world.get(&blob("ready", layer)).await.digest(), layer);
    world.upstream().release();
    for (layer, body) in bodies {
        assert_eq!(digest_of(&read(body).await.unwrap()), layer);
    }
}

#[tokio::test]
async fn a_client_that_would_pull_a_download_in_parts_gets_it_whole() {
    let world = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[limits::SPOOL_MEMORY_PER_DOWNLOAD + 1]).build();
    world.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    let first_part = async || world.request(Method::GET, &blob("a", layer), &[("range", "bytes=0-")]).await;

    let cold = first_part().await;
    assert_eq!((cold.status.as_u16(), cold.digest().as_str()), (200, layer));
    world.settle(layer).await;
    assert_eq!(first_part().await.status.as_u16(), 206);
}

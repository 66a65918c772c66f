//! Downloads from an upstream that limits each connection.

use std::time::Duration;

use reqwest::Method;
use roadstead_synthetic::image::{Blob, Image};
use roadstead_synthetic::registry::{Auth, Bandwidth, Config, Effect, Fault, Kind, Redirect, TokenAuth};

use crate::support::gateway::{GatewayFixture, blob, eventually, manifest, pause_time};

async fn with_slow_cdn(size: u64) -> (GatewayFixture, Blob) {
    with_slow_connections(size, Some(Redirect::default())).await
}

async fn with_slow_connections(size: u64, redirect: Option<Redirect>) -> (GatewayFixture, Blob) {
    pause_time();
    let bandwidth = Bandwidth { total: None, per_connection: Some(size / 4) };
    let mut gateway = GatewayFixture::with(vec![Config { bandwidth, redirect, ..Config::default() }], |_| {}).await;
    gateway.limits.smallest_range = Some(64 << 10);
    gateway.restart().await;
    let image = Image::builder(1).layers(&[size]).build();
    gateway.upstream().push("a", "x", &image);
    (gateway, image.layers()[0].clone())
}

#[tokio::test]
async fn ranges_go_to_the_target_of_the_redirect_side_by_side() {
    let (gateway, layer) = with_slow_cdn(2_000_000).await;
    assert_eq!(gateway.get(&blob("a", layer.digest())).await.digest(), layer.digest());
    let counters = gateway.upstream().counters();
    assert_eq!(counters.of(Kind::BlobGet), 1);
    assert!(counters.peak_in_flight(Kind::CdnGet) >= 8);
    assert!(counters.bytes_of(layer.digest()) < layer.size() * 11 / 10);
}

#[tokio::test]
async fn no_fault_of_ranges_reaches_the_client() {
    let (mut gateway, _) = with_slow_cdn(1_000_000).await;
    let faults = [
        Fault::new(Effect::IgnoreRange),
        Fault::new(Effect::WrongRange { by: 1 }),
        Fault::status(429, "TOOMANYREQUESTS").skip(1),
        Fault::status(429, "TOOMANYREQUESTS").skip(4).times(5),
        Fault::new(Effect::Hold).skip(1),
        Fault::new(Effect::Hang { after: 100 }).skip(3).times(1),
        Fault::new(Effect::Reset { after: 40_000 }).skip(1),
        Fault::new(Effect::ExpireRedirects { after: 100 }).skip(8).times(1),
    ];

    for (seed, fault) in (2..).zip(faults) {
        println!("pulling with {fault:?}");
        let image = Image::builder(seed).layers(&[2_000_000]).build();
        let layer = image.layers()[0].digest();
        let ranges = gateway.upstream().counters().ranged();
        gateway.upstream().push("a", "x", &image);
        gateway.upstream().set_faults([fault.clone().on(Kind::CdnGet)]);
        assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer, "{fault:?}");
        assert!(gateway.upstream().counters().ranged() > ranges, "{fault:?}");
        gateway.restart().await;
    }
}

/// Pulls a new layer, and returns whether that took ranges.
async fn takes_ranges(gateway: &GatewayFixture, seed: u64) -> bool {
    let image = Image::builder(seed).layers(&[3_000_000]).build();
    let layer = image.layers()[0].digest();
    let before = gateway.upstream().counters().ranged();
    gateway.upstream().push("a", "x", &image);
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
    gateway.upstream().counters().ranged() > before
}

#[tokio::test]
async fn a_request_that_is_refused_beside_ranges_is_repeated_and_pauses_nothing() {
    let refusal = |status, kind| Fault::bare_status(status, "busy").on(kind).times(2);
    let long_wait = [refusal(429, Kind::ManifestGet), Fault::header("retry-after", "60").on(Kind::ManifestGet)];

    for faults in [
        vec![refusal(429, Kind::ManifestGet)],
        vec![refusal(503, Kind::ManifestGet)],
        vec![refusal(429, Kind::Token)],
        long_wait.map(|fault| fault.times(1)).into(),
    ] {
        let (gateway, layer) = with_slow_connections(4_000_000, None).await;
        gateway.upstream().set_auth(Auth::Token(TokenAuth::default()));
        gateway.upstream().push("b", "x", &Image::builder(9).layers(&[10]).build());

        let refused = async {
            eventually("ranges are open", async || gateway.upstream().counters().in_flight(Kind::BlobGet) > 8).await;
            gateway.upstream().set_faults(faults.clone());
            assert_eq!(gateway.get(&manifest("b", "x")).await.status, 200, "{faults:?}");
            gateway.upstream().reset_counters();
        };
        let path = blob("a", layer.digest());
        assert_eq!(tokio::join!(gateway.get(&path), refused).0.digest(), layer.digest());

        assert!(takes_ranges(&gateway, 2).await);
        assert!(gateway.upstream().counters().peak_in_flight(Kind::BlobGet) <= 11, "a third fewer than 16");
        tokio::time::resume();
    }
}

#[tokio::test]
async fn a_registry_that_limits_its_requests_gets_no_ranges() {
    let (gateway, _) = with_slow_connections(1_000_000, None).await;
    let limit = [Fault::status(429, "TOOMANYREQUESTS"), Fault::header("retry-after", "60")];
    gateway.upstream().set_faults(limit.map(|fault| fault.on(Kind::BlobGet).skip(1).times(1)));
    assert!(takes_ranges(&gateway, 2).await);
    gateway.clock.advance(Duration::from_secs(23 * 3600));
    assert!(!takes_ranges(&gateway, 3).await);
    gateway.clock.advance(Duration::from_secs(3600));
    tokio::time::advance(Duration::from_secs(24 * 3600)).await;
    assert!(takes_ranges(&gateway, 4).await);

    let left = [Fault::header("ratelimit-limit", "100;w=21600"), Fault::header("ratelimit-remaining", "2;w=21600")];
    gateway.upstream().set_faults(left);
    gateway.get(&manifest("a", "x")).await;
    assert!(!takes_ranges(&gateway, 5).await, "its limit is near");
}

#[tokio::test]
async fn the_end_of_a_layer_is_passed_through_while_the_download_is_far_from_it() {
    let (gateway, layer) = with_slow_cdn(5_000_000).await;
    gateway.upstream().set_faults([Fault::new(Effect::Hang { after: 10 }).on(Kind::CdnGet).times(1)]);
    let answer = gateway.request(Method::GET, &blob("a", layer.digest()), &[("range", "bytes=-47")]).await;
    assert_eq!(answer.body, layer.content().read(layer.size() - 47, 47));
    assert!(gateway.upstream().counters().bytes_of(layer.digest()) < 100);
    assert_eq!(answer.header("cache-control"), "no-store");
}

#[tokio::test]
async fn a_layer_that_is_always_damaged_is_never_served_to_its_end() {
    let mut gateway = GatewayFixture::start().await;
    gateway.limits.smallest_range = Some(1 << 20);
    gateway.restart().await;
    let image = Image::builder(1).layers(&[5_000_000]).build();
    let layer = image.layers()[0].digest();
    gateway.upstream().push("a", "x", &image);
    gateway.upstream().set_faults([Fault::new(Effect::Corrupt { at: 5 }).on(Kind::BlobGet)]);

    for range in ["bytes=0-", "bytes=-47"].repeat(2) {
        if let Ok(response) = gateway.send(Method::GET, &gateway.url(&blob("a", layer)), &[("range", range)]).await {
            assert!(response.status() == 502 || response.bytes().await.is_err(), "{range}");
        }
        eventually("the download has ended", async || {
            gateway.metrics().await.contains("roadstead_downloads_running 0")
        })
        .await;
    }
    assert_eq!(gateway.upstream().counters().blob_gets(layer), 4);

    gateway.upstream().set_faults([]);
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
}

//! One repository cannot keep a layer from the clients of another, by starting a download that never ends.

use std::time::Duration;

use reqwest::Method;
use roadstead_base::config::Timeouts;
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Effect, Fault, Kind};
use serde_json::json;

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, blob, eventually, pause_time, read};

const SIZE: u64 = 1_000_000;
const HOSTILE: &str = "hostile/app";
const HONEST: &str = "honest/app";
const SHORT: Duration = Duration::from_millis(600);
/// Longer than any of these tests runs.
const NEVER: Duration = Duration::from_hours(1);

/// Starts a gateway whose clients leave a slow download after `slow_download`, and returns it with a layer that both
/// repositories have. No other timeout ends a download.
async fn start(slow_download: Duration) -> (GatewayFixture, String) {
    let timeouts = Timeouts { slow_download, takeover: NEVER, answer: NEVER, headers: NEVER, ..Timeouts::default() };
    let gateway = GatewayFixture::start().await.with_timeouts(timeouts, NEVER).await;
    let image = Image::builder(1).layers(&[SIZE]).build();
    for repository in [HOSTILE, HONEST] {
        gateway.upstream().push(repository, "x", &image);
    }
    (gateway, image.layers()[0].digest().to_owned())
}

fn hostile(effect: Effect) -> Fault {
    Fault::new(effect).on(Kind::BlobGet).in_repository(HOSTILE)
}

/// Starts the hostile repository's download, and disconnects.
async fn occupy(gateway: &GatewayFixture, layer: &str) {
    let before = gateway.upstream().counters().of(Kind::BlobGet);
    let path = blob(HOSTILE, layer);
    let request = async {
        let _response = gateway.begin(&path).await;
        std::future::pending().await
    };
    tokio::select! {
        () = request => {}
        _ = gateway.upstream().wait_for(|counters| counters.of(Kind::BlobGet) > before) => {}
    }
}

async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), work).await.expect("the client waits for the other repository")
}

#[tokio::test]
async fn a_client_leaves_a_slow_download_of_another_repository_and_the_layer_is_stored() {
    for effect in [
        Effect::Hold,
        Effect::Bandwidth { bytes_per_second: 20 },
        Effect::Hang { after: SIZE / 2 },
        Effect::Hang { after: SIZE - 1 },
    ] {
        for is_at_peer in [false, true] {
            let (gateway, layer) = start(SHORT).await;
            let second = gateway.second_gateway().await;
            gateway.upstream().set_faults([hostile(effect.clone())]);
            occupy(&gateway, &layer).await;

            let path = blob(HONEST, &layer);
            let url = if is_at_peer { second.url(&path) } else { gateway.url(&path) };
            assert_eq!(in_time(gateway.get_url(&url)).await.digest(), layer, "{effect:?}, at a peer: {is_at_peer}");

            gateway.settle(&layer).await;
            for url in [gateway.url(&path), second.url(&path)] {
                assert_eq!(in_time(gateway.get_url(&url)).await.digest(), layer);
            }
            assert_eq!(gateway.upstream().counters().of(Kind::BlobGet), 2, "{effect:?}, at a peer: {is_at_peer}");
        }
    }
}

#[tokio::test]
async fn a_response_that_has_begun_continues_from_its_own_repository() {
    pause_time();
    for after in [SIZE / 2, SIZE - 1] {
        let (gateway, layer) = start(Timeouts::default().slow_download).await;
        gateway.upstream().set_faults([hostile(Effect::Hang { after })]);
        occupy(&gateway, &layer).await;

        let mut response = gateway.begin(&blob(HONEST, &layer)).await;
        let mut body = response.chunk().await.unwrap().unwrap().to_vec();
        assert_eq!(gateway.upstream().counters().of(Kind::BlobGet), 1, "the download is shared at first");

        body.extend(in_time(read(response)).await.unwrap());
        assert_eq!(digest_of(&body), layer);
    }
}

#[tokio::test]
async fn a_response_with_wrong_bytes_of_another_repository_is_never_completed() {
    pause_time();
    let (gateway, layer) = start(Timeouts::default().slow_download).await;
    gateway
        .upstream()
        .set_faults([hostile(Effect::Corrupt { at: 300_000 }), hostile(Effect::Hang { after: SIZE / 2 })]);
    occupy(&gateway, &layer).await;

    let response = gateway.begin(&blob(HONEST, &layer)).await;
    assert!(in_time(read(response)).await.is_err());
    assert_eq!(in_time(gateway.get(&blob(HONEST, &layer))).await.digest(), layer);
}

#[tokio::test]
async fn another_repository_cannot_capture_the_retry_of_a_client() {
    let (gateway, layer) = start(NEVER).await;
    let attack = || [hostile(Effect::Corrupt { at: 0 }), hostile(Effect::Hang { after: SIZE / 2 })];
    let outage = Fault::status(500, "UNKNOWN").on(Kind::BlobGet).in_repository(HONEST);
    gateway.upstream().set_faults(attack().into_iter().chain([outage]));
    occupy(&gateway, &layer).await;

    // The hostile download fails its digest check, and the client's own repository is down for the moment.
    let response = gateway.begin(&blob(HONEST, &layer)).await;
    gateway.upstream().release();
    assert!(in_time(read(response)).await.is_err());

    gateway.upstream().set_faults([hostile(Effect::Bandwidth { bytes_per_second: 20 })]);
    occupy(&gateway, &layer).await;
    assert_eq!(in_time(gateway.get(&blob(HONEST, &layer))).await.digest(), layer);
}

#[tokio::test]
async fn a_warm_up_leaves_a_slow_download_of_another_repository() {
    pause_time();
    let (gateway, layer) = start(Timeouts::default().slow_download).await;
    let api = ApiFixture::over(gateway).await;
    api.gateway.upstream().set_faults([hostile(Effect::Hang { after: SIZE / 2 })]);
    occupy(&api.gateway, &layer).await;

    let images = json!({ "images": [format!("{HONEST}:x")] });
    in_time(api.maintainer().post("/api/v1/registries/1/warm_up", images)).await;
    assert!(api.gateway.is_recorded(&layer).await);
}

#[tokio::test]
async fn a_slow_connection_is_shared_and_a_very_slow_one_carries_one_download_per_repository() {
    pause_time();
    for (bytes_per_second, downloads) in [(20_000, 1), (8_000, 2)] {
        let (gateway, _) = start(Timeouts::default().slow_download).await;
        let image = Image::builder(2).layers(&[300_000]).build();
        let layer = image.layers()[0].digest();
        for repository in ["one", "two"] {
            gateway.upstream().push(repository, "x", &image);
        }
        gateway.upstream().set_faults([Fault::bandwidth(bytes_per_second).on(Kind::BlobGet)]);

        let mut responses = Vec::new();
        for repository in ["one", "two", "one", "two"] {
            responses.push(read(gateway.begin(&blob(repository, layer)).await));
        }
        for body in futures::future::join_all(responses).await {
            assert_eq!(digest_of(&body.unwrap()), layer);
        }
        assert_eq!(gateway.upstream().counters().of(Kind::BlobGet), downloads, "{bytes_per_second} B/s");
    }
}

#[tokio::test]
async fn a_client_at_another_gateway_waits_for_a_slow_download_of_its_own_repository() {
    let (gateway, layer) = start(SHORT).await;
    let second = gateway.second_gateway().await;
    gateway.upstream().set_faults([hostile(Effect::Hold)]);
    occupy(&gateway, &layer).await;

    let url = second.url(&blob(HOSTILE, &layer));
    let release = async {
        eventually("it follows", async || second.counted("roadstead_downloads_followed_total", "began").await).await;
        // The other repository's client is served only once the download counts as too slow at that gateway.
        assert_eq!(in_time(gateway.get_url(&second.url(&blob(HONEST, &layer)))).await.digest(), layer);
        assert_eq!(gateway.upstream().counters().of(Kind::BlobGet), 2);
        gateway.upstream().release();
    };
    let (response, ()) = tokio::join!(gateway.send(Method::GET, &url, &[]), release);
    assert_eq!(digest_of(&read(response.unwrap()).await.unwrap()), layer);
    assert_eq!(gateway.upstream().counters().of(Kind::BlobGet), 2);
}

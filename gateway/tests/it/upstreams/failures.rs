//! With the default settings and timeouts, no pull fails or gets an old image because other requests have failed.

use std::time::Duration;

use futures::future::join_all;
use roadstead_base::config::Timeouts;
use roadstead_proto::configuration::upstream::{OnError, UpstreamSettings};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Effect, Fault, Kind};
use tokio::time::Instant;

use crate::support::gateway::{GatewayFixture, blob, client, eventually, follow_origin, manifest, pause_time};

const SECOND: Duration = Duration::from_secs(1);

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[100]).build()
}

fn layer(image: &Image) -> &str {
    image.layers()[0].digest()
}

fn tag_list(repository: &str) -> String {
    manifest(repository, "x").replace("manifests/x", "tags/list")
}

fn unavailable() -> Fault {
    Fault::status(503, "UNAVAILABLE")
}

async fn start(upstreams: usize, adjust: impl FnOnce(&mut [UpstreamSettings])) -> GatewayFixture {
    let adjust = |settings: &mut [UpstreamSettings]| {
        follow_origin(settings);
        adjust(settings);
    };
    GatewayFixture::with_timeouts_and_settings(vec![Config::default(); upstreams], Timeouts::default(), adjust).await
}

async fn look_up(gateway: &GatewayFixture, repository: &str) -> String {
    gateway.head(&manifest(repository, "x")).await.header("docker-content-digest").to_owned()
}

/// Pushes an image, and pulls all of it.
async fn store(gateway: &GatewayFixture, repository: &str, image: &Image) {
    gateway.upstream().push(repository, "x", image);
    assert_eq!(gateway.get(&manifest(repository, "x")).await.digest(), image.digest());
    for part in image.blobs() {
        assert_eq!(gateway.get(&blob(repository, part.digest())).await.status, 200);
        gateway.settle(part.digest()).await;
    }
    gateway.all_recorded().await;
    gateway.clock.advance(2 * SECOND);
}

/// Lets the first upstream hang, and repeats a request until the upstream counts as failing.
async fn hang(gateway: &GatewayFixture, path: &str) {
    gateway.upstream().set_faults([Fault::new(Effect::Hold)]);
    let is_failing = async || {
        gateway.clock.advance(SECOND);
        gateway.get(path).await;
        gateway.counted("roadstead_upstream_breaker", "} 2").await
    };
    eventually("the upstream is failing", is_failing).await;
}

/// The status of a request, and the whole seconds of paused time that it takes.
async fn timed(gateway: &GatewayFixture, path: &str) -> (u16, u64) {
    let began = Instant::now();
    (gateway.get(path).await.status.as_u16(), began.elapsed().as_secs())
}

#[tokio::test]
async fn pushed_tags_new_images_and_lists_arrive_a_second_after_an_outage() {
    pause_time();
    let gateway = start(1, |_| {}).await;
    let repositories = ["a/one", "a/two", "b/three"];
    for (seed, repository) in (1..).zip(repositories) {
        store(&gateway, repository, &image(seed)).await;
    }
    gateway.upstream().push("a/one", "x", &image(4));
    gateway.upstream().push("c/new", "x", &image(5));
    let uncached = [manifest("c/new", "x"), blob("c/new", layer(&image(5))), tag_list("c/new")];
    gateway.upstream().set_faults([unavailable()]);
    for (seed, repository) in (1..).zip(repositories) {
        assert_eq!(look_up(&gateway, repository).await, image(seed).digest());
    }
    for path in &uncached {
        assert_eq!(gateway.get(path).await.status, 502, "{path}");
    }

    gateway.upstream().set_faults([]);
    gateway.clock.advance(SECOND);

    assert_eq!(look_up(&gateway, "a/one").await, image(4).digest());
    for path in &uncached {
        assert_eq!(gateway.get(path).await.status, 200, "{path}");
    }
}

#[tokio::test]
async fn broken_layers_affect_no_other_image_of_their_repository() {
    pause_time();
    let gateway = start(1, |_| {}).await;
    store(&gateway, "a", &image(1)).await;
    let broken = [image(2), image(3)];
    gateway.upstream().set_faults(broken.iter().map(|image| unavailable().of(layer(image))));
    for (tag, image) in ["y", "z"].into_iter().zip(&broken) {
        gateway.upstream().push("a", tag, image);
        gateway.get(&manifest("a", tag)).await;
        for _ in 0..3 {
            assert_eq!(gateway.get(&blob("a", layer(image))).await.status, 502);
        }
    }

    gateway.upstream().push("a", "x", &image(4));

    assert_eq!(look_up(&gateway, "a").await, image(4).digest());
    assert_eq!(gateway.get(&blob("a", layer(&image(4)))).await.status, 200);
}

#[tokio::test]
async fn a_moved_tag_falls_back_exactly_while_a_part_of_its_image_fails() {
    pause_time();
    let (old, new) = (image(1), image(2));
    let damage = Fault::new(Effect::Corrupt { at: 0 });
    for (first, later) in
        [(unavailable(), unavailable()), (unavailable(), Fault::new(Effect::Hold)), (damage.clone(), damage)]
    {
        let gateway = start(1, |_| {}).await;
        store(&gateway, "a", &old).await;
        gateway.upstream().push("a", "x", &new);
        gateway.upstream().set_faults([first.of(layer(&new))]);
        assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), new.digest());
        drop(client().get(gateway.url(&blob("a", layer(&new)))).send().await);
        eventually("the tag falls back", async || look_up(&gateway, "a").await == old.digest()).await;

        gateway.upstream().set_faults([later.of(layer(&new))]);
        for _ in 0..3 {
            gateway.clock.advance(3 * SECOND);
            assert_eq!(look_up(&gateway, "a").await, old.digest());
        }

        gateway.upstream().set_faults([]);
        gateway.upstream().release();
        gateway.clock.advance(3 * SECOND);
        eventually("the tag has its new image", async || look_up(&gateway, "a").await == new.digest()).await;
    }
}

#[tokio::test]
async fn slow_metadata_does_not_hide_that_a_tag_has_moved_to_a_cached_image_or_is_gone() {
    pause_time();
    let gateway = start(1, |_| {}).await;
    store(&gateway, "a", &image(1)).await;
    store(&gateway, "gone", &image(3)).await;
    gateway.upstream().push("a", "tested", &image(2));
    gateway.get(&manifest("a", "tested")).await;
    gateway.all_recorded().await;

    gateway.upstream().push("a", "x", &image(2));
    gateway.upstream().remove("gone", "x");
    gateway.meta.delay_reads(5 * SECOND);

    assert_eq!(look_up(&gateway, "a").await, image(2).digest());
    assert_eq!(gateway.head(&manifest("gone", "x")).await.status, 404);
}

#[tokio::test]
async fn overlapping_pulls_of_a_moved_tag_all_get_the_new_image_from_a_slow_upstream() {
    pause_time();
    let gateway = &start(1, |_| {}).await;
    store(gateway, "a", &image(1)).await;
    gateway.upstream().push("a", "x", &image(2));
    gateway.upstream().set_faults([Fault::latency(Duration::from_millis(2300))]);

    let pulls = [0, 4200, 5000].map(|start| async move {
        tokio::time::sleep(Duration::from_millis(start)).await;
        gateway.clock.advance(2 * SECOND);
        look_up(gateway, "a").await
    });

    assert_eq!(join_all(pulls).await, [image(2).digest(); 3]);
}

#[tokio::test]
async fn while_an_upstream_hangs_stored_tags_and_lists_take_a_second() {
    pause_time();
    let gateway = start(1, |_| {}).await;
    store(&gateway, "a", &image(1)).await;
    gateway.upstream().push("a", "deleted", &image(1));
    gateway.get(&manifest("a", "deleted")).await;
    gateway.all_recorded().await;
    gateway.upstream().remove("a", "deleted");
    gateway.clock.advance(2 * SECOND);
    assert_eq!(gateway.get(&manifest("a", "deleted")).await.status, 404);

    hang(&gateway, &manifest("a", "x")).await;

    for path in [manifest("a", "x"), manifest("a", "deleted"), tag_list("a")] {
        assert_eq!(timed(&gateway, &path).await, (200, 1), "{path}");
    }
}

#[tokio::test]
async fn a_moved_tag_whose_manifest_hangs_delays_only_the_first_pull() {
    pause_time();
    let gateway = start(1, |_| {}).await;
    store(&gateway, "a", &image(1)).await;
    gateway.upstream().push("a", "x", &image(2));
    gateway.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::ManifestGet)]);
    assert_eq!(look_up(&gateway, "a").await, image(1).digest());

    gateway.clock.advance(2 * SECOND);

    assert_eq!(timed(&gateway, &manifest("a", "x")).await, (200, 1));
}

#[tokio::test]
async fn a_mirror_that_hangs_is_passed_after_a_second() {
    pause_time();
    let gateway = start(2, |settings| settings[0].on_error = OnError::Next).await;
    store(&gateway, "a", &image(1)).await;
    gateway.upstreams[1].push("a", "new", &image(2));
    gateway.upstreams[1].push("a", "other", &image(3));

    hang(&gateway, &manifest("a", "x")).await;

    for path in [manifest("a", "new"), manifest("a", image(3).digest())] {
        assert_eq!(timed(&gateway, &path).await, (200, 1), "{path}");
    }
}

#[tokio::test]
async fn a_failing_upstream_that_alone_has_a_digest_is_still_waited_for() {
    pause_time();
    let gateway = start(2, |_| {}).await;
    gateway.upstream().push("a", "x", &image(1));
    gateway.upstream().set_faults([unavailable()]);
    for tag in ["y", "z"] {
        assert_eq!(gateway.get(&manifest("a", tag)).await.status, 502);
    }

    gateway.upstream().set_faults([Fault::latency(3 * SECOND)]);

    assert_eq!(timed(&gateway, &manifest("a", image(1).digest())).await, (200, 3));
}

#[tokio::test]
async fn requests_that_hang_do_not_keep_the_password_from_other_repositories() {
    pause_time();
    let gateway =
        start(1, |settings| settings[0].credentials = Some(GatewayFixture::credentials("me", "secret"))).await;
    gateway.upstream().set_auth(Auth::Basic(Credentials::new("me", "secret")));
    store(&gateway, "a", &image(1)).await;
    assert_eq!(gateway.get(&manifest("stuck", "x")).await.status, 404);
    gateway.upstream().push("a", "x", &image(2));
    gateway.upstream().set_faults([Fault::new(Effect::Hold).in_repository("stuck")]);

    let stuck = join_all((0..12).map(async |tag| gateway.get(&manifest("stuck", &tag.to_string())).await));
    let healthy = async {
        gateway
            .upstream()
            .wait_for(|counters| counters.in_flight(Kind::ManifestHead) + counters.in_flight(Kind::ManifestGet) >= 12)
            .await;
        look_up(&gateway, "a").await
    };

    tokio::select! {
        _ = stuck => panic!("the healthy repository has waited for the stuck one"),
        digest = healthy => assert_eq!(digest, image(2).digest()),
    }
}

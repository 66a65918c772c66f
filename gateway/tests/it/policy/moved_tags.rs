//! A tag that has moved can be pulled in an outage, for every platform that clients have pulled under it.

use std::time::Duration;

use roadstead_base::config::Timeouts;
use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{Consistency, TagEntryQuery};
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use roadstead_proto::records::platforms::PlatformsQuery;
use roadstead_proto::records::statistics::StatisticsRow;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Config, Fault, Kind, RateLimit};

use super::helpers::{DAY, image};
use super::tags_in_use::reported_pull;
use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, blob, eventually, manifest, pause_time};

const AMD64: usize = 0;
const ARM64: usize = 1;

async fn prefetching(config: Config) -> GatewayFixture {
    GatewayFixture::with_defaults(config).await.prefetching(4).await
}

async fn download(gateway: &GatewayFixture, image: &Image) {
    assert_eq!(gateway.get(&manifest("app", image.digest())).await.status, 200);
    for part in image.blobs() {
        assert_eq!(gateway.get(&blob("app", part.digest())).await.status, 200);
    }
    until_stored(gateway, image).await;
}

async fn until_stored(gateway: &GatewayFixture, image: &Image) {
    for part in image.blobs() {
        gateway.settle(part.digest()).await;
    }
    gateway.all_recorded().await;
}

async fn look_up(gateway: &GatewayFixture) -> String {
    let answer = gateway.head(&manifest("app", "1")).await;
    gateway.all_recorded().await;
    answer.header("docker-content-digest").to_owned()
}

/// Pulls some entries of `index` under `app:1`, which must lead to it.
async fn pull(gateway: &GatewayFixture, index: &Index, entries: &[usize]) {
    assert_eq!(look_up(gateway).await, index.digest());
    for entry in entries {
        download(gateway, &index.images()[*entry]).await;
    }
}

/// The restart records the pulls so far, and shows that nothing depends on the gateway's memory.
async fn restart_after(gateway: &mut GatewayFixture, days: u32) {
    gateway.restart().await;
    gateway.clock.advance(days * DAY);
}

async fn move_tag(gateway: &mut GatewayFixture, index: &Index) {
    restart_after(gateway, 1).await;
    gateway.upstream().push("app", "1", index);
}

/// Pulls an image of one platform, and moves its tag to one whose layers cannot be downloaded. Returns both.
async fn move_to_an_image_without_layers(gateway: &mut GatewayFixture) -> [Image; 2] {
    let [old, new] = [1, 2].map(|seed| Image::builder(seed).layers(&[100]).build());
    gateway.upstream().push("app", "1", &old);
    look_up(gateway).await;
    download(gateway, &old).await;

    restart_after(gateway, 1).await;
    gateway.upstream().push("app", "1", &new);
    gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE").on(Kind::BlobGet)]);
    assert_eq!(look_up(gateway).await, new.digest());
    [old, new]
}

async fn begin_outage(gateway: &mut GatewayFixture) {
    gateway.upstream().stop().await;
    restart_after(gateway, 1).await;
}

/// Downloads for moved tags start in order. This moves another tag, and waits for its download.
async fn wait_for_earlier_downloads(gateway: &GatewayFixture) {
    let [old, new] = [91, 92].map(|seed| Image::builder(seed).layers(&[10]).build());
    gateway.upstream().push("free/marker", "1", &old);
    gateway.get(&manifest("free/marker", "1")).await;
    until_stored(gateway, &old).await;
    for part in old.blobs() {
        gateway.get(&blob("free/marker", part.digest())).await;
    }

    gateway.upstream().push("free/marker", "1", &new);
    gateway.clock.advance(DAY);
    gateway.head(&manifest("free/marker", "1")).await;
    until_stored(gateway, &new).await;
}

/// The platforms of `app` that the metadata has recorded as in use, by name.
async fn recorded_platforms(gateway: &GatewayFixture) -> Vec<String> {
    let group = GroupId(1);
    let name = gateway.configuration().await.upstreams[0].full_name(group, &"app".parse().unwrap());
    let pulls = gateway.meta.query(&PlatformsQuery { group, name }, Consistency::Local).await.unwrap();

    let mut names: Vec<_> = pulls.platforms.into_iter().map(|platform| platform.name).collect();
    names.sort();
    names
}

/// Lets clients fail to download a layer of `new` until the tag gives them `old` instead.
async fn fail_until_fallback(gateway: &GatewayFixture, old: &Image, new: &Image) {
    eventually("the tag falls back", async || {
        assert_ne!(gateway.get(&blob("app", new.layers()[0].digest())).await.status, 200);
        look_up(gateway).await == old.digest()
    })
    .await;
}

#[tokio::test]
async fn a_lookup_downloads_the_new_image_for_the_platforms_in_use_only() {
    let mut gateway = prefetching(Config::default()).await;
    gateway.upstream().push("app", "1", &image(1));
    pull(&gateway, &image(1), &[ARM64]).await;

    move_tag(&mut gateway, &image(2)).await;
    look_up(&gateway).await;
    until_stored(&gateway, &image(2).images()[ARM64]).await;
    assert_eq!(gateway.upstream().counters().manifest_requests("app", image(2).images()[AMD64].digest()), 0);

    begin_outage(&mut gateway).await;
    pull(&gateway, &image(2), &[ARM64]).await;
}

#[tokio::test]
async fn a_platform_stays_in_use_while_only_another_one_is_pulled() {
    let mut gateway = prefetching(Config::default()).await;
    gateway.upstream().push("app", "1", &image(1));
    pull(&gateway, &image(1), &[AMD64, ARM64]).await;

    for seed in 2..5 {
        move_tag(&mut gateway, &image(seed)).await;
        pull(&gateway, &image(seed), &[AMD64]).await;
        until_stored(&gateway, &image(seed).images()[ARM64]).await;
    }

    begin_outage(&mut gateway).await;
    pull(&gateway, &image(4), &[AMD64, ARM64]).await;
}

#[tokio::test]
async fn a_pull_and_the_background_download_share_their_request_for_a_manifest() {
    let mut gateway = prefetching(Config::default()).await;
    gateway.upstream().push("app", "1", &image(1));
    pull(&gateway, &image(1), &[AMD64]).await;
    move_tag(&mut gateway, &image(2)).await;
    let platform = image(2).images()[AMD64].digest().to_owned();
    gateway.upstream().set_faults([Fault::latency(Duration::from_millis(500)).of(&platform)]);

    pull(&gateway, &image(2), &[AMD64]).await;

    assert_eq!(gateway.upstream().counters().manifest_requests("app", &platform), 1);
}

#[tokio::test]
async fn an_attestation_and_its_referrers_are_downloaded_if_clients_pulled_them() {
    let mut gateway = prefetching(Config::default()).await;
    let [old, new] = [1, 2].map(|seed| Index::attested(Image::builder(seed).layers(&[100]).build()));
    let referrers = |index: &Index| manifest("app", &index.images()[1].digest().replace(':', "-"));
    gateway.upstream().push("app", "1", &old);
    pull(&gateway, &old, &[0, 1]).await;
    assert_eq!(gateway.get(&referrers(&old)).await.status, 404);

    move_tag(&mut gateway, &new).await;
    look_up(&gateway).await;
    let tag = new.images()[1].digest().replace(':', "-");
    eventually("the referrers are requested", async || {
        gateway.upstream().counters().manifest_requests("app", &tag) > 0
    })
    .await;
    gateway.all_recorded().await;

    begin_outage(&mut gateway).await;
    pull(&gateway, &new, &[0, 1]).await;
    assert_eq!(gateway.get(&referrers(&new)).await.status, 404);
}

#[tokio::test]
async fn a_tag_that_is_only_looked_up_is_not_downloaded_for_ever_and_keeps_its_last_complete_image() {
    let mut gateway = prefetching(Config::default()).await;
    gateway.upstream().push("app", "1", &image(1));
    pull(&gateway, &image(1), &[AMD64]).await;
    move_tag(&mut gateway, &image(2)).await;
    look_up(&gateway).await;
    until_stored(&gateway, &image(2).images()[AMD64]).await;

    restart_after(&mut gateway, 5).await;
    move_tag(&mut gateway, &image(3)).await;
    assert_eq!(look_up(&gateway).await, image(3).digest());
    wait_for_earlier_downloads(&gateway).await;
    assert_eq!(gateway.upstream().counters().manifest_requests("app", image(3).images()[AMD64].digest()), 0);

    begin_outage(&mut gateway).await;
    pull(&gateway, &image(2), &[AMD64]).await;
    restart_after(&mut gateway, 200).await;
    pull(&gateway, &image(2), &[AMD64]).await;
}

#[tokio::test]
async fn the_last_quarter_of_the_pull_limit_is_left_to_clients() {
    let rate_limit = RateLimit { spent: 80, window_seconds: 30 * DAY.as_secs(), ..RateLimit::default() };
    let mut gateway = prefetching(Config { rate_limit: Some(rate_limit), ..Config::default() }).await;
    gateway.upstream().push("app", "1", &image(1));
    pull(&gateway, &image(1), &[AMD64, ARM64]).await;

    restart_after(&mut gateway, 5).await;
    gateway.upstream().push("app", "1", &image(2));
    pull(&gateway, &image(2), &[AMD64]).await;
    assert_eq!(gateway.upstream().counters().manifest_requests("app", image(2).images()[ARM64].digest()), 0);

    begin_outage(&mut gateway).await;
    pull(&gateway, &image(1), &[AMD64, ARM64]).await;
}

#[tokio::test]
async fn an_outage_serves_the_previous_image_of_a_single_platform_until_the_new_one_is_stored() {
    let mut gateway = prefetching(Config::default()).await;
    let [old, new] = move_to_an_image_without_layers(&mut gateway).await;

    begin_outage(&mut gateway).await;
    assert_eq!(look_up(&gateway).await, old.digest());

    gateway.upstream().set_faults([]);
    gateway.upstream().resume().await.unwrap();
    restart_after(&mut gateway, 1).await;
    assert_eq!(look_up(&gateway).await, new.digest());
    until_stored(&gateway, &new).await;
}

#[tokio::test]
async fn an_outage_serves_the_previous_image_although_the_metadata_is_slow() {
    let timeouts = Timeouts { stale: Duration::from_millis(100), ..Timeouts::default() };
    let mut gateway = prefetching(Config::default()).await;
    let [old, _] = move_to_an_image_without_layers(&mut gateway).await;
    gateway.timeouts = timeouts;
    begin_outage(&mut gateway).await;

    gateway.meta.delay_reads(timeouts.stale / 2);

    assert_eq!(look_up(&gateway).await, old.digest());
}

#[tokio::test]
async fn an_upstream_that_fails_only_for_tags_does_not_keep_clients_on_the_previous_image() {
    let mut gateway = GatewayFixture::with_defaults(Config::default()).await;
    gateway.upstream().push("app", "1", &image(1));
    pull(&gateway, &image(1), &[AMD64]).await;
    move_tag(&mut gateway, &image(2)).await;
    look_up(&gateway).await;

    gateway.upstream().set_faults([Fault::bare_status(403, "<html>blocked").of("1")]);
    restart_after(&mut gateway, 30).await;
    assert_eq!(look_up(&gateway).await, image(1).digest());
    until_stored(&gateway, &image(2).images()[AMD64]).await;

    restart_after(&mut gateway, 1).await;
    pull(&gateway, &image(2), &[AMD64]).await;
}

#[tokio::test]
async fn an_outage_does_not_go_back_to_a_recalled_image() {
    let mut api = ApiFixture::over(GatewayFixture::with_defaults(Config::default()).await).await;
    api.gateway.upstream().push("app", "1", &image(1));
    pull(&api.gateway, &image(1), &[AMD64]).await;
    move_tag(&mut api.gateway, &image(2)).await;
    look_up(&api.gateway).await;
    begin_outage(&mut api.gateway).await;
    assert_eq!(look_up(&api.gateway).await, image(1).digest());

    api.gateway.restart().await;
    api.recall_without_hold(image(1).digest()).await;

    assert_eq!(look_up(&api.gateway).await, image(2).digest());
}

#[tokio::test]
async fn an_explanation_names_the_image_that_an_outage_serves() {
    let mut gateway = prefetching(Config::default()).await;
    let [old, _] = move_to_an_image_without_layers(&mut gateway).await;
    begin_outage(&mut gateway).await;
    let api = ApiFixture::over(gateway).await;

    eventually("the outage is noticed", async || {
        assert_eq!(look_up(&api.gateway).await, old.digest());
        api.gateway.clock.advance(Duration::from_secs(6));
        api.explained("app:1").await["digest"] == old.digest()
    })
    .await;
}

#[tokio::test]
async fn a_platform_stays_in_use_after_its_image_has_left_the_history() {
    const RARE_PULL: u64 = 4;
    const LAST: u64 = 53;
    let mut gateway = prefetching(Config::default()).await;
    for seed in 1..=LAST {
        // The history first drops the digests that followed each other closely.
        gateway.clock.advance(Duration::from_secs(if seed.abs_diff(RARE_PULL) < 2 { 2 } else { 60 }));
        gateway.upstream().push("app", "1", &image(seed));
        pull(&gateway, &image(seed), if seed == RARE_PULL { &[AMD64, ARM64] } else { &[AMD64] }).await;
    }

    let query = TagEntryQuery::new(UpstreamId(1), &"app".parse().unwrap(), &"1".parse().unwrap());
    let history = gateway.meta.query(&query, Consistency::Local).await.unwrap().unwrap().history;
    assert!(history.iter().all(|seen| seen.digest.to_string() != image(RARE_PULL).digest()));
    until_stored(&gateway, &image(LAST).images()[ARM64]).await;

    begin_outage(&mut gateway).await;
    pull(&gateway, &image(LAST), &[AMD64, ARM64]).await;
}

#[tokio::test]
async fn a_platform_that_was_pulled_before_platforms_were_recorded_is_still_in_use() {
    let gateway = prefetching(Config::default()).await;
    gateway.upstream().push("app", "1", &image(1));
    look_up(&gateway).await;
    let digest = image(1).images()[ARM64].digest().parse().ok();
    let earlier_pull = StatisticsRow { digest, tag: None, ..reported_pull(1, gateway.clock.now()) };
    gateway.meta.propose(Command::RecordStatistics(vec![earlier_pull])).await.unwrap();

    pull(&gateway, &image(1), &[AMD64]).await;

    eventually("both are recorded", async || recorded_platforms(&gateway).await == ["linux/amd64", "linux/arm64"])
        .await;
}

#[tokio::test]
async fn a_tag_whose_images_are_only_read_is_not_followed() {
    let mut gateway = GatewayFixture::with_defaults(Config::default()).await;
    gateway.upstream().push("app", "1", &image(1));
    look_up(&gateway).await;
    let read = image(1).images()[AMD64].clone();
    assert_eq!(gateway.get(&manifest("app", read.digest())).await.status, 200);
    assert_eq!(gateway.get(&blob("app", read.config().digest())).await.status, 200);
    gateway = gateway.prefetching(4).await;

    move_tag(&mut gateway, &image(2)).await;
    look_up(&gateway).await;
    wait_for_earlier_downloads(&gateway).await;

    assert_eq!(gateway.upstream().counters().manifest_requests("app", image(2).images()[AMD64].digest()), 0);
}

#[tokio::test]
async fn while_no_layers_arrive_a_confirmed_tag_serves_its_previous_image_until_a_pull_finds_them_again() {
    pause_time();
    let mut gateway = GatewayFixture::with_defaults(Config::default()).await;
    let [old, new] = move_to_an_image_without_layers(&mut gateway).await;

    fail_until_fallback(&gateway, &old, &new).await;
    let answer = gateway.head(&manifest("app", "1")).await;
    assert!(answer.header("cache-status").starts_with("roadstead; hit; ttl=0; detail="), "{answer:?}");

    gateway.upstream().set_faults([]);
    gateway.clock.advance(Duration::from_secs(1));
    assert_eq!(look_up(&gateway).await, new.digest());
}

#[tokio::test]
async fn the_previous_image_is_served_and_explained_within_a_long_ttl() {
    let mut gateway = GatewayFixture::start().await;
    let [old, new] = move_to_an_image_without_layers(&mut gateway).await;
    let api = ApiFixture::over(gateway).await;

    fail_until_fallback(&api.gateway, &old, &new).await;

    assert_eq!(api.explained("app:1").await["digest"], old.digest());
}

#[tokio::test]
async fn a_used_up_pull_limit_serves_the_image_that_is_stored_for_all_platforms() {
    let rate_limit = RateLimit { spent: 97, window_seconds: 30 * DAY.as_secs(), ..RateLimit::default() };
    let mut gateway = prefetching(Config { rate_limit: Some(rate_limit), ..Config::default() }).await;
    gateway.upstream().push("app", "1", &image(1));
    pull(&gateway, &image(1), &[AMD64, ARM64]).await;
    move_tag(&mut gateway, &image(2)).await;
    pull(&gateway, &image(2), &[AMD64]).await;

    gateway.clock.advance(Duration::from_secs(6));

    pull(&gateway, &image(1), &[AMD64, ARM64]).await;
    let answer = gateway.head(&manifest("app", "1")).await;
    assert_eq!(answer.header("cache-status"), "roadstead; hit; ttl=0; detail=rate_limited");
}

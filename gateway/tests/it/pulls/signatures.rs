//! Signatures are part of the image: as fresh as lists, and there in an outage for as long as the image is.

use std::time::Duration;

use reqwest::StatusCode;
use roadstead_api::iso8601;
use roadstead_proto::configuration::rule::Rules;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Config, Effect, Fault, Kind};
use serde_json::{Value, json};

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, blob, manifest};

const MINUTE: Duration = Duration::from_secs(60);
const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[100]).build()
}

fn cosign_tag(image: &Image) -> String {
    format!("{}.sig", image.digest().replace(':', "-"))
}

/// Pushes an image to the last upstream, with a signature in each of cosign's formats.
fn push_signed(gateway: &GatewayFixture, tag: &str, image: &Image, seed: u64) {
    let upstream = gateway.upstreams.last().unwrap();
    upstream.push("a", tag, image);
    upstream.push("a", &format!("bundle{seed}"), &Image::artifact(seed, "application/x-bundle", image.manifest(), 50));
    upstream.push("a", &cosign_tag(image), &self::image(seed + 1));
}

async fn json_of(gateway: &GatewayFixture, path: &str) -> Option<Value> {
    let answer = gateway.get(path).await;
    assert!(matches!(answer.status.as_u16(), 200 | 404), "{path}: {answer:?}");
    answer.status.is_success().then(|| serde_json::from_slice(&answer.body).unwrap())
}

/// Reads all signatures as a verifying client does, and returns their number.
async fn verify(gateway: &GatewayFixture, image: &Image) -> usize {
    let list = json_of(gateway, &format!("a/referrers/{}", image.digest())).await.unwrap();
    let mut references = vec![cosign_tag(image)];
    references.extend(
        list["manifests"]
            .as_array()
            .unwrap()
            .iter()
            .map(|descriptor| descriptor["digest"].as_str().unwrap().to_owned()),
    );
    let mut found = 0;
    for reference in references {
        let Some(signature) = json_of(gateway, &manifest("a", &reference)).await else { continue };
        let payload = signature["layers"][0]["digest"].as_str().unwrap();
        assert_eq!(gateway.get(&blob("a", payload)).await.digest(), payload);
        found += 1;
    }
    found
}

async fn restart_in_a_long_outage(gateway: &mut GatewayFixture) {
    gateway.restart().await;
    for upstream in &gateway.upstreams {
        upstream.stop().await;
    }
    gateway.clock.advance(MONTH);
}

#[tokio::test]
async fn what_a_client_verified_is_there_after_a_restart_in_an_outage() {
    let mut gateway = GatewayFixture::with(vec![Config::default(); 2], |_| {}).await;
    let (signed, unsigned) = (image(1), image(2));
    push_signed(&gateway, "signed", &signed, 10);
    gateway.upstreams[1].push("a", "unsigned", &unsigned);
    assert_eq!((verify(&gateway, &signed).await, verify(&gateway, &unsigned).await), (2, 0));
    restart_in_a_long_outage(&mut gateway).await;
    assert_eq!((verify(&gateway, &signed).await, verify(&gateway, &unsigned).await), (2, 0));
}

#[tokio::test]
async fn a_warm_up_stores_signatures_and_that_there_are_none() {
    let mut api = ApiFixture::over(GatewayFixture::with(vec![Config::default(); 2], |_| {}).await).await;
    let (signed, unsigned) = (image(3), image(4));
    push_signed(&api.gateway, "signed", &signed, 20);
    api.gateway.upstreams[1].push("a", "unsigned", &unsigned);
    api.maintainer().post("/api/v1/registries/1/warm_up", json!({ "images": ["a:signed", "a:unsigned"] })).await;
    restart_in_a_long_outage(&mut api.gateway).await;
    assert_eq!((verify(&api.gateway, &signed).await, verify(&api.gateway, &unsigned).await), (2, 0));
}

#[tokio::test]
async fn a_firewall_in_front_of_the_referrers_withdraws_no_signature() {
    let gateway = GatewayFixture::start().await;
    let image = image(13);
    push_signed(&gateway, "x", &image, 70);
    assert_eq!(verify(&gateway, &image).await, 2);
    for firewall in [Fault::bare_status(403, "blocked"), Fault::status(403, "DENIED"), Fault::new(Effect::Garbage)] {
        gateway.upstream().set_faults([firewall.on(Kind::Referrers)]);
        gateway.clock.advance(MINUTE);
        assert_eq!(verify(&gateway, &image).await, 2);
    }
}

#[tokio::test]
async fn a_warm_up_fails_for_signatures_only_if_another_attempt_may_get_them() {
    for (status, is_complete) in [(500, true), (503, false)] {
        let api = ApiFixture::open().await;
        api.gateway.upstream().push("a", "x", &image(5));
        api.gateway.upstream().set_faults([Fault::status(status, "UNKNOWN").on(Kind::Referrers)]);
        let lines = api.maintainer().post("/api/v1/registries/1/warm_up", json!({ "images": ["a:x"] })).await.body;
        let last = lines.as_array().unwrap().iter().rfind(|line| line["image"] == "a:x").unwrap();
        assert_eq!(last["is_complete"], is_complete, "{last}");
    }
}

#[tokio::test]
async fn an_outage_does_not_make_an_image_unsigned() {
    let gateway = GatewayFixture::start().await;
    let (signed, uncached) = (image(6), image(7));
    push_signed(&gateway, "x", &signed, 30);
    gateway.get(&manifest("a", "x")).await;
    assert_eq!(gateway.get(&manifest("a", &cosign_tag(&uncached))).await.status, StatusCode::NOT_FOUND);
    gateway.upstream().stop().await;
    gateway.clock.advance(MINUTE);
    for (image, why) in [(signed, "no client has asked"), (uncached, "nothing is stored for invented digests")] {
        assert_eq!(gateway.get(&manifest("a", &cosign_tag(&image))).await.status, StatusCode::BAD_GATEWAY, "{why}");
    }
}

#[tokio::test]
async fn signatures_in_both_formats_come_and_go_within_a_minute() {
    let mut gateway = GatewayFixture::with(vec![Config::default()], |settings| settings[0].ttl = Duration::ZERO).await;
    let image = image(8);
    gateway.upstream().push("a", "x", &image);
    assert_eq!(verify(&gateway, &image).await, 0);
    push_signed(&gateway, "x", &image, 40);
    gateway.clock.advance(MINUTE);
    assert_eq!(verify(&gateway, &image).await, 2);
    gateway.restart().await;
    let withdrawn = Fault::status(404, "MANIFEST_UNKNOWN");
    gateway.upstream().set_faults([withdrawn.on(Kind::Referrers).on_manifests()]);
    gateway.clock.advance(MINUTE);
    assert_eq!(verify(&gateway, &image).await, 0);
    restart_in_a_long_outage(&mut gateway).await;
    assert_eq!(verify(&gateway, &image).await, 0, "an outage brings no withdrawn signature back");
}

#[tokio::test]
async fn a_silent_upstream_delays_the_answer_that_there_is_none_as_briefly_as_a_stale_copy() {
    let timeouts =
        roadstead_base::config::Timeouts { stale: Duration::from_millis(200), answer: MONTH, ..Default::default() };
    let gateway = GatewayFixture::with_timeouts_and_settings(vec![Config::default()], timeouts, |_| {}).await;
    let image = image(9);
    gateway.upstream().push("a", "x", &image);
    assert_eq!(verify(&gateway, &image).await, 0);
    gateway.upstream().set_faults([Fault::new(Effect::Hold)]);
    gateway.clock.advance(MINUTE);
    let verified = tokio::time::timeout(MINUTE, verify(&gateway, &image)).await;
    assert_eq!(verified, Ok(0));
}

#[tokio::test]
async fn a_limit_for_manifests_does_not_keep_a_client_from_the_referrers_of_an_uncached_image() {
    let gateway = GatewayFixture::start().await;
    let image = image(14);
    push_signed(&gateway, "x", &image, 80);
    gateway.upstream().set_faults([Fault::status(429, "TOOMANYREQUESTS").on_manifests()]);
    assert!(json_of(&gateway, &format!("a/referrers/{}", image.digest())).await.is_some());
}

#[tokio::test]
async fn a_silent_upstream_delays_a_signature_without_its_image_only_briefly() {
    let timeouts =
        roadstead_base::config::Timeouts { stale: Duration::from_millis(200), answer: MONTH, ..Default::default() };
    let gateway = GatewayFixture::with_timeouts_and_settings(vec![Config::default()], timeouts, |_| {}).await;
    let tag = cosign_tag(&image(15));
    gateway.upstream().push("signatures", &tag, &image(16));
    assert!(json_of(&gateway, &manifest("signatures", &tag)).await.is_some());
    gateway.upstream().set_faults([Fault::new(Effect::Hold)]);
    gateway.clock.advance(MINUTE);
    let signature = tokio::time::timeout(MINUTE, json_of(&gateway, &manifest("signatures", &tag))).await;
    assert!(matches!(signature, Ok(Some(_))));
}

#[tokio::test]
async fn a_rule_that_allows_some_tags_allows_their_signatures() {
    let rules = Rules::new(vec!["allow a:1.*".parse().unwrap()]).unwrap();
    let gateway = GatewayFixture::with(vec![Config::default()], |settings| settings[0].rules = rules).await;
    let image = image(11);
    push_signed(&gateway, "1.0", &image, 50);
    assert_eq!(verify(&gateway, &image).await, 2);
}

#[tokio::test]
async fn an_index_that_is_served_under_its_own_fallback_tag_has_no_referrers() {
    let gateway = GatewayFixture::start().await;
    let index = Index::of_platforms(1, &[("linux", "amd64"), ("linux", "arm64")], &[100]);
    let fallback_tag = index.digest().replace(':', "-");
    gateway.upstream().push("a", &fallback_tag, &index);
    gateway.upstream().set_faults([Fault::status(404, "UNSUPPORTED").on(Kind::Referrers)]);
    let list = json_of(&gateway, &format!("a/referrers/{}", index.digest())).await.unwrap();
    assert_eq!(list["manifests"], json!([]));
}

#[tokio::test]
async fn reports_show_that_a_signature_is_fresh_for_a_minute() {
    let api = ApiFixture::open().await;
    let signed = image(1);
    push_signed(&api.gateway, "1", &signed, 10);
    let tag = cosign_tag(&signed);
    json_of(&api.gateway, &manifest("a", &tag)).await.unwrap();
    api.gateway.settle(image(11).digest()).await;
    let explained = api.admin().get(&format!("/api/v1/explain?registry_id=1&image=a:{tag}")).await.body;
    let [checked_at, fresh_until] =
        ["checked_at", "fresh_until"].map(|name| iso8601::parse(explained[name].as_str().unwrap()).unwrap());
    assert_eq!(fresh_until, checked_at.after(MINUTE));
}

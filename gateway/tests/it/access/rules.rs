//! Rules of an upstream: which images are not requested from it, and the resulting answers.

use reqwest::Method;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::rule::{Effect, Rule, Rules};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{self, Kind};

use crate::support::gateway::{GatewayFixture, blob, eventually, manifest, read};

pub(crate) fn deny(image: &str, tag: Option<&str>, instead: Option<&str>) -> Rule {
    Rule {
        tag: tag.map(|tag| tag.parse().unwrap()),
        instead: instead.map(|text| text.parse().unwrap()),
        reason: instead.map(|_| "it is not hardened".parse().unwrap()),
        ..Rule::new(Effect::Deny, image.parse().unwrap())
    }
}

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[1000]).build()
}

/// Two upstreams, of which the first has these rules.
async fn ruled(rules: Vec<Rule>) -> GatewayFixture {
    let configs = vec![registry::Config::default(), registry::Config::default()];
    GatewayFixture::with(configs, |settings| settings[0].rules = Rules::new(rules).unwrap()).await
}

#[tokio::test]
async fn a_denied_image_is_not_requested_and_the_error_names_the_rule() {
    let gateway =
        ruled(vec![deny("other", None, None), deny("library/python", None, Some("dhi.io/python:3.11"))]).await;
    gateway.upstreams[0].push("library/python", "3.11", &image(1));
    let denied = gateway.get(&manifest("library/python", "3.11")).await;
    assert_eq!((denied.status.as_u16(), denied.code().as_str()), (403, "DENIED"));
    assert_eq!(
        denied.message(),
        "library/python:3.11 may not be pulled: the image is blocked by filter `deny \
         library/python` of upstream `first`: it is not hardened; use dhi.io/python:3.11 instead"
    );
    for part in image(1).blobs() {
        assert_eq!(gateway.get(&blob("library/python", part.digest())).await.status.as_u16(), 403);
    }
    assert_eq!(gateway.upstreams[0].counters().total(), 0, "it was not asked");
}

#[tokio::test]
async fn an_image_that_one_upstream_denies_is_requested_from_the_next() {
    let gateway = ruled(vec![deny("library/python", Some("3.*"), None)]).await;
    gateway.upstreams[0].push("library/python", "3.11", &image(1));
    gateway.upstreams[0].push("library/python", "latest", &image(3));
    gateway.upstreams[1].push("library/python", "3.11", &image(2));
    assert_eq!(gateway.get(&manifest("library/python", "3.11")).await.digest(), image(2).digest());
    assert_eq!(gateway.upstreams[0].counters().total(), 0);
    assert_eq!(gateway.get(&manifest("library/python", "latest")).await.digest(), image(3).digest());
}

/// Replaces the rules of the first upstream.
async fn add_rule(gateway: &GatewayFixture, rule: Rule) {
    let configuration = gateway.meta.configuration(Consistency::Local).await.unwrap();
    let mut settings: UpstreamSettings = configuration.upstreams[0].settings.clone();
    settings.rules = Rules::new(vec![rule]).unwrap();
    let update = Command::UpdateUpstream { id: UpstreamId(1), settings, if_updated_at: None };
    gateway.meta.propose(update).await.unwrap();
}

#[tokio::test]
async fn a_new_rule_applies_to_running_downloads() {
    let gateway = ruled(vec![]).await;
    // Too large for the buffers between the gateway and a client that does not read.
    let image = Image::builder(4).layers(&[32 << 20]).build();
    let layer = image.layers()[0].digest();
    gateway.upstreams[0].push("team/first", "x", &image);
    gateway.upstreams[0].push("team/both", "x", &image);
    gateway.upstreams[1].push("team/both", "x", &image);
    let download =
        async |repository| gateway.send(Method::GET, &gateway.url(&blob(repository, layer)), &[]).await.unwrap();
    let first = download("team/first").await;
    let both = download("team/both").await;
    add_rule(&gateway, deny("team/*", None, None)).await;
    let denied = async || gateway.get(&manifest("team/first", "x")).await.status.as_u16() == 403;
    eventually("the rule is applied", denied).await;
    assert!(read(first).await.is_err(), "the download is aborted");
    assert_eq!(digest_of(&read(both).await.unwrap()), layer, "the rest comes from the other upstream");
}

#[tokio::test]
async fn a_new_rule_applies_to_cached_content() {
    let gateway = ruled(vec![]).await;
    gateway.upstreams[0].push("library/python", "3.11", &image(1));
    let path = manifest("library/python", "3.11");
    assert_eq!(gateway.get(&path).await.digest(), image(1).digest());
    add_rule(&gateway, deny("library/*", None, None)).await;
    let denied = async || gateway.get(&path).await.status.as_u16() == 403;
    eventually("the rule is applied", denied).await;
    let by_digest = format!("library/python/manifests/{}", image(1).digest());
    assert_eq!(gateway.get(&by_digest).await.status.as_u16(), 403);
    assert_eq!(gateway.upstreams[0].counters().of(Kind::ManifestGet), 1);
}

#[tokio::test]
async fn an_allow_rule_denies_all_other_images() {
    let allow = Rule { effect: Effect::Allow, ..deny("library/*", None, None) };
    let gateway = GatewayFixture::with(vec![registry::Config::default()], |settings| {
        settings[0].rules = Rules::new(vec![allow]).unwrap();
    })
    .await;
    gateway.upstream().push("library/a", "x", &image(1));
    gateway.upstream().push("team/a", "x", &image(1));
    assert_eq!(gateway.get(&manifest("library/a", "x")).await.status.as_u16(), 200);
    let denied = gateway.get(&manifest("team/a", "x")).await;
    assert_eq!(denied.message(), "team/a:x may not be pulled: no filter of upstream `first` allows it");
    assert_eq!(gateway.get("team/a/tags/list").await.status.as_u16(), 403);
}

#[tokio::test]
async fn one_word_in_a_rule_is_an_official_image_at_a_mirror_of_docker_hub_only() {
    let allow = |image| Rule { effect: Effect::Allow, ..deny(image, None, None) };

    // Docker Hub is never asked for a name of one word.
    for (stands_for, statuses) in [("docker.io".parse().ok(), [404, 403, 403]), (None, [403, 200, 200])] {
        let rules = vec![
            allow("**"),
            allow("library/*"),
            deny("tool", None, None),
            deny("docker.io/library/redis", None, None),
        ];
        let gateway = GatewayFixture::with(vec![registry::Config::default()], |settings| {
            settings[0].rules = Rules::new(rules).unwrap();
            settings[0].stands_for = stands_for;
        })
        .await;

        for (repository, expected) in ["tool", "library/tool", "library/redis"].into_iter().zip(statuses) {
            gateway.upstream().push(repository, "1", &image(1));
            assert_eq!(gateway.get(&manifest(repository, "1")).await.status.as_u16(), expected, "{repository}");
        }
    }
}

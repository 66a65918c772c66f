//! A name without a host stays with the upstream that has served it. The upstreams are in the order of GitLab's tutorial,
//! with its TTL of a day.

use std::time::Duration;

use roadstead_base::config::Timeouts;
use roadstead_proto::configuration::registry::{LinkId, RegistryId, UpstreamId};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Effect, Fault};

use crate::support::gateway::{GatewayFixture, blob, follow_origin, manifest, pause_time};

const HARDENED: usize = 0;
const HUB: usize = 1;
const INTERNAL: usize = 2;
const TTL: Duration = Duration::from_hours(24);

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[100]).build()
}

/// The internal upstream has served `team/app:1`, which is image 1.
async fn tutorial() -> GatewayFixture {
    let gateway = GatewayFixture::with(vec![Config::default(); 3], |settings| {
        settings[HARDENED].stands_for = "dhi.io".parse().ok();
        settings[HUB].stands_for = "docker.io".parse().ok();
    })
    .await;
    gateway.upstreams[INTERNAL].push("team/app", "1", &image(1));
    assert_eq!(gateway.get(&manifest("team/app", "1")).await.digest(), image(1).digest());
    gateway.all_recorded().await;
    gateway
}

fn requests(gateway: &GatewayFixture) -> Vec<u64> {
    gateway.upstreams.iter().map(|upstream| upstream.counters().total()).collect()
}

#[tokio::test]
async fn a_stranger_who_publishes_the_name_is_never_asked() {
    let mut gateway = tutorial().await;
    for tag in ["1", "2"] {
        gateway.upstreams[HUB].push("team/app", tag, &image(9));
    }
    gateway.upstreams[INTERNAL].push("team/app", "3", &image(3));
    let before = requests(&gateway);

    for purge in [None, Some(Command::PurgeUpstream(UpstreamId(3))), Some(Command::PurgeRegistry(RegistryId(1)))] {
        if let Some(purge) = purge {
            gateway.meta.propose(purge).await.unwrap();
        }
        gateway.clock.advance(TTL);
        gateway.restart().await;

        assert_eq!(gateway.get(&manifest("team/app", "1")).await.digest(), image(1).digest());
        assert_eq!(gateway.get(&manifest("team/app", "3")).await.digest(), image(3).digest());
        assert_eq!(gateway.get(&format!("team/app/referrers/{}", image(9).digest())).await.status, 200);
        assert_eq!(gateway.get("team/app/tags/list").await.status, 200);
        for path in [
            manifest("team/app", "2"),
            manifest("team/app", image(9).digest()),
            manifest("team/app", &(image(9).digest().replace(':', "-") + ".sig")),
            blob("team/app", image(9).layers()[0].digest()),
        ] {
            assert_eq!(gateway.get(&path).await.status, 404, "{path}");
        }
    }

    assert_eq!(requests(&gateway)[..INTERNAL], before[..INTERNAL]);
}

#[tokio::test]
async fn another_gateway_follows_the_source_from_its_first_request() {
    let gateway = tutorial().await;
    let other = gateway.second_gateway().await;
    gateway.upstreams[INTERNAL].push("team/app", "2", &image(2));
    gateway.upstreams[HUB].push("team/app", "2", &image(9));

    assert_eq!(gateway.get_url(&other.url(&manifest("team/app", "2"))).await.digest(), image(2).digest());
}

#[tokio::test]
async fn within_its_ttl_a_tag_causes_no_request_to_any_upstream() {
    let mut gateway = GatewayFixture::with(vec![Config::default(); 2], |_| {}).await;
    gateway.upstreams[1].push("team/app", "1", &image(1));
    gateway.get(&manifest("team/app", "1")).await;
    gateway.upstreams[0].push("team/app", "1", &image(2));
    gateway.restart().await;
    let before = requests(&gateway);

    for _ in 0..5 {
        gateway.clock.advance(TTL / 6);
        assert_eq!(gateway.get(&manifest("team/app", "1")).await.digest(), image(1).digest());
        gateway.restart().await;
    }
    assert_eq!(requests(&gateway), before);

    gateway.clock.advance(TTL / 6);
    assert_eq!(gateway.get(&manifest("team/app", "1")).await.digest(), image(2).digest(), "the company's own image");
}

#[tokio::test]
async fn an_upstream_that_has_never_served_the_name_cannot_stop_it() {
    pause_time();
    let configs = vec![Config::default(); 2];
    let gateway = GatewayFixture::with_timeouts_and_settings(configs, Timeouts::default(), |_| {}).await;
    gateway.upstreams[1].push("team/app", "1", &image(1));
    gateway.get(&manifest("team/app", "1")).await;

    let faults = [Fault::status(500, "UNKNOWN"), Fault::status(401, "UNAUTHORIZED"), Fault::new(Effect::Hold)];
    for (seed, fault) in (2..).zip(faults) {
        let (new, tag) = (image(seed), seed.to_string());
        gateway.upstreams[0].set_faults([fault]);
        gateway.upstreams[1].push("team/app", "1", &new);
        gateway.upstreams[1].push("team/app", &tag, &new);
        gateway.all_recorded().await;
        gateway.clock.advance(TTL);

        for path in [manifest("team/app", "1"), manifest("team/app", &tag)] {
            assert_eq!(gateway.get(&path).await.digest(), new.digest(), "{path}");
        }
        assert_eq!(gateway.get(&blob("team/app", new.layers()[0].digest())).await.status, 200);
        assert_eq!(gateway.get("team/app/tags/list").await.status, 200);
    }
}

#[tokio::test]
async fn a_private_name_fails_with_advice_when_its_upstream_is_unlinked() {
    let mut gateway = tutorial().await;
    gateway.upstreams[HUB].push("team/app", "1", &image(9));
    gateway.meta.propose(Command::Unlink(LinkId(3))).await.unwrap();
    gateway.restart().await;
    let before = requests(&gateway);

    let refused = gateway.get(&manifest("team/app", "1")).await;
    assert!(refused.message().contains("roadstead image forget-source team/app"), "{refused:?}");
    assert_eq!(requests(&gateway), before);

    let repositories = vec!["team/app".parse().unwrap()];
    gateway.meta.propose(Command::ForgetSources { registry: RegistryId(1), repositories }).await.unwrap();
    gateway.restart().await;
    assert_eq!(gateway.get(&manifest("team/app", "1")).await.digest(), image(9).digest());
}

#[tokio::test]
async fn a_moved_image_is_found_once_its_source_is_forgotten() {
    let mut gateway = GatewayFixture::with(vec![Config::default(); 2], follow_origin).await;
    gateway.upstreams[0].push("team/app", "1", &image(1));
    gateway.get(&manifest("team/app", "1")).await;
    gateway.upstreams[0].remove("team/app", "1");
    gateway.upstreams[1].push("team/app", "1", &image(2));
    gateway.all_recorded().await;
    gateway.clock.advance(TTL);

    let refused = gateway.get(&manifest("team/app", "1")).await;
    assert!(refused.message().contains("roadstead image forget-source team/app"), "{refused:?}");

    let repositories = vec!["team/app".parse().unwrap()];
    gateway.meta.propose(Command::ForgetSources { registry: RegistryId(1), repositories }).await.unwrap();
    for _ in 0..2 {
        gateway.restart().await;
        assert_eq!(gateway.get(&manifest("team/app", "1")).await.digest(), image(2).digest());
    }
}

//! A refusal pauses only what caused it, and a passing one does not reach the client.

use std::time::Duration;

use futures::StreamExt as _;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Effect, Fault, Kind, Profile, RateLimit};

use crate::support::gateway::{GatewayFixture, blob, manifest};

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[10]).build()
}

fn too_many() -> Fault {
    Fault::status(429, "TOOMANYREQUESTS")
}

/// A gateway in front of a Docker Hub whose pull limit is used up.
async fn without_pulls_left() -> GatewayFixture {
    let config = Config { rate_limit: Some(RateLimit::used_up()), ..Profile::DockerHub.config() };
    GatewayFixture::with(vec![config], |_| {}).await
}

#[tokio::test]
async fn exempt_namespaces_are_served_while_fifty_clients_retry_five_hundred_limited_ones() {
    const NAMESPACES: u64 = 500;
    const CLIENTS: u64 = 50;
    const ROUNDS: u64 = 2;
    let gateway = without_pulls_left().await;
    let exempt = format!("{}/app", Profile::EXEMPT_NAMESPACE);
    let limited: Vec<String> = (0..NAMESPACES).map(|number| format!("team{number}/app")).collect();
    let limited_image = image(0);
    for repository in &limited {
        gateway.upstream().push(repository, "x", &limited_image);
    }
    let gets = || gateway.upstream().counters().of(Kind::ManifestGet);

    let mut gets_by_round = Vec::new();
    for round in 1..=ROUNDS {
        let before = gets();
        let retries = futures::stream::iter(&limited).for_each_concurrent(CLIENTS as usize, async |repository| {
            assert_eq!(gateway.get(&manifest(repository, "x")).await.status, 429);
        });
        retries.await;
        gets_by_round.push(gets() - before);

        let tag = round.to_string();
        gateway.upstream().push(&exempt, &tag, &image(round));
        assert_eq!(gateway.get(&manifest(&exempt, &tag)).await.digest(), image(round).digest());
        gateway.clock.advance(Duration::from_secs(5));
    }

    // Each namespace is asked once after each pause, and a client's first request may also get a challenge.
    assert!(gets_by_round.iter().all(|gets| *gets <= NAMESPACES + CLIENTS), "{gets_by_round:?}");
}

#[tokio::test]
async fn a_known_limit_is_not_mistaken_for_an_overload_by_prefetches() {
    let gateway = without_pulls_left().await.prefetching(4).await;
    let exempt = format!("{}/app", Profile::EXEMPT_NAMESPACE);
    gateway.upstream().push(&exempt, "x", &image(1));
    gateway.upstream().push("library/a", "x", &image(2));
    gateway.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::BlobGet)]);
    assert_eq!(gateway.get(&manifest(&exempt, "x")).await.status, 200);
    gateway.upstream().wait_for(|counters| counters.in_flight(Kind::BlobGet) > 0).await;
    let gets = || gateway.upstream().counters().of(Kind::ManifestGet);

    let before = gets();
    assert_eq!(gateway.get(&manifest("library/a", "x")).await.status, 429);
    assert_eq!(gets() - before, 1, "the headers say that the limit is used up");

    gateway.upstream().remove_rate_limit();
    gateway.upstream().add_fault(too_many().on_manifests());
    gateway.clock.advance(Duration::from_secs(5));
    assert_eq!(gateway.get(&manifest("library/a", "x")).await.status, 429);
    assert_eq!(gets() - before, 2, "the namespace is known to be limited");
    gateway.upstream().release();
}

#[tokio::test]
async fn a_passing_refusal_does_not_reach_the_client() {
    let image = image(1);
    let timeout = Fault::bare_status(408, "timeout");
    for fault in [too_many(), timeout, Fault::status(503, "UNAVAILABLE"), Fault::bare_status(502, "<html>")] {
        for kind in [Kind::Token, Kind::ManifestGet, Kind::BlobGet, Kind::CdnGet] {
            let gateway = GatewayFixture::with(vec![Profile::Ghcr.config()], |_| {}).await;
            gateway.upstream().push("a/b", "x", &image);
            gateway.upstream().set_faults([fault.clone().on(kind).times(2)]);

            assert_eq!(gateway.get(&manifest("a/b", "x")).await.status, 200, "{kind:?} {fault:?}");
            assert_eq!(gateway.get(&blob("a/b", image.layers()[0].digest())).await.status, 200, "{kind:?} {fault:?}");
        }
    }
}

#[tokio::test]
async fn a_namespace_is_paused_only_at_one_gateway_and_for_one_kind_of_request() {
    let gateway = GatewayFixture::start().await;
    let second = gateway.second_gateway().await;
    for repository in ["limited/a", "limited/b", "listed/a"] {
        gateway.upstream().push(repository, "x", &image(1));
    }
    gateway.upstream().set_faults([too_many(), Fault::header("retry-after", "30")]);
    assert_eq!(gateway.get(&manifest("limited/a", "x")).await.status, 429);
    assert_eq!(gateway.get("listed/a/tags/list").await.status, 429);
    gateway.upstream().set_faults([]);

    assert_eq!(gateway.get(&manifest("limited/b", "x")).await.status, 429);
    assert_eq!(gateway.get("listed/a/tags/list").await.status, 429);
    assert_eq!(gateway.get(&manifest("listed/a", "x")).await.status, 200);
    assert_eq!(gateway.get_url(&second.url(&manifest("limited/b", "x"))).await.status, 200);
}

#[tokio::test]
async fn a_used_up_pull_limit_gets_one_request_in_five_seconds_and_no_optional_head() {
    let gateway = GatewayFixture::start().await;
    gateway.upstream().push("library/a", "cached", &image(1));
    gateway.upstream().push("library/a", "new", &image(2));
    assert_eq!(gateway.get(&manifest("library/a", "cached")).await.status, 200);
    gateway.upstream().set_faults([too_many().on(Kind::ManifestGet), Fault::header("ratelimit-remaining", "0;w=3600")]);
    assert_eq!(gateway.get(&manifest("library/a", "new")).await.status, 429);
    gateway.upstream().reset_counters();

    for _ in 0..60 {
        gateway.clock.advance(Duration::from_secs(1));
        assert_eq!(gateway.get(&manifest("library/a", "new")).await.status, 429);
    }

    let counters = gateway.upstream().counters();
    assert_eq!((counters.of(Kind::ManifestHead), counters.of(Kind::ManifestGet)), (0, 12));
}

#[tokio::test]
async fn a_broken_repository_does_not_pause_the_others() {
    let gateway = GatewayFixture::start().await;
    gateway.upstream().push("a/healthy", "x", &image(1));
    gateway.upstream().set_faults([Fault::status(500, "UNKNOWN").in_repository("a/broken")]);

    for tag in 0..10 {
        assert_eq!(gateway.get(&manifest("a/broken", &tag.to_string())).await.status, 502);
    }

    assert_eq!(gateway.upstream().counters().total(), 3 + 3 + 8, "once it is failing, nothing is repeated");
    gateway.upstream().add_fault(too_many().in_repository("a/healthy").times(1));
    assert_eq!(gateway.get(&manifest("a/healthy", "x")).await.status, 200);
}

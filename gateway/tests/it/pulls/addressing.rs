//! The three ways to address an image: by the registry's path, without a prefix as Docker asks a mirror, and by `ns`.

use reqwest::{Method, StatusCode};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Fault, Kind};

use crate::support::api::ApiFixture;
use crate::support::gateway::{Answer, GatewayFixture, blob, eventually, manifest};

/// Two upstreams with different images under the same name. The second one is called `second.example`.
async fn two_upstreams() -> (GatewayFixture, Image, Image) {
    let gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |settings| {
        settings[1].name = "second.example".into();
    })
    .await;
    let first = Image::builder(1).layers(&[100]).build();
    let second = Image::builder(2).layers(&[200]).build();
    gateway.upstreams[0].push("library/demo", "1", &first);
    gateway.upstreams[1].push("library/demo", "1", &second);
    (gateway, first, second)
}

async fn bare(gateway: &GatewayFixture, method: Method, path: &str) -> Answer {
    gateway.request_url(method, &format!("{}/v2/{path}", gateway.base()), &[]).await
}

#[tokio::test]
async fn a_path_without_prefix_selects_the_mirror_registry() {
    let (gateway, first, _) = two_upstreams().await;
    let answer = bare(&gateway, Method::GET, &manifest("library/demo", "1")).await;
    assert_eq!((answer.status, answer.digest().as_str()), (StatusCode::OK, first.digest()));
    assert_eq!(answer.header("oci-namespace"), "", "the request had no namespace");
    let layer = first.layers()[0].digest();
    assert_eq!(bare(&gateway, Method::GET, &blob("library/demo", layer)).await.digest(), layer);
    // Both paths use the same cache.
    assert_eq!(gateway.get(&manifest("library/demo", "1")).await.header("cache-status"), "roadstead; hit");
}

#[tokio::test]
async fn without_a_mirror_registry_a_path_without_prefix_is_unknown() {
    let mut gateway = GatewayFixture::start().await;
    gateway.mirror = None;
    gateway.restart().await;
    let answer = bare(&gateway, Method::GET, &manifest("library/demo", "1")).await;
    assert_eq!((answer.status, answer.code().as_str()), (StatusCode::NOT_FOUND, "NAME_UNKNOWN"));
    assert!(answer.message().contains("mirror_registry"), "{}", answer.message());
    assert_eq!(gateway.upstream().counters().total(), 0);
}

#[tokio::test]
async fn a_namespace_selects_one_upstream() {
    let (mut gateway, first, second) = two_upstreams().await;
    let path = manifest("library/demo", "1");
    let named = format!("{path}?ns=second.example");

    for round in ["cold", "warm", "after a restart"] {
        let answer = bare(&gateway, Method::GET, &named).await;
        assert_eq!((answer.status, answer.digest().as_str()), (StatusCode::OK, second.digest()), "{round}");
        assert_eq!(answer.header("oci-namespace"), "second.example", "{round}");
        // The registry's own lookup ends at the first upstream, independent of earlier requests with a namespace, and
        // vice versa.
        assert_eq!(gateway.get(&path).await.digest(), first.digest(), "{round}");
        assert_eq!(bare(&gateway, Method::GET, &path).await.digest(), first.digest(), "{round}");
        let layer = second.layers()[0].digest();
        let part = bare(&gateway, Method::GET, &format!("{}?ns=second.example", blob("library/demo", layer))).await;
        assert_eq!((part.digest().as_str(), part.header("oci-namespace")), (layer, "second.example"), "{round}");
        gateway.settle(layer).await;
        gateway.settle(second.digest()).await;
        if round == "warm" {
            gateway.restart().await;
        }
    }

    let heads = gateway.upstreams[1].counters();
    assert_eq!((heads.of(Kind::ManifestGet), heads.of(Kind::BlobGet)), (1, 1));
}

#[tokio::test]
async fn a_namespace_selects_an_upstream_of_the_registry_in_the_path() {
    let (gateway, _, second) = two_upstreams().await;
    let answer = gateway.get(&format!("{}?ns=Second.Example", manifest("library/demo", "1"))).await;
    assert_eq!((answer.digest().as_str(), answer.header("oci-namespace")), (second.digest(), "second.example"));
    // An upstream can also be selected by its address.
    let address = gateway.upstreams[1].url().trim_start_matches("http://").to_owned();
    let answer = gateway.get(&format!("{}?ns={address}", manifest("library/demo", "1"))).await;
    assert_eq!((answer.digest().as_str(), answer.header("oci-namespace")), (second.digest(), address.as_str()));
}

#[tokio::test]
async fn an_unknown_namespace_is_refused_without_upstream_requests() {
    let (gateway, ..) = two_upstreams().await;
    for method in [Method::GET, Method::HEAD] {
        for path in ["manifests/1", "tags/list"] {
            let path = format!("library/demo/{path}?ns=unknown.example");
            let answer = bare(&gateway, method.clone(), &path).await;
            assert_eq!((answer.status, answer.header("oci-namespace")), (StatusCode::NOT_FOUND, ""), "{path}");
            if method == Method::GET {
                assert_eq!(answer.code(), "NAME_UNKNOWN");
            }
        }
    }
    let malformed = bare(&gateway, Method::GET, "library/demo/manifests/1?ns=http%3A%2F%2Fx").await;
    assert_eq!((malformed.status, malformed.code().as_str()), (StatusCode::BAD_REQUEST, "NAME_INVALID"));
    assert_eq!(gateway.upstreams.iter().map(|upstream| upstream.counters().total()).sum::<u64>(), 0);
}

#[tokio::test]
async fn an_error_names_the_upstream() {
    let (gateway, ..) = two_upstreams().await;
    let answer = bare(&gateway, Method::GET, "library/none/manifests/1?ns=second.example").await;
    assert_eq!((answer.status, answer.header("oci-namespace")), (StatusCode::NOT_FOUND, "second.example"));
    assert_eq!(gateway.upstreams[0].counters().total(), 0, "the other upstream is not meant");
}

#[tokio::test]
async fn tags_of_a_namespace_are_revalidated_and_served_stale() {
    let (mut gateway, _, second) = two_upstreams().await;
    let path = format!("{}?ns=second.example", manifest("library/demo", "1"));
    bare(&gateway, Method::GET, &path).await;
    gateway.settle(second.digest()).await;
    gateway.restart().await;
    gateway.clock.advance(std::time::Duration::from_secs(25 * 3600));
    let answer = bare(&gateway, Method::GET, &path).await;
    assert_eq!(answer.header("cache-status"), "roadstead; fwd=stale; fwd-status=200; detail=revalidated");
    assert_eq!(gateway.upstreams[1].counters().of(Kind::ManifestHead), 1);

    gateway.clock.advance(std::time::Duration::from_secs(25 * 3600));
    gateway.upstreams[1].set_faults([Fault::status(503, "UNAVAILABLE").on(Kind::ManifestHead)]);
    let answer = bare(&gateway, Method::GET, &path).await;
    assert_eq!((answer.status, answer.digest().as_str()), (StatusCode::OK, second.digest()));
    assert!(answer.header("cache-status").contains("detail=server_error"), "{}", answer.header("cache-status"));
}

#[tokio::test]
async fn an_upstream_serves_the_registry_that_it_stands_for() {
    let (gateway, _, second) = two_upstreams().await;
    let path = format!("{}?ns=docker.io", manifest("library/demo", "1"));
    let refused = gateway.get(&path).await;
    assert!(refused.message().contains("--stands-for docker.io"), "{}", refused.message());
    assert!(gateway.counted("roadstead_mirror_requests_refused_total", "ns=\"docker.io\"").await);

    let upstream = gateway.configuration().await.upstreams.remove(1);
    let settings = UpstreamSettings { stands_for: "docker.io".parse().ok(), ..upstream.settings };
    gateway.meta.propose(Command::UpdateUpstream { id: upstream.id, settings, if_updated_at: None }).await.unwrap();
    eventually("the gateway knows the setting", async || gateway.get(&path).await.status == StatusCode::OK).await;
    assert_eq!(bare(&gateway, Method::GET, &path).await.digest(), second.digest());
}

#[tokio::test]
async fn the_only_upstream_of_a_registry_serves_docker_hub_only_if_it_stands_for_it() {
    let image = Image::builder(1).layers(&[100]).build();
    let path = |namespace: &str| format!("{}?ns={namespace}", manifest("library/demo", "1"));
    for (stands_for, expected) in [("docker.io", 200), ("quay.io", 404), ("", 404)] {
        let gateway =
            GatewayFixture::with(vec![Config::default()], |settings| settings[0].stands_for = stands_for.parse().ok())
                .await;
        gateway.upstream().push("library/demo", "1", &image);
        let answer = gateway.get(&path("docker.io")).await;
        assert_eq!(answer.status, expected, "{stands_for}");
        assert_eq!(answer.header("oci-namespace") == "docker.io", answer.status.is_success());
        assert_eq!(gateway.get(&path("ghcr.io")).await.status, StatusCode::NOT_FOUND);
        assert_eq!(bare(&gateway, Method::GET, &path("docker.io")).await.status, expected, "{stands_for}");
    }
}

#[tokio::test]
async fn a_missing_name_of_one_word_at_a_mirror_points_to_library() {
    for (stands_for, has_hint) in [("docker.io", true), ("quay.io", false)] {
        let gateway =
            GatewayFixture::with(vec![Config::default()], |settings| settings[0].stands_for = stands_for.parse().ok())
                .await;
        let message = gateway.get(&manifest("redis", "7")).await.message();
        assert_eq!(message.contains("Docker Hub's official images are under library/"), has_hint, "{message}");
    }
}

#[tokio::test]
async fn the_host_is_suggested_together_with_library() {
    let gateway = GatewayFixture::with(vec![Config::default(), Config::default()], |settings| {
        settings[0].stands_for = "docker.io".parse().ok();
        settings[1].stands_for = "quay.io".parse().ok();
        settings[1].host_only = true;
    })
    .await;

    let message = gateway.get(&manifest("redis", "7")).await.message();

    assert!(message.contains("as in quay.io/redis") && message.contains("did you mean library/redis?"), "{message}");
}

#[tokio::test]
async fn library_is_suggested_only_without_a_host_and_if_an_upstream_may_mirror_docker_hub() {
    for (name, host_only, has_hint) in [
        ("mirror.example", false, true),
        ("mirror.example", true, false),
        ("mirror.gcr.io", false, true),
        ("registry.k8s.io", false, false),
    ] {
        let gateway = GatewayFixture::with(vec![Config::default()], |settings| {
            settings[0].name = name.to_owned();
            settings[0].host_only = host_only;
        });
        let api = ApiFixture::over(gateway.await).await;

        for (path, has_hint) in [
            (manifest("pause", "3"), has_hint),
            (manifest(&format!("{name}/pause"), "3"), false),
            (format!("{}?ns={name}", manifest("pause", "3")), false),
            (format!("{name}/pause/tags/list"), false),
        ] {
            let answer = api.gateway.get(&path).await;
            assert_eq!(answer.status, StatusCode::NOT_FOUND, "{name}: {path}");
            assert_eq!(answer.message().contains("library/"), has_hint, "{name}: {path}: {}", answer.message());
        }

        let images = serde_json::json!({ "images": ["pause:3"] });
        let warmed = api.maintainer().post("/api/v1/registries/1/warm_up", images).await.body.to_string();
        assert_eq!(warmed.contains("library/pause"), has_hint, "{name}: {warmed}");
    }
}

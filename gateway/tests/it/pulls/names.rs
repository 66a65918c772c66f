//! The forms of a name: with the prefix of a registry, with a host, and of one word.

use std::time::Duration;

use roadstead_proto::cache::entry::TagKey;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, RouteQuery, TagEntryQuery};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Fault};
use serde_json::{Value, json};

use crate::support::api::{ApiFixture, of_group, v4};
use crate::support::gateway::{Answer, GatewayFixture, eventually};

const HUB: usize = 0;
const HARDENED: usize = 1;
const GHCR: usize = 2;

async fn three_upstreams() -> ApiFixture {
    let gateway = GatewayFixture::with(vec![Config::default(); 3], |settings| {
        settings[HUB].stands_for = "docker.io".parse().ok();
        settings[GHCR].stands_for = "ghcr.io".parse().ok();
        settings[GHCR].host_only = true;
    });
    let api = ApiFixture::over(gateway.await).await;
    api.admin().patch("/api/v1/registries/1", json!({ "official_images": true })).await;
    api
}

/// Pushes an image that only this upstream has, and returns its digest.
fn push(api: &ApiFixture, upstream: usize, repository: &str) -> String {
    let image = Image::builder(upstream as u64).layers(&[100]).build();
    api.gateway.upstreams[upstream].push(repository, "1", &image);
    image.digest().to_owned()
}

async fn get(api: &ApiFixture, path: &str) -> Answer {
    api.gateway.get_url(&format!("{}{path}", api.gateway.base())).await
}

async fn pull(api: &ApiFixture, name: &str) -> Answer {
    get(api, &format!("/v2/{name}/manifests/1")).await
}

/// Creates a registry with the hardened upstream alone, and returns its ID and its prefix.
async fn create(api: &ApiFixture, group: &str, name: &str) -> (u64, Value) {
    let id = api.admin().post(&of_group(group, "registries"), json!({ "name": name })).await.id();
    let linked = api.admin().put(&format!("/api/v1/registries/{id}/upstreams"), json!({ "upstream_ids": [2] })).await;
    (id, linked.body["pull_prefix"].clone())
}

#[tokio::test]
async fn a_mirror_request_without_a_host_is_answered_by_docker_hub_alone() {
    let api = three_upstreams().await;
    let digest = push(&api, HARDENED, "acme/app");
    push(&api, HARDENED, "app");
    let by_digest = format!("acme/app/manifests/{digest}");
    let is_unknown_to_mirrors = async || {
        for base in ["/v2", "/all/v2"] {
            for path in ["acme/app/manifests/1", "app/manifests/1", "acme/app/tags/list", by_digest.as_str()] {
                assert_eq!(get(&api, &format!("{base}/{path}")).await.status, 404, "{base}/{path}");
            }
        }
    };
    is_unknown_to_mirrors().await;
    assert_eq!(api.gateway.upstreams[HARDENED].counters().total(), 0);

    // With a prefix, the upstreams are asked in order. Their cached copies do not reach the mirror.
    assert_eq!(pull(&api, "all/acme/app").await.digest(), digest);
    is_unknown_to_mirrors().await;

    api.admin().patch("/api/v1/upstreams/1", json!({ "on_error": "next" })).await;
    api.gateway.upstreams[HUB].set_faults([Fault::status(503, "UNAVAILABLE")]);
    push(&api, HARDENED, "acme/tool");
    assert_eq!(pull(&api, "acme/tool").await.status, 502);
}

#[tokio::test]
async fn an_owned_name_comes_before_a_derived_prefix_but_not_before_a_chosen_one() {
    let api = three_upstreams().await;
    let (owned, prefixed) = (push(&api, GHCR, "my-org/app"), push(&api, HARDENED, "app"));
    api.admin().patch("/api/v1/upstreams/3", json!({ "owns": ["my-org/**"] })).await;
    let (id, prefix) = create(&api, "1", "my-org").await;
    assert_eq!(prefix, "my-org");
    assert_eq!(pull(&api, "my-org/app").await.digest(), owned);

    api.admin().patch(&format!("/api/v1/registries/{id}"), json!({ "prefix": "my-org" })).await;
    assert_eq!(pull(&api, "my-org/app").await.digest(), prefixed);
}

#[tokio::test]
async fn a_prefix_works_together_with_ns_unless_it_may_be_an_account_at_that_host() {
    let api = three_upstreams().await;
    let (public, private) = (push(&api, GHCR, "org/app"), push(&api, HARDENED, "app"));
    api.admin().patch("/api/v1/upstreams/2", json!({ "stands_for": "corp.example" })).await;
    let (id, _) = create(&api, "1", "ci").await;
    api.admin().put(&format!("/api/v1/registries/{id}/upstreams"), json!({ "upstream_ids": [2, 3] })).await;
    for (path, digest) in [
        ("/v2/all/org/app/manifests/1?ns=ghcr.io", &public),
        ("/v2/all/app/manifests/1?ns=corp.example", &private),
        ("/v2/ci/org/app/manifests/1?ns=ghcr.io", &public),
        ("/v2/ci/corp.example/app/manifests/1?ns=corp.example", &private),
    ] {
        assert_eq!(get(&api, path).await.digest(), *digest, "{path}");
    }
    let missing = get(&api, "/v2/ci/app/manifests/1?ns=corp.example").await;
    assert!(missing.status == 404 && missing.message().contains("the path /v2/ci/corp.example"), "{missing:?}");
}

#[tokio::test]
async fn a_host_with_a_port_has_one_full_name_in_all_its_forms() {
    let api = three_upstreams().await;
    let (digest, _) = (push(&api, HARDENED, "team/app"), push(&api, HUB, "team/app"));
    api.admin().patch("/api/v1/upstreams/2", json!({ "stands_for": "corp.example:5050" })).await;
    let paths = [
        "/v2/team/app/manifests/1?ns=corp.example:5050",
        "/v2/all/corp.example:5050/team/app/manifests/1",
        "/v2/all/corp.example/team/app/manifests/1",
    ];
    for path in paths {
        assert_eq!(get(&api, path).await.digest(), digest, "{path}");
    }
    assert_eq!(pull(&api, "all/corp.example:443/team/app").await.status, 404);

    let deny = json!({ "effect": "deny", "image": "corp.example:5050/team/app" });
    api.admin().patch("/api/v1/groups/1/rules", json!({ "add": [deny] })).await;
    for path in paths {
        assert_eq!(get(&api, path).await.status, 403, "{path}");
    }
}

#[tokio::test]
async fn upstreams_that_are_created_as_in_the_tutorial_of_gitlab_are_asked_in_order() {
    let api = ApiFixture::over(GatewayFixture::with(vec![Config::default(); 4], |_| {}).await).await;
    let maintainer = api.other_maintainer();
    let id = maintainer.post(&of_group("2", "registries"), json!({ "name": "tutorial" })).await.id();
    let hosts = ["docker.io", "dhi.io", "mcr.microsoft.com", "quay.io"];
    for (upstream, host) in api.gateway.upstreams.iter().zip(hosts) {
        let fields = json!({ "name": host, "url": upstream.url() });
        // Only an admin can name the stand-ins after hosts that they are not at.
        assert_eq!(api.admin().post(&v4(&format!("registries/{id}/upstreams")), fields).await.status, 201);
    }
    for (first, name) in ["library/python", "python", "dotnet/sdk", "prometheus/prometheus"].into_iter().enumerate() {
        // All later upstreams have other images of this name.
        let digests: Vec<_> = (first..hosts.len()).map(|upstream| push(&api, upstream, name)).collect();
        let pulled = pull(&api, &format!("virtual_registries/container/{id}/{name}")).await;
        assert_eq!(pulled.digest(), digests[0], "{name}");
    }
}

#[tokio::test]
async fn a_prefix_takes_no_request_from_the_mirror() {
    let api = three_upstreams().await;
    let hardened = push(&api, HARDENED, "redis");
    let (id, prefix) = create(&api, "1", "bitnami").await;
    assert_eq!([prefix, create(&api, "1", "my-org").await.1], ["default_bitnami", "my-org"]);
    let chosen = api.admin().patch(&format!("/api/v1/registries/{id}"), json!({ "prefix": "bitnami" })).await;
    assert!(chosen.body.to_string().contains("could be a Docker Hub account"), "{}", chosen.body);

    for (path, digest) in [
        ("/v2/bitnami/redis/manifests/1", &push(&api, HUB, "bitnami/redis")),
        ("/v2/my-org/redis/manifests/1?ns=ghcr.io", &push(&api, GHCR, "my-org/redis")),
        ("/v2/my-org/redis/manifests/1", &hardened),
        ("/my-org/v2/redis/manifests/1", &hardened),
    ] {
        assert_eq!(get(&api, path).await.digest(), *digest, "{path}");
    }
}

#[tokio::test]
async fn a_prefix_outlasts_a_new_name_and_passes_to_another_group_only_after_its_release() {
    let api = three_upstreams().await;
    let digest = push(&api, HARDENED, "app");
    push(&api, HUB, "ci/app");
    let (first, _) = create(&api, "1", "ci").await;
    let other = format!("/api/v1/registries/{}", create(&api, "2", "ci").await.0);
    let take = async || api.admin().patch(&other, json!({ "prefix": "ci" })).await.body;
    assert_eq!(api.other_maintainer().patch(&other, json!({ "prefix": "qa" })).await.status, 400);
    assert!(take().await.to_string().contains("is in use"));

    api.admin().patch(&v4(&format!("registries/{first}")), json!({ "name": "new" })).await;
    assert_eq!([pull(&api, "ci/app").await.digest(), pull(&api, "new/app").await.digest()], [&*digest; 2]);

    api.admin().delete(&v4(&format!("registries/{first}"))).await;
    assert_eq!(pull(&api, "ci/app").await.code(), "NAME_UNKNOWN", "it is no name of the mirror either");
    assert!(take().await.to_string().contains("belonged to another group"));
    assert_eq!(create(&api, "1", "new").await.1, "new", "its own group gets it again");

    assert_eq!(api.admin().delete("/api/v1/prefixes/ci").await.status, 204);
    assert_eq!(take().await["pull_prefix"], "ci");
}

#[tokio::test]
async fn a_host_in_the_name_selects_its_upstream_and_shares_the_cache() {
    let api = three_upstreams().await;
    let (app, nginx) = (push(&api, GHCR, "org/app"), push(&api, HUB, "library/nginx"));
    assert_eq!(pull(&api, "all/org/app").await.status, 404);
    assert_eq!(api.gateway.upstreams[GHCR].counters().total(), 0, "it is asked only under its host");

    assert_eq!(pull(&api, "all/ghcr.io/org/app").await.digest(), app);
    assert_eq!(pull(&api, "all/docker.io/nginx").await.digest(), nginx);
    for path in ["/v2/org/app/manifests/1?ns=ghcr.io", "/v2/all/library/nginx/manifests/1?ns=docker.io"] {
        assert_eq!(get(&api, path).await.header("cache-status"), "roadstead; hit", "{path}");
    }
    let unknown = pull(&api, "all/gcr.io/org/app").await.message();
    assert!(unknown.contains("roadstead upstream create gcr.io --registry 1"), "{unknown}");
}

#[tokio::test]
async fn an_upstream_that_is_asked_by_host_keeps_its_own_names_and_gains_none_in_other_groups() {
    let api = three_upstreams().await;
    let (private, _) = (push(&api, GHCR, "org/app"), push(&api, HUB, "org/app"));
    let (other, _) = create(&api, "2", "ci").await;
    api.admin().put(&format!("/api/v1/registries/{other}/upstreams"), json!({ "upstream_ids": [3] })).await;
    assert_eq!(api.maintainer().patch("/api/v1/upstreams/3", json!({ "host_only": false })).await.status, 400);

    api.admin().patch("/api/v1/upstreams/3", json!({ "owns": ["org/**"] })).await;
    assert_eq!(pull(&api, "all/org/app").await.digest(), private);
}

#[tokio::test]
async fn one_word_is_the_official_image_only_until_an_upstream_has_had_it() {
    let api = three_upstreams().await;
    let (gateway, official) = (&api.gateway, push(&api, HUB, "library/mysql"));
    let explained =
        async || api.admin().get("/api/v1/explain?registry_id=1&image=mysql:1").await.body["repository"].clone();
    assert_eq!(pull(&api, "all/library/mysql").await.digest(), official);
    assert_eq!(explained().await, "mysql", "the hardened upstream would be asked first");
    assert_eq!(pull(&api, "all/mysql").await.digest(), official);
    assert_eq!(explained().await, "library/mysql");

    let hardened = push(&api, HARDENED, "mysql");
    gateway.all_recorded().await;
    gateway.clock.advance(Duration::from_hours(24));
    assert_eq!(pull(&api, "all/mysql").await.digest(), hardened);
    // An answer that is recorded after the clock has jumped would count as fresh.
    let (repository, tag) = ("mysql".parse().unwrap(), "1".parse().unwrap());
    let recorded = async || {
        gateway.meta.query(&TagEntryQuery::new(UpstreamId(2), &repository, &tag), Consistency::Local).await.unwrap()
    };
    eventually("the tag is recorded", async || recorded().await.is_some()).await;

    api.admin().patch("/api/v1/upstreams/2", json!({ "on_not_found": "gone", "ttl_seconds": 1 })).await;
    gateway.upstreams[HARDENED].set_faults([Fault::status(404, "MANIFEST_UNKNOWN")]);
    gateway.clock.advance(Duration::from_secs(60));
    assert_eq!(pull(&api, "all/mysql").await.status, 404, "a withdrawn image is not replaced");
}

#[tokio::test]
async fn in_an_outage_one_word_is_the_official_image_only_if_it_was_before() {
    let mut api = three_upstreams().await;
    let official = push(&api, HUB, "library/mysql");
    push(&api, HUB, "library/redis");
    for name in ["all/mysql", "all/library/redis"] {
        assert_eq!(pull(&api, name).await.status, 200);
    }
    let key = TagKey { registry: RegistryId(1), repository: "mysql".parse().unwrap(), tag: "1".parse().unwrap() };
    eventually("the route is recorded", async || {
        api.gateway.meta.query(&RouteQuery(key.clone()), Consistency::Local).await.unwrap().is_some()
    })
    .await;

    api.gateway.restart().await;
    api.gateway.clock.advance(Duration::from_secs(60));
    for upstream in api.gateway.upstreams.iter() {
        upstream.set_faults([Fault::status(503, "UNAVAILABLE")]);
    }
    assert_eq!(pull(&api, "all/mysql").await.digest(), official);
    assert_eq!(get(&api, &format!("/v2/all/mysql/manifests/{official}")).await.digest(), official);
    assert_eq!(pull(&api, "all/redis").await.status, 502);
}

#[tokio::test]
async fn one_word_finds_the_signatures_of_the_official_image_before_its_pull() {
    let api = three_upstreams().await;
    let tag = format!("{}.sig", push(&api, HUB, "library/mysql").replace(':', "-"));
    let signature = Image::builder(9).layers(&[10]).build();
    api.gateway.upstreams[HUB].push("library/mysql", &tag, &signature);
    assert_eq!(get(&api, &format!("/v2/all/mysql/manifests/{tag}")).await.digest(), signature.digest());
}

#[tokio::test]
async fn another_host_is_suggested_for_a_missing_image_unless_it_is_an_official_one() {
    let api = three_upstreams().await;
    let other = pull(&api, "all/org/app").await.message();
    assert!(other.contains("as in ghcr.io/org/app"), "{other}");

    let official = pull(&api, "all/library/alpine").await;
    assert!(official.status == 404 && !official.message().contains("ghcr.io"), "{official:?}");
}

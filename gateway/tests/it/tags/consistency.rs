//! Which copy of an image is served: by all gateways the same, and whatever has changed around it.

use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::cache::entry::TagKey;
use roadstead_proto::configuration::registry::{GroupId, GroupRef, LinkId, RegistryId, UpstreamId};
use roadstead_proto::metadata::command::{Command, CreateRegistry};
use roadstead_proto::metadata::query::{Consistency, RouteQuery};
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use roadstead_storage::testing::faulty::FaultyStore;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Effect, Fault, Kind, TokenAuth};
use serde_json::json;

use crate::support::api::{ApiFixture, v4};
use crate::support::gateway::{GatewayFixture, OtherGateway, StoreKind, blob, eventually, follow_origin, manifest};

const TTL: Duration = Duration::from_secs(24 * 3600);

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[1_000]).build()
}

/// The second one is also asked for the repositories of the first.
async fn two_upstreams() -> GatewayFixture {
    GatewayFixture::with(vec![Config::default(); 2], |settings| settings[0].fall_through = true).await
}

/// Their order decides again after it has changed.
async fn two_public_upstreams() -> GatewayFixture {
    GatewayFixture::with(vec![Config::default(); 2], |settings| {
        settings[0].stands_for = "quay.io".parse().ok();
        settings[1].stands_for = "ghcr.io".parse().ok();
    })
    .await
}

/// A second gateway that has served `a:x` from this upstream, like the first one.
async fn both_have_served(gateway: &GatewayFixture, upstream: usize, image: &Image) -> OtherGateway {
    gateway.upstreams[upstream].push("a", "x", image);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    gateway.tag_recorded_at(UpstreamId(upstream as u64 + 1), "a", "x").await;
    let other = gateway.second_gateway().await;
    assert_eq!(gateway.get_url(&other.url(&manifest("a", "x"))).await.digest(), image.digest());
    other
}

/// Like [`both_have_served`], but the tag is then fresh only at the second gateway, which has revalidated it on its own.
async fn fresh_only_at_second(gateway: &GatewayFixture, image: &Image) -> OtherGateway {
    let other = both_have_served(gateway, 0, image).await;
    gateway.clock.advance(Duration::from_secs(2));
    assert_eq!(gateway.get_url(&other.url(&manifest("a", "x"))).await.digest(), image.digest());
    other
}

/// What the second gateway serves first, after the first one has found a new image at the first upstream.
async fn first_answer_after_push(gateway: &GatewayFixture, other: &OtherGateway, new: &Image) -> String {
    gateway.upstream().push("a", "x", new);
    eventually("the first gateway has the new image", async || {
        gateway.get(&manifest("a", "x")).await.digest() == new.digest()
    })
    .await;
    gateway.tag_recorded("a", "x").await;
    // Gateways receive changes in order.
    let registry = CreateRegistry {
        group: GroupRef::Id(GroupId(1)),
        create_group: false,
        name: "later".parse().unwrap(),
        description: None,
        at_most: 10,
        auto_upstreams: false,
    };
    gateway.meta.propose(Command::CreateRegistry(registry)).await.unwrap();
    let link = Command::Link { registry: RegistryId(2), upstream: UpstreamId(1), at_most: 10, across_groups: false };
    gateway.meta.propose(link).await.unwrap();
    let list = format!("{}/v2/virtual_registries/container/2/a/tags/list", other.base());
    eventually("the second gateway has received a later change", async || gateway.get_url(&list).await.status == 200)
        .await;
    gateway.get_url(&other.url(&manifest("a", "x"))).await.digest()
}

#[tokio::test]
async fn no_gateway_goes_back_to_the_image_of_a_lower_upstream() {
    let gateway = GatewayFixture::with(vec![Config::default(); 2], follow_origin).await;
    let other = both_have_served(&gateway, 1, &image(1)).await;
    gateway.clock.advance(Duration::from_secs(2));
    assert_eq!(gateway.get_url(&other.url(&manifest("a", "x"))).await.digest(), image(1).digest());
    assert_eq!(first_answer_after_push(&gateway, &other, &image(2)).await, image(2).digest());
}

#[tokio::test]
async fn no_gateway_goes_back_to_the_previous_image_of_a_tag() {
    let gateway = GatewayFixture::with_defaults(Config::default()).await;
    let other = fresh_only_at_second(&gateway, &image(1)).await;
    assert_eq!(first_answer_after_push(&gateway, &other, &image(2)).await, image(2).digest());
}

#[tokio::test]
async fn no_gateway_goes_back_while_the_store_takes_no_manifests() {
    let store = FaultyStore::in_memory();
    let gateway = GatewayFixture::with_defaults(Config::default()).await;
    let gateway = gateway.with_store(StoreKind::Bucket(Arc::clone(&store))).await;
    let other = fresh_only_at_second(&gateway, &image(1)).await;
    store.fail_everything();
    assert_eq!(first_answer_after_push(&gateway, &other, &image(2)).await, image(2).digest());
}

#[tokio::test]
async fn a_tag_that_one_gateway_has_found_is_no_longer_missing_at_the_others() {
    let ttl = Duration::from_secs(2);
    let gateway = GatewayFixture::with(vec![Config::default()], |settings| settings[0].ttl = ttl).await;
    let other = gateway.second_gateway().await;
    let pull = async || gateway.get_url(&other.url(&manifest("a", "x"))).await;
    assert_eq!(pull().await.status, 404);
    assert_eq!(first_answer_after_push(&gateway, &other, &image(2)).await, image(2).digest());
    gateway.upstream().push("a", "x", &image(3));
    gateway.clock.advance(ttl);
    assert_eq!(pull().await.digest(), image(3).digest());
}

#[tokio::test]
async fn a_layer_is_no_longer_missing_once_a_manifest_names_it() {
    let gateway = GatewayFixture::start().await;
    let image = image(1);
    let layer = image.layers()[0].digest();
    assert_eq!(gateway.get(&blob("a", layer)).await.status, 404);
    gateway.upstream().push("a", "x", &image);
    gateway.get(&manifest("a", "x")).await;
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
}

#[tokio::test]
async fn during_an_outage_the_present_order_selects_the_copy() {
    let mut gateway = two_public_upstreams().await;
    for (upstream, position) in [(1, 2), (2, 1)] {
        gateway.upstreams[upstream as usize - 1].push("a", "x", &image(upstream));
        assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image(upstream).digest());
        gateway.meta.propose(Command::MoveLink { id: LinkId(1), position }).await.unwrap();
        gateway.restart().await;
    }
    gateway.clock.advance(TTL);
    gateway.upstream().stop().await;
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image(1).digest());
}

/// Other gateways fall back only to what the route shows that the registry has served.
#[tokio::test]
async fn the_route_is_recorded_again_when_an_earlier_upstream_serves_a_tag_again() {
    let gateway = two_public_upstreams().await;
    let key = TagKey { registry: RegistryId(1), repository: "a".parse().unwrap(), tag: "x".parse().unwrap() };
    for upstream in [1, 2, 1] {
        gateway.upstreams[upstream as usize - 1].push("a", "x", &image(upstream));
        gateway.meta.propose(Command::MoveLink { id: LinkId(upstream), position: 1 }).await.unwrap();
        eventually("the route names the first upstream", async || {
            gateway.get(&manifest("a", "x")).await;
            let route = gateway.meta.query(&RouteQuery(key.clone()), Consistency::Local).await.unwrap();
            route.is_some_and(|route| route.served.upstream == UpstreamId(upstream))
        })
        .await;
    }
}

#[tokio::test]
async fn a_new_password_keeps_the_cache_and_another_user_does_not() {
    let credentials = Some(Credentials::new("robot", "right"));
    let auth = Auth::Token(TokenAuth { credentials, anonymous: false, ..TokenAuth::default() });
    let api = ApiFixture::with(Config { auth, ..Config::default() }).await;
    let gateway = &api.gateway;
    let image = image(1);
    let sign_in_as = async |username: &str, password: &str| {
        gateway.clock.advance(Duration::from_secs(1));
        let changed =
            api.admin().patch("/api/v1/upstreams/1", json!({ "username": username, "password": password })).await;
        assert_eq!(changed.status, 200, "{changed:?}");
    };
    sign_in_as("robot", "right").await;
    gateway.upstream().push("a", "x", &image);
    let layer = image.layers()[0].digest();
    for (path, digest) in [(manifest("a", "x"), image.digest()), (blob("a", layer), layer)] {
        gateway.get(&path).await;
        gateway.settle(digest).await;
    }

    sign_in_as("robot", "typo").await;
    let stale = gateway.get(&manifest("a", "x")).await;
    assert_eq!(stale.header("cache-status"), "roadstead; hit; ttl=0; detail=credentials_refused");
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);

    sign_in_as("robot", "right").await;
    assert!(gateway.get(&manifest("a", "x")).await.header("cache-status").ends_with("revalidated"));

    sign_in_as("stranger", "right").await;
    for path in [manifest("a", "x"), blob("a", layer)] {
        assert_eq!(gateway.get(&path).await.status, 502, "{path}");
    }
}

#[tokio::test]
async fn a_reserved_tag_is_listed_explained_and_deleted() {
    let api = ApiFixture::over(two_upstreams().await).await;
    let gateway = &api.gateway;
    let admin = api.admin();
    gateway.upstream().push("a", "x", &image(1));
    gateway.get(&manifest("a", "x")).await;
    gateway.tag_recorded("a", "x").await;
    let reserved = async || admin.get(&v4("upstreams/1/cache_entries?reserved=true")).await;
    assert_eq!(reserved().await.body, json!([]));

    gateway.upstream().set_faults([Fault::status(404, "MANIFEST_UNKNOWN")]);
    gateway.upstreams[1].push("a", "x", &image(2));
    admin.delete(&v4("upstreams/1/cache")).await;
    assert_eq!(gateway.get(&manifest("a", "x")).await.status, 404);
    assert_eq!(reserved().await.each("relative_path"), [json!("a/manifests/x")]);
    assert_eq!(admin.get("/api/v1/explain?registry_id=1&image=a:x").await.body["upstreams"][0]["reserved"], true);

    let entry = format!("cache_entries/{}", reserved().await.body[0]["id"].as_str().unwrap());
    assert_eq!(admin.delete(&v4(&entry)).await.status, 204);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image(2).digest());
}

#[tokio::test]
async fn an_image_keeps_a_layer_that_another_upstream_delivered_first() {
    let api = ApiFixture::over(two_upstreams().await).await;
    let gateway = &api.gateway;
    let image = image(1);
    let layer = image.layers()[0].digest();
    for (upstream, tag) in [(0, "x"), (1, "y")] {
        gateway.upstreams[upstream].push("a", tag, &image);
        gateway.get(&manifest("a", tag)).await;
        gateway.get(&blob("a", layer)).await;
        gateway.settle(layer).await;
    }
    let blobs = v4("upstreams/2/cache_entries?search=blobs");
    eventually("the second upstream has the layer", async || api.admin().get(&blobs).await.body != json!([])).await;
    api.admin().delete(&v4("upstreams/1/cache")).await;
    for upstream in &gateway.upstreams {
        upstream.stop().await;
    }
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
}

#[tokio::test]
async fn a_lower_copy_replaces_no_answer_until_the_registry_has_served_it() {
    let mut gateway = two_upstreams().await;
    gateway.upstreams[1].push("a", "x", &image(1));
    let named = format!("{}?ns={}", manifest("a", "x"), gateway.upstreams[1].url().trim_start_matches("http://"));
    assert_eq!(gateway.get(&named).await.digest(), image(1).digest());
    gateway.tag_recorded_at(UpstreamId(2), "a", "x").await;
    gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    assert_eq!(gateway.get(&manifest("a", "x")).await.status, 502, "the first upstream may have another image");

    gateway.upstream().set_faults([]);
    gateway.clock.advance(Duration::from_secs(5));
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image(1).digest());
    gateway.restart().await;
    gateway.clock.advance(TTL);
    gateway.upstream().stop().await;
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image(1).digest());
}

#[tokio::test]
async fn after_a_download_with_wrong_bytes_the_next_upstream_delivers_the_layer() {
    let gateway = two_upstreams().await;
    let image = Image::builder(1).layers(&[3_000_000]).build();
    for upstream in &gateway.upstreams {
        upstream.push("a", "x", &image);
    }
    gateway.upstream().set_faults([Fault::new(Effect::Corrupt { at: 1 }).on(Kind::BlobGet)]);
    let url = gateway.url(&blob("a", image.layers()[0].digest()));
    let is_complete = async || match gateway.send(reqwest::Method::GET, &url, &[]).await {
        Ok(response) => response.bytes().await.is_ok_and(|bytes| bytes.len() == 3_000_000),
        Err(_) => false,
    };
    eventually("a retry of the client succeeds", is_complete).await;
}

#[tokio::test]
async fn a_deleted_image_is_noticed_while_another_upstream_fails() {
    let gateway = two_upstreams().await;
    gateway.upstream().push("a", "x", &image(1));
    gateway.get(&manifest("a", "x")).await;
    gateway.tag_recorded("a", "x").await;
    gateway.upstream().push("a", "x", &image(2));
    gateway.upstream().set_faults([Fault::status(404, "BLOB_UNKNOWN").on(Kind::BlobGet)]);
    gateway.upstreams[1].stop().await;
    gateway.clock.advance(Duration::from_secs(60));
    assert_eq!(gateway.get(&blob("a", image(1).layers()[0].digest())).await.status, 502);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image(2).digest());
}

#[tokio::test]
async fn a_loop_does_not_end_the_copy() {
    let gateway = GatewayFixture::start().await;
    gateway.upstream().push("a", "x", &image(1));
    for (fault, status) in [(None, 200), (Some(508), 508), (Some(503), 200)] {
        gateway.upstream().set_faults(fault.map(|status| Fault::status(status, "UNKNOWN")));
        assert_eq!(gateway.get(&manifest("a", "x")).await.status, status);
        gateway.settle(image(1).digest()).await;
        gateway.clock.advance(TTL);
    }
}

#[tokio::test]
async fn a_new_tag_ends_a_missing_list_although_its_manifest_is_not_stored() {
    let store = FaultyStore::in_memory();
    let gateway = GatewayFixture::start().await.with_store(StoreKind::Bucket(Arc::clone(&store))).await;
    store.fail_everything();
    assert_eq!(gateway.get("a/tags/list").await.status, 404);
    gateway.upstream().push("a", "x", &image(1));
    gateway.get(&manifest("a", "x")).await;
    eventually("the tag is announced", async || gateway.get("a/tags/list").await.status == 200).await;
}

#[tokio::test]
async fn a_shared_manifest_is_fetched_for_both_upstreams_without_its_layers() {
    let mut gateway = two_upstreams().await;
    let index = Index::of_platforms(1, &[("linux", "amd64")], &[1000]);
    for (upstream, tag) in [(0, "x"), (1, "y")] {
        gateway.upstreams[upstream].push("a", tag, &index);
        gateway.get(&manifest("a", tag)).await;
    }
    gateway.get(&manifest("a", index.images()[0].digest())).await;
    gateway.upstreams[1].wait_for(|counters| counters.of(Kind::ManifestGet) == 2).await;
    gateway.restart().await;
    assert_eq!(gateway.upstreams[1].counters().of(Kind::BlobGet), 0);
}

//! The upstream lookup of a registry, and the routes that it records.

use std::time::Duration;

use roadstead_proto::cache::entry::{EntryRef, TagKey};
use roadstead_proto::configuration::registry::{GroupId, GroupRef, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::{OwnedImages, Rules};
use roadstead_proto::configuration::upstream::{OnError, UpstreamSettings};
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::command::{Command, CreateRegistry};
use roadstead_proto::metadata::query::{Consistency, EntryQuery, RouteQuery};
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{self, Fault, Kind};

use crate::support::gateway::{GatewayFixture, blob, eventually, manifest};

const TTL: Duration = Duration::from_secs(24 * 3600);

fn tag_key(repository: &str, tag: &str) -> TagKey {
    TagKey { registry: RegistryId(1), repository: repository.parse().unwrap(), tag: tag.parse().unwrap() }
}

async fn two_upstreams() -> GatewayFixture {
    GatewayFixture::with(vec![registry::Config::default(), registry::Config::default()], |_| {}).await
}

async fn falling_through() -> GatewayFixture {
    GatewayFixture::with(vec![registry::Config::default(); 2], |settings| settings[0].fall_through = true).await
}

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[1_000]).build()
}

#[tokio::test]
async fn the_first_upstream_with_the_image_serves_it() {
    let gateway = two_upstreams().await;
    let here = image(1);
    let both = image(2);
    gateway.upstreams[1].push("a", "below", &here);
    gateway.upstreams[0].push("a", "both", &both);
    gateway.upstreams[1].push("a", "both", &here);
    assert_eq!(gateway.get(&manifest("a", "below")).await.digest(), here.digest());
    assert_eq!(gateway.get(&manifest("a", "both")).await.digest(), both.digest());
    let layer = here.layers()[0].digest();
    assert_eq!(gateway.get(&blob("a", layer)).await.digest(), layer);
    assert_eq!(gateway.upstreams[0].counters().of(Kind::BlobGet), 0, "blobs go where the manifest came from");
}

#[tokio::test]
async fn the_recorded_route_survives_a_restart_and_an_outage() {
    let mut gateway = two_upstreams().await;
    let here = image(3);
    gateway.upstreams[1].push("a", "x", &here);
    gateway.get(&manifest("a", "x")).await;
    gateway.restart().await;
    for upstream in &gateway.upstreams {
        upstream.stop().await;
    }
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), here.digest());
}

#[tokio::test]
async fn a_failing_upstream_can_be_skipped() {
    let configs = vec![registry::Config::default(), registry::Config::default()];
    let gateway = GatewayFixture::with(configs, |settings| settings[0].on_error = OnError::Next).await;
    let other = image(5);
    gateway.upstreams[1].push("a", "x", &other);
    gateway.upstreams[0].set_faults([Fault::status(500, "UNKNOWN")]);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), other.digest());
    assert_eq!(gateway.get(&manifest("a", "missing")).await.status.as_u16(), 502, "no upstream has it, and one failed");
}

#[tokio::test]
async fn at_expiry_the_lookup_restarts_at_the_first_upstream() {
    let gateway = two_upstreams().await;
    let above = image(20);
    let below = image(21);
    gateway.upstreams[1].push("a", "x", &below);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), below.digest());
    let key = tag_key("a", "x");
    let route = async |gateway: &GatewayFixture, key: &TagKey| {
        gateway.meta.query(&RouteQuery(key.clone()), Consistency::Local).await.unwrap()
    };
    eventually("the route is recorded", async || route(&gateway, &key).await.is_some()).await;
    let recorded = route(&gateway, &key).await.unwrap();
    assert_eq!((recorded.served.upstream, recorded.not_here[0].upstream), (UpstreamId(2), UpstreamId(1)));

    gateway.upstreams[0].push("a", "x", &above);
    gateway.upstreams[0].set_faults([Fault::status(500, "UNKNOWN")]);
    gateway.clock.advance(TTL);
    let confirmed = gateway.get(&manifest("a", "x")).await;
    assert_eq!(confirmed.digest(), below.digest());
    assert!(confirmed.header("cache-status").ends_with("revalidated"), "the source is asked all the same");
    gateway.all_recorded().await;

    gateway.upstreams[0].set_faults([]);
    gateway.clock.advance(TTL);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), above.digest());
}

#[tokio::test]
async fn a_changed_address_of_a_higher_upstream_invalidates_the_route() {
    let gateway = two_upstreams().await;
    let moved_image = image(22);
    let below = image(23);
    gateway.upstreams[1].push("a", "x", &below);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), below.digest());
    gateway.tag_recorded_at(UpstreamId(2), "a", "x").await;
    let other = registry::Upstream::start(registry::Config::default()).await.unwrap();
    other.push("a", "x", &moved_image);
    let settings = UpstreamSettings::new("first", other.url().parse().unwrap());
    gateway
        .meta
        .propose(Command::UpdateUpstream { id: UpstreamId(1), settings: settings.clone(), if_updated_at: None })
        .await
        .unwrap();
    let moved = async || gateway.get(&manifest("a", "x")).await.digest() == moved_image.digest();
    eventually("the lookup restarts at the first upstream although the tag is fresh", moved).await;

    // Settings other than URL and credentials do not invalidate routes.
    let gets = other.counters().total();
    let settings = UpstreamSettings { ttl: TTL * 2, ..settings };
    gateway.meta.propose(Command::UpdateUpstream { id: UpstreamId(1), settings, if_updated_at: None }).await.unwrap();
    gateway.clock.advance(TTL);
    let hit = async || gateway.get(&manifest("a", "x")).await.header("cache-status") == "roadstead; hit";
    eventually("the new TTL is applied", hit).await;
    assert!(other.counters().total() <= gets + 1, "at most while the change was on its way");
}

#[tokio::test]
async fn a_copy_of_a_lower_upstream_is_refreshed_while_the_higher_one_fails() {
    let configs = vec![registry::Config::default(), registry::Config::default()];
    let gateway = GatewayFixture::with(configs, |settings| settings[0].on_error = OnError::Next).await;
    let old = image(31);
    let new = image(32);
    gateway.upstreams[0].set_faults([Fault::status(500, "UNKNOWN")]);
    gateway.upstreams[1].push("a", "x", &old);

    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), old.digest());
    gateway.tag_recorded_at(UpstreamId(2), "a", "x").await;

    gateway.upstreams[1].push("a", "x", &new);
    gateway.clock.advance(Duration::from_secs(25 * 3600));
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), new.digest(), "its own upstream was heard");

    // If no upstream has a definite answer, the cached copy is served.
    gateway.upstreams[1].set_faults([Fault::status(500, "UNKNOWN")]);
    gateway.tag_recorded_at(UpstreamId(2), "a", "x").await;
    gateway.clock.advance(Duration::from_secs(25 * 3600));
    let stale = gateway.get(&manifest("a", "x")).await;
    assert_eq!(stale.digest(), new.digest());
    assert!(stale.header("cache-status").contains("ttl=-"), "{}", stale.header("cache-status"));
}

#[tokio::test]
async fn a_tag_of_one_upstream_does_not_fall_through_to_a_lower_one() {
    let gateway = falling_through().await;
    let private = image(42);
    let public = image(43);
    gateway.upstreams[0].push("a", "x", &private);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), private.digest());
    gateway.tag_recorded_at(UpstreamId(1), "a", "x").await;

    for tag in ["x", "new"] {
        gateway.upstreams[1].push("a", tag, &public);
    }
    gateway.upstreams[0].set_faults([Fault::status(404, "MANIFEST_UNKNOWN")]);

    // After the TTL and the longest time that a stale copy is served.
    gateway.clock.advance(TTL * 60);
    let refused = gateway.get(&manifest("a", "x")).await;
    assert_eq!(refused.status.as_u16(), 404);
    assert!(refused.message().contains("served it before"), "{}", refused.message());
    assert_eq!(gateway.get(&manifest("a", "new")).await.digest(), public.digest(), "other tags do");

    let entry = EntryRef {
        upstream: UpstreamId(1),
        repository: "a".parse().unwrap(),
        reference: Reference::Tag("x".parse().unwrap()),
    };
    gateway.meta.propose(Command::PurgeEntry(entry)).await.unwrap();
    let moved = async || gateway.get(&manifest("a", "x")).await.status.as_u16() == 200;
    eventually("the lower upstream serves the tag after its entry was deleted", moved).await;
}

#[tokio::test]
async fn tag_lists_and_other_registries_do_not_use_the_lower_upstream_either() {
    let gateway = falling_through().await;
    let private = image(44);
    let public = image(45);
    gateway.upstreams[0].push("a", "x", &private);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), private.digest());
    gateway.tag_recorded_at(UpstreamId(1), "a", "x").await;
    for tag in ["x", "v99"] {
        gateway.upstreams[1].push("a", tag, &public);
    }
    gateway.upstreams[0].set_faults([Fault::status(404, "NAME_UNKNOWN")]);
    let query = EntryQuery::first(UpstreamId(1), 1);
    let is_listed = async || gateway.meta.query(&query, Consistency::Local).await.unwrap().total == Some(2);
    eventually("its entries are listed", is_listed).await;
    let list = gateway.get("a/tags/list").await;
    assert!(list.status.as_u16() == 404 && list.message().contains("served it before"), "{}", list.message());

    let other = CreateRegistry {
        group: GroupRef::Id(GroupId(1)),
        create_group: false,
        name: "other".parse().unwrap(),
        description: None,
        at_most: 10,
        auto_upstreams: false,
    };
    gateway.meta.propose(Command::CreateRegistry(other)).await.unwrap();
    for upstream in [UpstreamId(1), UpstreamId(2)] {
        gateway
            .meta
            .propose(Command::Link { registry: RegistryId(2), upstream, at_most: 10, across_groups: false })
            .await
            .unwrap();
    }

    // The purge invalidates the cache of this upstream.
    gateway.meta.propose(Command::PurgeUpstream(UpstreamId(1))).await.unwrap();
    let through = async |tag: &str| {
        gateway.get_url(&format!("{}/v2/virtual_registries/container/2/a/manifests/{tag}", gateway.base())).await
    };
    eventually("the new registry refuses the tag", async || {
        let answer = through("x").await;
        assert_eq!(answer.status.as_u16(), 404);
        answer.message().contains("served it before")
    })
    .await;

    let list = gateway.get("a/tags/list").await;
    assert!(list.message().contains("served it before"), "also before the purge: {}", list.message());
}

#[tokio::test]
async fn no_lower_upstream_is_used_while_the_metadata_is_unavailable() {
    let gateway = two_upstreams().await;
    let private = image(46);
    let public = image(47);
    gateway.upstreams[0].push("a", "x", &private);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), private.digest());
    gateway.tag_recorded_at(UpstreamId(1), "a", "x").await;
    let other = gateway.second_gateway().await;
    gateway.upstreams[1].push("a", "x", &public);
    gateway.upstreams[0].set_faults([Fault::status(404, "MANIFEST_UNKNOWN")]);
    gateway.meta.set_outage(true);
    for path in [manifest("a", "x"), "a/tags/list".to_owned()] {
        let refused = gateway.get_url(&other.url(&path)).await;
        assert_eq!(refused.status.as_u16(), 503, "{path}");
    }
}

#[tokio::test]
async fn a_cached_copy_is_served_while_the_metadata_is_unavailable() {
    let gateway = two_upstreams().await;
    let public = image(50);
    gateway.upstreams[1].push("a", "x", &public);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), public.digest());
    gateway.tag_recorded_at(UpstreamId(2), "a", "x").await;
    gateway.clock.advance(TTL + Duration::from_secs(1));
    gateway.meta.set_outage(true);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), public.digest());
}

#[tokio::test]
async fn a_skipped_upstream_is_asked_again_when_the_ttl_ends() {
    let configs = vec![registry::Config::default(), registry::Config::default()];
    let gateway = GatewayFixture::with(configs, |settings| settings[0].on_error = OnError::Next).await;
    let above = image(48);
    let below = image(49);
    gateway.upstreams[0].push("a", "x", &above);
    gateway.upstreams[1].push("a", "x", &below);

    gateway.upstreams[0].set_faults([Fault::status(500, "UNKNOWN")]);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), below.digest());
    gateway.tag_recorded_at(UpstreamId(2), "a", "x").await;

    gateway.upstreams[0].set_faults([]);
    gateway.clock.advance(TTL);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), above.digest());
}

#[tokio::test]
async fn an_upstream_that_owns_names_is_asked_for_no_others() {
    let owns = OwnedImages::parse(&["platform/**"]).unwrap();
    let gateway = GatewayFixture::with(vec![registry::Config::default(); 2], |settings| settings[0].owns = owns).await;
    gateway.upstreams[0].set_faults([Fault::status(503, "UNAVAILABLE")]);
    gateway.upstreams[1].push("library/nginx", "1", &image(46));
    assert_eq!(gateway.get(&manifest("library/nginx", "1")).await.digest(), image(46).digest());
    let missing = gateway.get(&manifest("team/app", "1")).await;
    assert_eq!(missing.status.as_u16(), 404);
    assert!(missing.message().contains("upstream `first` was skipped"), "{}", missing.message());
    assert_eq!(gateway.upstreams[0].counters().total(), 0);
}

#[tokio::test]
async fn a_named_registry_is_served_by_its_next_upstream_if_the_first_owns_other_names() {
    let gateway = GatewayFixture::with(vec![registry::Config::default(); 2], |settings| {
        settings[0].owns = OwnedImages::parse(&["platform/**"]).unwrap();
        settings[1].url = settings[0].url.clone();
    })
    .await;
    gateway.upstream().push("library/nginx", "1", &image(47));
    let path = format!("library/nginx/manifests/1?ns={}", gateway.upstream().addr());
    assert_eq!(gateway.get(&path).await.digest(), image(47).digest());
    gateway.tag_recorded_at(UpstreamId(2), "library/nginx", "1").await;
}

#[tokio::test]
async fn only_the_owning_upstream_is_asked_for_owned_names() {
    let configs = vec![registry::Config::default(), registry::Config::default()];
    let gateway = GatewayFixture::with(configs, |settings| {
        settings[1].owns = OwnedImages::parse(&["platform/**"]).unwrap();
    })
    .await;
    let owned = image(44);
    let other = image(45);
    for repository in ["platform/app", "platform", "library/x"] {
        gateway.upstreams[0].push(repository, "1", &other);
    }

    let missing = gateway.get(&manifest("platform/app", "1")).await;
    assert_eq!(missing.status.as_u16(), 404);
    assert!(missing.message().contains("owns this name"), "{}", missing.message());
    assert_eq!(gateway.upstreams[0].counters().total(), 0);

    gateway.upstreams[1].push("platform/app", "2", &owned);
    assert_eq!(gateway.get(&manifest("platform/app", "2")).await.digest(), owned.digest());
    for repository in ["platform", "library/x"] {
        assert_eq!(gateway.get(&manifest(repository, "1")).await.digest(), other.digest());
    }
}

#[tokio::test]
async fn an_image_that_is_requested_all_the_time_is_found_once_it_is_pushed() {
    let gateway = GatewayFixture::start().await;
    let path = manifest("a", "x");
    assert_eq!(gateway.get(&path).await.status.as_u16(), 404);
    gateway.upstream().push("a", "x", &image(60));
    for _ in 0..2 {
        gateway.clock.advance(Duration::from_secs(4));
        assert_eq!(gateway.get(&path).await.status.as_u16(), 404, "it is remembered");
    }
    gateway.clock.advance(Duration::from_secs(4));
    assert_eq!(gateway.get(&path).await.digest(), image(60).digest());
}

#[tokio::test]
async fn a_copy_is_served_during_an_outage_although_the_rules_have_changed() {
    let mut gateway = two_upstreams().await;
    gateway.upstreams[1].push("a", "x", &image(61));
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image(61).digest());
    gateway.tag_recorded_at(UpstreamId(2), "a", "x").await;
    gateway.clock.advance(TTL + Duration::from_secs(1));
    for upstream in &gateway.upstreams {
        upstream.stop().await;
    }
    let mut settings = gateway.configuration().await.upstreams[0].settings.clone();
    settings.rules = Rules::new(vec![crate::access::rules::deny("other/**", None, None)]).unwrap();
    gateway.meta.propose(Command::UpdateUpstream { id: UpstreamId(1), settings, if_updated_at: None }).await.unwrap();
    // The restart loses what was in memory.
    gateway.restart().await;
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image(61).digest());
}

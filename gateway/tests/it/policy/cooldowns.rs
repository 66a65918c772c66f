//! A tag answers with the newest digest that has been known for long enough.

use roadstead_proto::cache::entry::TagKey;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{Consistency, RouteQuery};
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use roadstead_synthetic::image::{Form, Image, Manifest};
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Config, Fault};
use serde_json::{Value, json};

use super::helpers::{DAY, HARDENED, HUB, SHOP, image, with_one_upstream, with_python};
use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, eventually};

/// With a cooldown of three days, `app:1` has had image 1 for four days, and image 2 since today.
pub(super) async fn with_held_image() -> ApiFixture {
    let api = with_one_upstream().await;
    api.add_rule("cooldown ** 3d").await;
    api.pull_after_a_night_with(&image(1)).await;
    api.gateway.clock.advance(3 * DAY);
    assert_eq!(api.pull_after_a_night_with(&image(2)).await, image(1).digest());
    api
}

/// Like [`with_held_image`], but the cooldown has just been made strict.
pub(super) async fn with_strictly_held_image() -> ApiFixture {
    let api = with_held_image().await;
    api.add_rule("cooldown ** 3d strict").await;
    api
}

#[tokio::test]
async fn a_default_cooldown_holds_the_tag_but_never_refuses_its_digests() {
    let api = with_held_image().await;
    assert_eq!(api.pull_as(SHOP, &format!("app:{}", image(2).digest())).await.digest(), image(2).digest());
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
}

#[tokio::test]
async fn a_gateway_that_cannot_read_the_history_does_not_take_a_held_image_for_the_first_one() {
    let api = with_held_image().await;
    let cold = api.gateway.peer_named("cold").await;
    assert_eq!(api.request_at(cold.base(), SHOP, "").await.status, 200);
    api.gateway.meta.set_outage(true);

    let unknown = api.request_at(cold.base(), SHOP, "app/manifests/1").await;
    assert!(unknown.status == 503 && unknown.message().contains("metadata"), "{unknown:?}");
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
}

#[tokio::test]
async fn a_manifest_of_schema_1_does_not_break_the_tag_however_long_it_stays() {
    let api = with_held_image().await;
    let schema_1 = r#"{"schemaVersion":1,"fsLayers":[],"signatures":[],"SchemaVersion":2}"#;
    api.gateway.upstream().push("app", "1", &Manifest::raw("application/vnd.oci.image.manifest.v1+json", schema_1));
    api.wait_days(1).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
    api.wait_days(20).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(2).digest());
}

#[tokio::test]
async fn over_weeks_of_nightly_images_no_pull_fails_and_only_the_first_is_young() {
    let mut api = with_one_upstream().await;
    api.add_rule("cooldown corp.example/app 3d").await;
    let outage = 12..17;

    // The nights whose image Roadstead has seen.
    let mut seen: Vec<u64> = Vec::new();
    for night in 1..=28 {
        let pulled = if outage.contains(&night) {
            api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
            api.gateway.clock.advance(DAY);
            api.pull_as(SHOP, "app:1").await.digest()
        } else {
            api.gateway.upstream().set_faults([]);
            seen.push(night);
            api.pull_after_a_night_with(&image(night)).await
        };

        let is_served = |earlier: u64| earlier == 1 || earlier + 3 <= night;
        // During the outage, the upstream cannot confirm that it still has an image whose cooldown ends.
        let is_confirmed = |earlier: u64| !outage.contains(&night) || earlier + 3 < outage.start;
        let newest = seen.iter().copied().rfind(|earlier| is_served(*earlier) && is_confirmed(*earlier));
        assert_eq!(pulled, image(newest.unwrap()).digest(), "night {night}");

        let images: Vec<_> = seen.iter().copied().map(image).collect();
        let manifests = images.iter().flat_map(|image| [image.digest(), image.images()[0].digest()]);
        let check = async |digest: &str| assert_eq!(api.by_digest(digest).await.status, 200, "night {night}");
        futures::future::join_all(manifests.map(check)).await;
        if night % 7 == 0 {
            api.gateway.restart().await;
        }
    }
}

#[tokio::test]
async fn a_strict_cooldown_refuses_a_held_digest_and_its_platforms_but_not_its_layers() {
    let api = with_strictly_held_image().await;
    let held = image(2);
    // The second platform has not been downloaded.
    for digest in [held.digest(), held.images()[0].digest(), held.images()[1].digest()] {
        let refused = api.by_digest(digest).await;
        assert!(refused.status == 403 && refused.message().contains("held until 1970-01-09T00:16:40Z"), "{refused:?}");
        assert!(api.explained(&format!("app@{digest}")).await["refused"].as_str().unwrap().contains("held until"));
    }
    assert_eq!(api.request_as(SHOP, &format!("app/blobs/{}", held.images()[0].layers()[0].digest())).await.status, 200);
    assert_eq!(api.by_digest(image(1).images()[1].digest()).await.status, 200, "a new platform of the old image");

    let explained = api.explained("app:1").await;
    assert_eq!(
        [&explained["digest"], &explained["history"][0]["cooldown_until"]],
        [image(1).digest(), "1970-01-09T00:16:40.000Z"]
    );
    assert!(explained["steps"].to_string().contains("is held until 1970-01-09T00:16:40Z"), "{explained}");
}

#[tokio::test]
async fn the_first_digest_of_a_tag_is_served_and_reported_although_another_tag_holds_it() {
    let api = with_held_image().await;
    api.gateway.upstream().retag("app", "1.1", image(2).digest());
    let first = api.pull_as(SHOP, "app:1.1").await;
    let warning = "this image was served during its cooldown because no older image is known; see rule `cooldown ";
    assert!(first.header("warning").contains(warning), "{first:?}");
    assert_eq!(api.audited("kind=pull&image=app:1.1", "warning").await[0]["digest"], image(2).digest());
}

#[tokio::test]
async fn a_strict_cooldown_refuses_new_tags_and_unknown_digests_but_no_signature() {
    let api = with_one_upstream().await;
    api.add_rule("cooldown ** 3d strict").await;
    let signature = Image::artifact(7, "application/vnd.dev.sigstore.bundle.v0.3+json", image(1).manifest(), 10);
    api.gateway.upstream().push("app", "1", &image(1));
    api.gateway.upstream().push("app", "unpulled", &image(2));
    api.gateway.upstream().push("app", "signature", &signature);
    assert!(api.request_as(SHOP, "app/manifests/1").await.message().contains("held until 1970-01-04T00:16:40Z"));
    assert_eq!(api.by_digest(image(2).digest()).await.status, 403);
    assert_eq!(api.by_digest(signature.digest()).await.status, 200);

    api.release(&image(2)).await;
    assert_eq!(api.by_digest(image(2).images()[0].digest()).await.status, 200, "the platform of a released index");
    api.until_recorded(&image(1)).await;
    api.gateway.clock.advance(3 * DAY);
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
}

#[tokio::test]
async fn a_strict_cooldown_holds_an_image_that_has_the_fields_of_a_signature_or_an_index() {
    let api = with_one_upstream().await;
    api.add_rule("cooldown ** 3d strict").await;
    let (other, plain) = (image(1), Image::builder(9).layers(&[1000]).build());
    let subject = json!({ "mediaType": other.manifest().media_type(), "digest": other.digest(), "size": 1 });
    for (field, value, suffix) in [("subject", subject, ".sig"), ("manifests", json!([]), "")] {
        let mut fields: Value = serde_json::from_slice(plain.manifest().bytes()).unwrap();
        fields[field] = value;
        let disguised = Manifest::raw(plain.manifest().media_type(), fields.to_string());
        let signature_tag = format!("{}{suffix}", other.digest().replace(':', "-"));
        for tag in [field, signature_tag.as_str()] {
            api.gateway.upstream().push("app", tag, &disguised);
        }
        for reference in [disguised.digest(), signature_tag.as_str(), field] {
            let refused = api.request_as(SHOP, &format!("app/manifests/{reference}")).await;
            assert!(refused.status == 403 && refused.message().contains("held until"), "{field}: {refused:?}");
        }
    }
}

#[tokio::test]
async fn a_name_keeps_its_image_while_that_of_an_earlier_upstream_is_new() {
    // The second name is an official image at first.
    for (name, old_upstream, old_name, new_upstream) in
        [("team/app", HARDENED, "team/app", HUB), ("python", HUB, "library/python", HARDENED)]
    {
        let api = with_python().await;
        // Only an upstream that is not public takes a name over.
        let own = format!("/api/v1/upstreams/{}", new_upstream + 1);
        assert_eq!(api.admin().patch(&own, json!({ "stands_for": "registry.example.com" })).await.status, 200);
        let (old, new, tagged) = (image(3), image(4), format!("{name}:1"));
        let pulled = async || api.pull_as(SHOP, &format!("all/{tagged}")).await.digest();
        api.add_rule("cooldown ** 3d").await;
        api.gateway.upstreams[old_upstream].push(old_name, "1", &old);
        assert_eq!(pulled().await, old.digest(), "{name}");
        let key = TagKey { registry: RegistryId(1), repository: name.parse().unwrap(), tag: "1".parse().unwrap() };
        let route = async || api.gateway.meta.query(&RouteQuery(key.clone()), Consistency::Local).await.unwrap();
        eventually("the route is recorded", async || route().await.is_some()).await;
        api.wait_days(4).await;

        api.gateway.upstreams[new_upstream].push(name, "1", &new);
        for round in ["cold", "warm"] {
            assert_eq!(pulled().await, old.digest(), "{name}, {round}");
        }
        let explained = api.explained(&tagged).await;
        assert_eq!([&explained["digest"], &explained["repository"]], [old.digest(), old_name], "{explained}");
        let warmed = api.maintainer().post("/api/v1/registries/1/warm_up", json!({ "images": [tagged] })).await;
        assert_eq!(warmed.each("digest").last(), Some(&json!(old.digest())), "{warmed:?}");

        api.wait_days(3).await;
        assert_eq!(pulled().await, new.digest(), "{name}");
    }
}

#[tokio::test]
async fn the_platforms_of_an_untagged_index_are_served_when_its_strict_cooldown_has_ended() {
    let api = with_one_upstream().await;
    api.add_rule("cooldown ** 3d strict").await;
    api.gateway.upstream().push("app", "unpulled", &image(1));
    assert_eq!(api.by_digest(image(1).digest()).await.status, 403);
    eventually("the index is recorded", async || {
        api.explained(&format!("app@{}", image(1).digest())).await["stored"] == true
    })
    .await;
    api.gateway.clock.advance(3 * DAY);
    assert_eq!(api.pull_as(SHOP, &format!("app:{}", image(1).digest())).await.digest(), image(1).digest());
}

#[tokio::test]
async fn a_released_image_is_served_at_once_and_the_audit_log_says_who_released_it() {
    let api = with_held_image().await;
    api.release(&image(2)).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(2).digest());
    let record = &api.audited("kind=change", "action").await[0];
    let said = [&record["principal"]["name"], &record["action"], &record["object"]["name"]];
    assert_eq!(said, ["rst_maintainer", "digest.release", image(2).digest()]);
}

#[tokio::test]
async fn the_served_and_the_held_image_are_not_evicted_while_one_is_held() {
    let api = with_held_image().await;
    api.evict_all().await;
    assert!(api.is_stored(&image(1)).await && api.is_stored(&image(2)).await);

    api.wait_days(3).await;
    api.pull_after_a_night_with(&image(2)).await;
    let is_confirmed = async || {
        api.evict_all().await;
        !api.is_stored(&image(1)).await
    };
    eventually("the older image is no longer needed", is_confirmed).await;
    assert!(!api.is_stored(&image(1)).await && !api.is_stored(&image(2)).await);
}

#[tokio::test]
async fn only_an_admin_deletes_the_tag_history_of_a_shared_upstream() {
    let api = with_held_image().await;
    api.admin().post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": 1 })).await;

    let (path, tag) = ("/api/v1/upstreams/1/purge_image", json!({ "image": "app", "reference": "1" }));
    let refused = api.maintainer().post(path, tag.clone()).await;
    assert!(refused.body.to_string().contains("only an admin can delete a tag"), "{refused:?}");
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
    assert_eq!(api.admin().post(path, tag).await.body["entries"], 1);
}

#[tokio::test]
async fn a_purge_ends_no_cooldown_even_if_the_older_image_is_gone() {
    let mut api = with_held_image().await;
    let purge = async |api: &mut ApiFixture| {
        api.gateway.meta.propose(Command::PurgeUpstream(UpstreamId(1))).await.unwrap();
        api.gateway.restart().await;
    };
    purge(&mut api).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());

    api.gateway.upstream().remove("app", image(1).digest());
    purge(&mut api).await;
    let refused = api.request_as(SHOP, "app/manifests/1").await;
    assert!(refused.status == 403 && refused.message().contains("roadstead image release"), "{refused:?}");
}

#[tokio::test]
async fn a_platform_that_the_old_image_shares_with_the_held_one_is_served() {
    let api = with_strictly_held_image().await;
    let mixed = Index::new(Form::Oci, vec![image(3).images()[0].clone(), image(1).images()[1].clone()]);
    api.pull_after_a_night_with(&mixed).await;
    assert_eq!(api.by_digest(mixed.images()[1].digest()).await.status, 200);
    assert_eq!(api.by_digest(mixed.images()[0].digest()).await.status, 403);
}

#[tokio::test]
async fn a_cooldown_applies_again_after_an_exception_with_an_end() {
    let api = with_held_image().await;
    api.add_rule("cooldown ** 0s until 1970-01-07").await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(2).digest());
    api.gateway.clock.advance(DAY);
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
}

#[tokio::test]
async fn deleting_a_tag_from_the_cache_does_not_release_its_held_image() {
    let mut api = with_held_image().await;
    let purged = api.admin().post("/api/v1/upstreams/1/purge_image", json!({ "image": "app", "reference": "1" })).await;
    assert_eq!(purged.status, 200, "{}", purged.body);
    assert!(!api.is_stored(&image(2)).await);
    api.gateway.restart().await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
}

#[tokio::test]
async fn a_second_take_over_does_not_release_the_image_of_the_first() {
    let api = ApiFixture::over(GatewayFixture::with(vec![Config::default(); 3], |_| ()).await).await;
    api.add_rule("cooldown ** 3d").await;
    let key = TagKey { registry: RegistryId(1), repository: "app".parse().unwrap(), tag: "1".parse().unwrap() };
    for (upstream, days) in [(3, 4), (2, 2), (1, 0)] {
        api.gateway.upstreams[usize::try_from(upstream).unwrap() - 1].push("app", "1", &image(upstream));
        eventually("the upstream has taken the name over", async || {
            assert_eq!(api.pull_as(SHOP, "all/app:1").await.digest(), image(3).digest(), "upstream {upstream}");
            let route = api.gateway.meta.query(&RouteQuery(key.clone()), Consistency::Local).await.unwrap();
            route.is_some_and(|route| route.served.upstream == UpstreamId(upstream))
        })
        .await;
        api.wait_days(days).await;
    }
    assert_eq!(api.pull_as(SHOP, "all/app:1").await.digest(), image(3).digest());
}

#[tokio::test]
async fn an_image_whose_layers_claim_to_be_attestations_passes_only_with_a_signature_tag() {
    let api = with_one_upstream().await;
    api.add_rule("cooldown ** 3d strict").await;
    let plain = Image::builder(9).layers(&[1000]).build();
    let mut fields: Value = serde_json::from_slice(plain.manifest().bytes()).unwrap();
    fields["layers"][0]["mediaType"] = json!("application/vnd.in-toto+json");
    let disguised = Manifest::raw(plain.manifest().media_type(), fields.to_string());
    let signature_tag = format!("{}.att", image(1).digest().replace(':', "-"));
    api.gateway.upstream().push("app", &signature_tag, &disguised);
    assert_eq!(api.by_digest(disguised.digest()).await.status, 403);
    assert_eq!(api.by_digest(&signature_tag).await.status, 200);
    assert_eq!(api.by_digest(disguised.digest()).await.status, 403);
}

#[tokio::test]
async fn an_index_without_a_tag_does_not_release_the_held_platforms_in_it() {
    let api = with_strictly_held_image().await;
    let platform = image(2).images()[0].clone();
    let index = Index::new(Form::Oci, vec![platform.clone()]);
    api.gateway.upstream().push("app", "unpulled", &index);
    assert_eq!(api.by_digest(index.digest()).await.status, 403);
    assert_eq!(api.by_digest(platform.digest()).await.status, 403);
}

#[tokio::test]
async fn a_refused_copy_at_an_earlier_upstream_does_not_block_the_digests_of_a_tag() {
    let api = with_python().await;
    api.add_rule("cooldown docker.io/** 3d strict").await;
    api.gateway.upstreams[HARDENED].push("team/app", "1", &image(3));
    api.pull_as(SHOP, "all/team/app:1").await;

    api.gateway.upstreams[HUB].push("team/app", "copy", &image(3));
    for digest in [image(3).digest(), image(3).images()[0].digest()] {
        assert_eq!(api.request_as(SHOP, &format!("all/docker.io/team/app/manifests/{digest}")).await.status, 403);
        assert_eq!(api.request_as(SHOP, &format!("all/team/app/manifests/{digest}")).await.status, 200);
    }
}

/// With a cooldown of three days, a client has pulled image 1 as `app:1` four days ago. No pull has seen image 2 yet.
async fn with_unseen_image() -> ApiFixture {
    let api = with_one_upstream().await;
    api.add_rule("cooldown ** 3d").await;
    api.pull_after_a_night_with(&image(1)).await;
    api.wait_days(4).await;
    api.gateway.upstream().push("app", "1", &image(2));
    api
}

#[tokio::test]
async fn deleting_a_tag_does_not_release_an_image_that_no_pull_has_seen() {
    let api = with_unseen_image().await;

    let purged = api.admin().post("/api/v1/upstreams/1/purge_image", json!({ "image": "app", "reference": "1" })).await;
    assert_eq!(purged.status, 200, "{}", purged.body);

    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
}

#[tokio::test]
async fn a_new_upstream_for_the_same_host_continues_the_cooldown_of_a_tag() {
    for is_replacement in [false, true] {
        let api = with_unseen_image().await;
        let url = api.maintainer().get("/api/v1/upstreams/1").await.body["url"].clone();
        let settings = json!({
            "group_id": 1, "name": "other", "url": url, "stands_for": "corp.example", "host_only": false,
            "username": "robot", "password": "secret",
        });
        let upstream = api.maintainer().post("/api/v1/upstreams", settings).await.id();
        let registry = api.add_registry(&[upstream]).await;
        if is_replacement {
            let link = api.gateway.configuration().await.links[0].id;
            api.gateway.meta.propose(Command::Unlink(link)).await.unwrap();
            api.wait_days(0).await;
        }
        let name = format!("virtual_registries/container/{registry}/app:1");

        for round in ["cold", "warm"] {
            assert_eq!(api.pull_as(SHOP, &name).await.digest(), image(1).digest(), "{round}");
        }
        api.until_recorded_at(UpstreamId(upstream), "app:1", image(2).digest()).await;
        let explained = api.admin().get(&format!("/api/v1/explain?registry_id={registry}&image=app:1")).await.body;
        assert_eq!(explained["digest"], image(1).digest(), "{explained}");

        api.wait_days(3).await;
        assert_eq!(api.pull_as(SHOP, &name).await.digest(), image(2).digest());
    }
}

//! The cleanup policy of a group, and its quota of entries.

use std::time::Duration;

use roadstead_synthetic::image::Image;
use serde_json::{Value, json};

use crate::support::api::{ApiFixture, Reply, is_time, v4};
use crate::support::gateway::{GatewayFixture, blob, eventually, manifest};

const POLICY: &str = "/api/v4/groups/1/-/virtual_registries/cleanup/policy";

#[tokio::test]
async fn a_policy_is_created_changed_and_deleted() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    let reader = api.reader();
    reader.get(POLICY).await.not_found();

    let created = maintainer.post(POLICY, json!({})).await;
    assert_eq!(created.status, 201);
    assert_eq!(
        Reply::keys(&created.body),
        [
            "cadence",
            "created_at",
            "enabled",
            "failure_message",
            "group_id",
            "keep_n_days_after_download",
            "last_run_at",
            "last_run_deleted_entries_count",
            "last_run_deleted_size",
            "last_run_detailed_metrics",
            "next_run_at",
            "notify_on_failure",
            "notify_on_success",
            "status",
            "updated_at",
        ]
    );

    for (name, value) in [
        ("enabled", json!(false)),
        ("keep_n_days_after_download", json!(30)),
        ("cadence", json!(7)),
        ("status", json!("scheduled")),
        ("next_run_at", Value::Null),
        ("last_run_detailed_metrics", json!({})),
    ] {
        assert_eq!(created.body[name], value, "{name}");
    }
    maintainer.post(POLICY, json!({})).await.refused("group", "already has a cleanup policy");

    let on = json!({ "enabled": true, "cadence": "1", "keep_n_days_after_download": 365, "notify_on_failure": true });
    let changed = maintainer.patch(POLICY, on).await;
    assert_eq!((changed.status, &changed.body["cadence"]), (200, &json!(1)));
    assert_eq!(
        (&changed.body["keep_n_days_after_download"], &changed.body["notify_on_failure"]),
        (&json!(365), &json!(true))
    );
    assert!(is_time(&changed.body["next_run_at"]));
    assert_eq!(reader.get(POLICY).await.body, changed.body);

    assert_eq!(maintainer.delete(POLICY).await.status, 204);
    maintainer.delete(POLICY).await.not_found();
    maintainer.patch(POLICY, json!({ "enabled": true })).await.not_found();
}

#[tokio::test]
async fn invalid_policy_periods_are_refused() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    for days in [0, 366, -1] {
        let refused = maintainer.post(POLICY, json!({ "keep_n_days_after_download": days })).await;
        refused.refused("keep_n_days_after_download", "must be 1 to 365");
    }
    for days in [0, 2, 91] {
        maintainer.post(POLICY, json!({ "cadence": days })).await.refused("cadence", "must be 1, 7, 14, 30 or 90");
    }
    maintainer.post(POLICY, json!({ "enabled": "maybe" })).await.malformed("enabled is invalid");
    let nothing = maintainer.patch(POLICY, json!({})).await;
    assert!(nothing.body["error"].as_str().unwrap().ends_with("at least one parameter must be provided"));
}

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Pulls everything of an image, like a client with an empty store.
async fn pull(gateway: &GatewayFixture, image: &Image, tag: &str) {
    let mut paths = vec![manifest("a", tag), manifest("a", image.digest())];
    paths.extend(image.blobs().map(|content| blob("a", content.digest())));
    for path in paths {
        assert_eq!(gateway.get(&path).await.status, 200, "{path}");
    }
    for content in image.blobs() {
        gateway.settle(content.digest()).await;
    }
    gateway.tag_recorded("a", tag).await;
}

/// A group whose cache is cleaned every day, with images that were pulled once.
async fn with_images<const N: usize>(tags: [&str; N]) -> (ApiFixture, [Image; N]) {
    let api = ApiFixture::open().await;
    let mut seed = 0;
    let images = tags.map(|_| {
        seed += 1;
        Image::builder(seed).layers(&[1000 * seed]).build()
    });
    for (tag, image) in tags.iter().zip(&images) {
        api.gateway.upstream().push("a", tag, image);
        pull(&api.gateway, image, tag).await;
    }
    let policy = json!({ "enabled": true, "cadence": 1, "notify_on_success": true, "notify_on_failure": true });
    assert_eq!(api.maintainer().post(POLICY, policy).await.status, 201);
    (api, images)
}

/// Waits until a run has deleted something, and returns the policy.
async fn after_a_run(api: &ApiFixture) -> Value {
    let has_run = async || api.reader().get(POLICY).await.body["last_run_deleted_entries_count"] != 0;
    eventually("a cleanup has run", has_run).await;
    api.reader().get(POLICY).await.body
}

async fn cached(api: &ApiFixture) -> usize {
    api.reader().get(&v4("upstreams/1/cache_entries?per_page=100")).await.each("id").len()
}

#[tokio::test]
async fn used_images_are_kept_completely_and_unused_ones_removed() {
    let (mut api, [old, used]) = with_images(["old", "used"]).await;
    assert_eq!(cached(&api).await, 8, "of each a tag, a manifest, a configuration and a layer");
    api.gateway.clock.advance(32 * DAY);
    // This client has the whole image, and only requests the digest of the tag.
    assert_eq!(api.gateway.head(&manifest("a", "used")).await.status, 200);
    api.gateway.restart().await;

    let policy = after_a_run(&api).await;
    let size = old.manifest().bytes().len() as u64 + old.blobs().map(|content| content.size()).sum::<u64>();
    let detailed = json!({ "container": { "deleted_entries_count": 3, "deleted_size": size } });
    for (name, value) in [
        ("status", json!("scheduled")),
        ("failure_message", Value::Null),
        ("last_run_deleted_entries_count", json!(3)),
        ("last_run_deleted_size", json!(size)),
        ("last_run_detailed_metrics", detailed),
        ("last_run_at", json!("1970-02-02T00:16:40.000Z")),
        ("next_run_at", json!("1970-02-03T00:16:40.000Z")),
    ] {
        assert_eq!(policy[name], value, "{name}");
    }
    assert_eq!(cached(&api).await, 5, "the tag of the old image stays");

    let told = async || {
        let records = api.admin().audit_records("kind=change").await.body;
        records.as_array().is_some_and(|records| {
            records.iter().any(|record| {
                record["action"] == "cleanup_policy.run"
                    && record["principal"]["kind"] == "system"
                    && record["outcome"] == "ok"
            })
        })
    };
    eventually("the cleanup is in the audit log", told).await;
    assert!(api.gateway.counted("roadstead_evicted_objects_total", " 3").await);

    let gateway = &api.gateway;
    gateway.upstream().stop().await;
    pull(gateway, &used, "used").await;
    gateway.upstream().resume().await.unwrap();
    pull(gateway, &old, "old").await;
    eventually("the image is cached again", async || cached(&api).await == 8).await;
}

#[tokio::test]
async fn the_least_recently_used_entries_are_removed_over_quota() {
    let mut api = ApiFixture::open().await;
    let images = [1, 2].map(|seed| Image::builder(seed).layers(&[1000 * seed]).build());
    for (tag, image) in ["old", "new"].iter().zip(&images) {
        api.gateway.clock.advance(3 * DAY);
        api.gateway.upstream().push("a", tag, image);
        pull(&api.gateway, image, tag).await;
    }
    // Each image has a manifest, a configuration and a layer. Its tag is listed too, but is not part of the quota.
    api.gateway.limits.entries_per_group = 5;
    api.gateway.restart().await;
    eventually("the old image is removed, and its tag stays", async || cached(&api).await == 5).await;
    api.gateway.upstream().stop().await;
    pull(&api.gateway, &images[1], "new").await;
}

#[tokio::test]
async fn images_of_a_group_far_over_quota_are_served_and_not_stored() {
    let (mut api, [used]) = with_images(["used"]).await;
    api.gateway.limits.entries_per_group = 1;
    api.gateway.restart().await;
    let gateway = &api.gateway;
    eventually("the quota was checked", async || gateway.counted("roadstead_groups_over_quota", " 1").await).await;
    let image = Image::builder(99).layers(&[1000]).build();
    gateway.upstream().push("a", "new", &image);
    assert_eq!(gateway.get(&manifest("a", "new")).await.digest(), image.digest());
    gateway.upstream().push("a", "alias", &image);
    gateway.upstream().push("b", "used", &used);
    for path in [manifest("a", "alias"), blob("a", image.layers()[0].digest()), blob("b", used.layers()[0].digest())] {
        assert_eq!(gateway.get(&path).await.status, 200, "{path}");
    }
    // A gateway stops when everything is recorded.
    api.gateway.restart().await;
    assert_eq!(cached(&api).await, 4, "only the image that is in use");
}

#[tokio::test]
async fn a_pinned_image_outlives_the_age_limit_and_an_outage() {
    let (mut api, [_, pinned]) = with_images(["old", "pinned"]).await;
    let name = format!("{}/a", api.gateway.upstream().addr());
    let pin = json!({ "effect": "pin", "image": name, "tag": "pinned", "digest": pinned.digest() });
    assert_eq!(api.admin().patch("/api/v1/groups/1/rules", json!({ "add": [pin] })).await.status, 200);
    api.gateway.clock.advance(32 * DAY);
    api.gateway.restart().await;

    assert_eq!(after_a_run(&api).await["last_run_deleted_entries_count"], 3);
    api.gateway.upstream().stop().await;
    assert_eq!(api.gateway.get(&manifest("a", "pinned")).await.digest(), pinned.digest());
    for content in pinned.blobs() {
        assert_eq!(api.gateway.get(&blob("a", content.digest())).await.status, 200);
    }
}

#[tokio::test]
async fn a_pinned_image_outlives_the_quota_of_entries() {
    let (mut api, [_, pinned]) = with_images(["old", "pinned"]).await;
    let name = format!("{}/a", api.gateway.upstream().addr());
    let pin = json!({ "effect": "pin", "image": name, "tag": "pinned", "digest": pinned.digest() });
    assert_eq!(api.admin().patch("/api/v1/groups/1/rules", json!({ "add": [pin] })).await.status, 200);
    api.gateway.restart().await;

    api.gateway.clock.advance(3 * DAY);
    api.gateway.limits.entries_per_group = 5;
    api.gateway.restart().await;
    eventually("the other image is removed, and both tags stay", async || cached(&api).await == 5).await;

    api.gateway.upstream().stop().await;
    assert_eq!(api.gateway.get(&manifest("a", "pinned")).await.digest(), pinned.digest());
    for content in pinned.blobs() {
        assert_eq!(api.gateway.get(&blob("a", content.digest())).await.status, 200);
    }
}

#[tokio::test]
async fn v1_manages_the_same_policy_as_v4() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    let path = "/api/v1/groups/default/cleanup_policy";

    assert_eq!(maintainer.post(path, json!({ "cadense": 14 })).await.body["code"], "unknown_parameter");
    assert_eq!(maintainer.post(path, json!({ "cadence": 14 })).await.status, 201);
    assert_eq!(maintainer.post(path, json!({})).await.body["code"], "already_exists");

    let changed = maintainer.patch(path, json!({ "keep_n_days_after_download": 5 })).await.body;
    assert_eq!((&changed["cadence"], &changed["keep_n_days_after_download"]), (&json!(14), &json!(5)));
    assert_eq!(maintainer.get(path).await.body, changed);
    assert_eq!(maintainer.get(POLICY).await.body, changed);

    assert_eq!(maintainer.delete(path).await.status, 204);
    maintainer.get(path).await.not_found();
}

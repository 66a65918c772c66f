//! What a client gets for a name or tag that a rule refuses.

use serde_json::{Value, json};

use super::helpers::{HARDENED, HUB, SHOP, image, with_one_upstream, with_python};

#[tokio::test]
async fn a_denial_does_not_hand_the_name_to_the_next_upstream() {
    for is_cached in [false, true] {
        let api = with_python().await;
        let denied = image(3);
        api.gateway.upstreams[HUB].push("team/app", "1", &denied);
        api.gateway.upstreams[HARDENED].push("team/app", "1", &image(4));
        api.gateway.upstreams[HARDENED].push("team/other", "1", &image(5));
        if is_cached {
            api.pull_as(SHOP, "all/team/app:1").await;
        }

        api.add_rule("deny docker.io/team/**").await;
        for path in [
            "manifests/1".to_owned(),
            format!("manifests/{}", denied.digest()),
            format!("blobs/{}", denied.images()[0].layers()[0].digest()),
            "tags/list".to_owned(),
        ] {
            let refused = api.request_as(SHOP, &format!("all/team/app/{path}")).await;
            assert!(
                refused.status == 403 && refused.message().contains("blocked by rule `deny "),
                "{path}: {refused:?}"
            );
        }

        assert_eq!(api.pull_as(SHOP, "all/dhi.io/team/app:1").await.digest(), image(4).digest());
        assert_eq!(api.pull_as(SHOP, "all/team/other:1").await.digest(), image(5).digest(), "Docker Hub lacks it");
    }
}

#[tokio::test]
async fn a_tag_list_omits_denied_tags_and_tags_that_were_seen_and_are_held() {
    let api = with_one_upstream().await;
    for (seed, tag) in [(1, "1"), (2, "denied"), (3, "held"), (4, "unseen")] {
        api.gateway.upstream().push("app", tag, &image(seed));
    }
    api.pull_as(SHOP, "app:1").await;
    api.until_recorded(&image(1)).await;
    api.wait_days(4).await;
    api.add_rule("deny corp.example/app:denied").await;
    api.add_rule("cooldown ** 3d strict").await;
    assert_eq!(api.request_as(SHOP, "app/manifests/held").await.status, 403);

    let list: Value = serde_json::from_slice(&api.request_as(SHOP, "app/tags/list").await.body).unwrap();
    assert_eq!(list["tags"], json!(["1", "unseen"]));
}

#[tokio::test]
async fn a_tag_list_has_only_the_allowed_tags_of_a_denied_image() {
    let api = with_one_upstream().await;
    api.gateway.upstream().push("app", "1", &image(1));
    api.gateway.upstream().push("app", "2", &image(2));
    api.add_rule("deny corp.example/app").await;
    api.add_rule("allow corp.example/app:1").await;
    let list: Value = serde_json::from_slice(&api.request_as(SHOP, "app/tags/list").await.body).unwrap();
    assert_eq!(list["tags"], json!(["1"]));
}

#[tokio::test]
async fn a_denied_official_image_is_explained_as_denied() {
    let api = with_python().await;
    api.add_rule("deny docker.io/library/python:3.9").await;
    assert_eq!(api.request_as(SHOP, "all/python/manifests/3.9").await.status, 403);
    let explained = api.explained("python:3.9").await;
    assert_eq!(explained["name"], "docker.io/library/python", "{explained}");
}

#[tokio::test]
async fn an_allowed_tag_opens_its_own_digests_and_no_others_also_in_an_outage() {
    let api = with_one_upstream().await;
    api.add_rule("deny **").await;
    api.add_rule("allow corp.example/app:3.*").await;
    for (tag, seed) in [("2.7", 1), ("3.12", 2), ("3.13", 3)] {
        api.gateway.upstream().push("app", tag, &image(seed));
    }

    for digest in [image(1).digest(), image(1).images()[0].digest(), image(2).digest()] {
        let refused = api.by_digest(digest).await;
        assert!(refused.message().contains("never seen this digest under an allowed tag"), "{refused:?}");
    }
    api.pull_as(SHOP, "app:3.12").await;
    let second = api.gateway.second_gateway().await;
    let platform = format!("app/manifests/{}", image(2).images()[1].digest());
    assert_eq!(api.request_at(second.base(), SHOP, &platform).await.status, 200);

    api.gateway.meta.set_outage(true);
    api.pull_as(SHOP, "app:3.13").await;
    assert_eq!(api.by_digest(image(3).digest()).await.status, 200);
    assert_ne!(api.by_digest(image(1).digest()).await.status, 200);
}

#[tokio::test]
async fn allowing_only_a_tag_is_a_hazard_for_a_digest_in_use() {
    let api = with_one_upstream().await;
    api.gateway.upstream().push("app", "2.7", &image(1));
    assert_eq!(api.by_digest(image(1).digest()).await.status, 200);

    let change =
        json!({ "add": [super::helpers::rule("deny **"), super::helpers::rule("allow corp.example/app:3.13")] });
    let steps = json!({ "steps": [{ "operation": "changeGroupRules", "id": "1", "body": change.to_string() }] });
    let preview = api.admin().post("/api/v1/previews", steps).await;
    assert!(preview.body.to_string().contains("It would refuse 1 image in use"), "{preview:?}");
}

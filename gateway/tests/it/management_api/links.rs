//! The endpoints for links between registries and upstreams.

use serde_json::json;

use crate::support::api::{ApiFixture, Reply, of_group, v4};

#[tokio::test]
async fn an_upstream_is_linked_moved_and_unlinked() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    let reader = api.reader();
    let b = api.upstream("b").await;
    let c = api.upstream("c").await;
    let other = maintainer.post(&of_group("1", "registries"), json!({ "name": "other" })).await.id();
    let linked = maintainer.post(&v4("registry_upstreams"), json!({ "registry_id": other, "upstream_id": c })).await;
    assert_eq!((linked.status, Reply::keys(&linked.body)), (201, vec!["id", "position", "registry_id", "upstream_id"]));
    assert_eq!(linked.body, json!({ "id": linked.id(), "registry_id": other, "upstream_id": c, "position": 1 }));
    let shown = reader.get(&v4(&format!("upstreams/{c}"))).await;
    assert_eq!(shown.body["registry_upstreams"].as_array().unwrap().len(), 2);

    let order = async || reader.get(&v4("registries/1/upstreams")).await.each("id");
    let links = reader.get(&v4("registries/1")).await.body["registry_upstreams"].clone();
    let link = |n: usize| v4(&format!("registry_upstreams/{}", links[n]["id"]));
    let moved = maintainer.patch(&link(2), json!({ "position": 1 })).await;
    assert_eq!((moved.status, &moved.body["position"], &moved.body["upstream_id"]), (200, &json!(1), &json!(c)));
    assert_eq!(order().await, [json!(c), json!(1), json!(b)]);
    // Positions past the end count as the last one.
    for position in [4, 1000] {
        assert_eq!(maintainer.patch(&link(2), json!({ "position": 1 })).await.status, 200);
        let moved = maintainer.patch(&link(2), json!({ "position": position })).await;
        assert_eq!((&moved.body["position"], order().await), (&json!(3), vec![json!(1), json!(b), json!(c)]));
    }
    assert_eq!(maintainer.delete(&link(1)).await.status, 204);
    assert_eq!(order().await, [json!(1), json!(c)]);
    assert_eq!(reader.get(&v4(&format!("upstreams/{b}"))).await.body["registry_upstreams"], json!([]));
}

#[tokio::test]
async fn invalid_links_and_positions_are_refused() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    let link = async |registry: u64, upstream: u64| {
        maintainer.post(&v4("registry_upstreams"), json!({ "registry_id": registry, "upstream_id": upstream })).await
    };

    link(1, 1).await.refused("upstream", "is already linked to this registry");
    link(1, 99).await.not_found();
    link(99, 1).await.not_found();
    link(2, 1).await.not_found();

    // An admin may access both, but they belong to different groups.
    let both = json!({ "registry_id": 2, "upstream_id": 1 });
    api.admin().post(&v4("registry_upstreams"), both).await.not_found();

    maintainer.post(&v4("registry_upstreams"), json!({ "registry_id": 1 })).await.malformed("upstream_id is missing");
    let worded = json!({ "registry_id": "one", "upstream_id": 1 });
    maintainer.post(&v4("registry_upstreams"), worded).await.malformed("registry_id is invalid");

    for position in [0, -1] {
        let refused = maintainer.patch(&v4("registry_upstreams/1"), json!({ "position": position })).await;
        refused.refused("position", "must be 1 or more");
    }
    maintainer.patch(&v4("registry_upstreams/1"), json!({})).await.malformed("position is missing");
    maintainer.patch(&v4("registry_upstreams/99"), json!({ "position": 1 })).await.not_found();
    maintainer.delete(&v4("registry_upstreams/99")).await.not_found();
}

#[tokio::test]
async fn an_admin_shares_an_upstream_with_another_group() {
    let api = ApiFixture::open().await;
    let account = json!({ "username": "team", "password": "secret" });
    assert_eq!(api.maintainer().patch(&v4("upstreams/1"), account).await.status, 200);
    let link = json!({ "registry_id": 2, "upstream_id": 1 });
    let path = "/api/v1/registry_upstreams";
    for maintainer in [api.maintainer(), api.other_maintainer()] {
        maintainer.post(path, link.clone()).await.not_found();
    }
    assert_eq!(api.admin().post(path, link).await.status, 201);

    let other = api.other_maintainer();
    let listed = other.get(&v4("registries/2/upstreams")).await.body;
    let all = other.get("/api/v1/upstreams").await.body;
    let single_upstream = other.get("/api/v1/upstreams/1").await.body;
    for upstream in [&listed[0], &all[0], &single_upstream] {
        assert_eq!((&upstream["id"], &upstream["username"]), (&json!(1), &json!(null)), "{upstream}");
    }
    assert_eq!(single_upstream["registry_upstreams"].as_array().unwrap().len(), 1, "those of its own group");
    assert_eq!(other.get("/api/v1/groups").await.each("path"), [json!("default"), json!("other")]);

    let open = other.patch("/api/v1/registries/2", json!({ "anonymous_pull": true })).await;
    let opens = "would let clients without a token pull any image from upstream `default/first`, which belongs to \
                 another group, using its stored password; an admin can allow that with open_shared_upstreams";
    open.refused("anonymous_pull", opens);
    let confirmed = json!({ "anonymous_pull": true, "open_shared_upstreams": true });
    other.patch("/api/v1/registries/2", confirmed.clone()).await.refused("anonymous_pull", opens);
    api.admin().patch("/api/v1/registries/2", json!({ "anonymous_pull": true })).await.refused("anonymous_pull", opens);
    assert_eq!(api.admin().patch("/api/v1/registries/2", confirmed).await.status, 200);

    other.get(&v4("upstreams/1")).await.not_found();
    other.patch("/api/v1/upstreams/1", json!({ "name": "theirs" })).await.not_found();

    let link = v4(&format!("registry_upstreams/{}", listed[0]["registry_upstream"]["id"]));
    assert_eq!(other.delete(&link).await.status, 204);
    assert_eq!(other.get("/api/v1/upstreams").await.body, json!([]));

    // The registry is still open, so the next link needs the same decision.
    let link = json!({ "registry_id": 2, "upstream_id": 1 });
    api.admin().post(path, link).await.refused("anonymous_pull", opens);
    let confirmed = json!({ "registry_id": 2, "upstream_id": 1, "open_shared_upstreams": true });
    assert_eq!(api.admin().post(path, confirmed).await.status, 201);
}

#[tokio::test]
async fn what_a_shared_upstream_stands_for_applies_in_other_groups_only_if_an_admin_has_set_it() {
    let api = ApiFixture::open().await;
    let path = "/api/v1/upstreams/1";

    let reason = "is not a registry name: expected a host such as docker.io, optionally with a port";
    api.maintainer().patch(path, json!({ "stands_for": "hub" })).await.refused("stands_for", reason);
    assert_eq!(api.maintainer().patch(path, json!({ "stands_for": "Quay.io" })).await.body["stands_for"], "quay.io");

    api.admin().post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": 1 })).await;
    let guest = api.other_maintainer();
    for (client, change, host, applies) in [
        (api.admin(), json!({ "hardened": true }), "quay.io", false),
        (api.admin(), json!({ "stands_for": "quay.io" }), "quay.io", true),
        (api.maintainer(), json!({ "stands_for": "quay.io", "on_error": "next" }), "quay.io", true),
        (api.admin(), json!({ "stands_for": "" }), "quay.io", false),
        (api.admin(), json!({ "stands_for": "ghcr.io" }), "ghcr.io", true),
        (api.maintainer(), json!({ "token_host": "auth.example" }), "ghcr.io", true),
    ] {
        assert_eq!(client.patch(path, change.clone()).await.status, 200);
        let explained = guest.get(&format!("/api/v1/explain?registry_id=2&image={host}/a")).await;
        let mirrors = guest.get("/api/v1/registries/2").await.body["mirrors"].clone();
        let is_listed = mirrors.as_array().unwrap().contains(&json!(host));
        let is_shown = guest.get(path).await.body["stands_for"] == host;
        assert_eq!([explained.status == 200, is_listed, is_shown], [applies; 3], "{change}");
    }
}

#[tokio::test]
async fn the_owner_of_a_shared_upstream_cannot_take_it_out_of_the_rules_of_another_group() {
    let api = ApiFixture::open().await;
    let (path, admin, owner) = ("/api/v1/upstreams/1", api.admin(), api.maintainer());
    admin.patch(path, json!({ "stands_for": "quay.io" })).await;
    admin.post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": 1 })).await;
    let rule = json!({ "add": [{ "effect": "deny", "image": "quay.io/banned/**" }] });
    assert_eq!(api.other_maintainer().patch("/api/v1/groups/2/rules", rule).await.status, 200);

    let moved = format!("{}/moved", api.gateway.upstream().url());
    for (field, value) in [("url", moved.as_str()), ("stands_for", "ghcr.io"), ("stands_for", "")] {
        let refused = owner.patch(path, json!({ field: value })).await;
        refused.refused(field, "can only be changed by an admin, because other groups use this upstream");
    }
    assert_eq!(owner.patch(&v4("upstreams/1"), json!({ "url": moved })).await.status, 400);
    assert_eq!(owner.delete(&v4("upstreams/1")).await.status, 400);

    let refused = admin.patch(path, json!({ "stands_for": "ghcr.io" })).await;
    assert!(refused.body.to_string().contains("`deny quay.io/banned/**` of group `other`"), "{refused:?}");
    assert_eq!(admin.patch(path, json!({ "url": moved })).await.status, 200);
    let pull = api.other_maintainer().get("/v2/virtual_registries/container/2/banned/app/manifests/1").await;
    assert_eq!(pull.status, 403);
}

#[tokio::test]
async fn only_an_admin_changes_the_host_that_a_shared_upstream_has_in_its_own_group() {
    let api = ApiFixture::open().await;
    api.admin().post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": 1 })).await;
    for field in ["name", "stands_for"] {
        let refused = api.maintainer().patch("/api/v1/upstreams/1", json!({ field: "quay.io" })).await;
        refused.refused(field, "can only be changed by an admin, because other groups use this upstream");
    }
}

#[tokio::test]
async fn only_an_admin_changes_what_a_shared_upstream_owns() {
    let api = ApiFixture::open().await;
    let path = "/api/v1/upstreams/1";
    assert_eq!(api.maintainer().patch(path, json!({ "owns": ["tools/**"] })).await.status, 200);
    api.admin().post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": 1 })).await;
    for owns in [json!([]), json!(["**"])] {
        let refused = api.maintainer().patch(path, json!({ "owns": owns })).await;
        refused.refused("owns", "can only be changed by an admin, because other groups use this upstream");
    }
    assert_eq!(api.maintainer().patch(path, json!({ "owns": ["tools/**"], "name": "b" })).await.status, 200);
    assert_eq!(api.admin().patch(path, json!({ "owns": [] })).await.status, 200);
}

#[tokio::test]
async fn no_other_setting_widens_what_a_shared_upstream_owns() {
    let api = ApiFixture::open().await;
    let path = "/api/v1/upstreams/1";
    api.maintainer().patch(path, json!({ "owns": ["tools.example/**", "python"], "name": "tools.example" })).await;
    assert_eq!(api.maintainer().patch(path, json!({ "stands_for": "docker.io" })).await.status, 200);
    api.admin().post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": 1 })).await;
    for (registry, is_asked) in [(2, false), (1, true)] {
        api.admin().get(&format!("/v2/virtual_registries/container/{registry}/library/python/manifests/3")).await;
        assert_eq!(
            api.gateway.upstream().counters().manifest_requests("library/python", "3") > 0,
            is_asked,
            "registry {registry}"
        );
    }
    assert_eq!(api.admin().patch(path, json!({ "stands_for": "docker.io" })).await.status, 200);
    let refused = api.maintainer().patch(path, json!({ "stands_for": "" })).await;
    refused.refused("stands_for", "can only be changed by an admin, because other groups use this upstream");
}

#[tokio::test]
async fn a_shared_upstream_is_hardened_for_other_groups_only_if_an_admin_has_marked_it() {
    let api = ApiFixture::open().await;
    api.admin().post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": 1 })).await;
    for (client, expected) in [(api.maintainer(), 0), (api.admin(), 1), (api.maintainer(), 1)] {
        assert_eq!(client.patch("/api/v1/upstreams/1", json!({ "hardened": true })).await.status, 200);
        let report = api.other_maintainer().get("/api/v1/adoption").await.body;
        assert_eq!(report["hardened_upstreams"].as_array().unwrap().len(), expected);
    }
}

#[tokio::test]
async fn all_upstreams_are_replaced_in_one_step_or_not_at_all() {
    let api = ApiFixture::open().await;
    let second = api.upstream("second").await;
    let theirs = json!({ "group_id": 2, "name": "theirs", "url": "http://127.0.0.1:1" });
    let theirs = api.admin().post("/api/v1/upstreams", theirs).await.id();
    let path = "/api/v1/registries/1/upstreams";
    let order = async || {
        let upstreams = api.admin().get(&v4("registries/1/upstreams")).await.body;
        upstreams.as_array().unwrap().iter().map(|upstream| upstream["id"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    let mut too_many = vec![1, second];
    for number in 3..=21 {
        let url = format!("http://127.0.0.1:1/{number}");
        let searched = json!({ "group_id": 1, "name": format!("u{number}"), "url": url, "host_only": false });
        too_many.push(api.maintainer().post("/api/v1/upstreams", searched).await.id());
    }
    for (ids, status) in
        [(vec![second, theirs], 404), (vec![second, 99], 404), (vec![second, second], 400), (too_many, 400)]
    {
        assert_eq!(api.maintainer().put(path, json!({ "upstream_ids": ids })).await.status, status, "{ids:?}");
        assert_eq!(order().await, [1, second]);
    }

    api.admin().patch("/api/v1/registries/1", json!({ "anonymous_pull": true })).await;
    assert_eq!(api.admin().put(path, json!({ "upstream_ids": [theirs, second] })).await.status, 400);
    api.admin().put(path, json!({ "upstream_ids": [theirs, second], "open_shared_upstreams": true })).await;
    assert_eq!(order().await, [theirs, second]);

    // A maintainer may keep what an admin has shared.
    api.maintainer().put(path, json!({ "upstream_ids": [second, 1, theirs] })).await;
    assert_eq!(order().await, [second, 1, theirs]);
}

#[tokio::test]
async fn v1_moves_unlinks_and_deletes_an_upstream() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    api.upstream("second").await;

    let moved = maintainer.patch("/api/v1/registry_upstreams/1", json!({ "position": 9 })).await;
    assert_eq!(moved.body, json!({ "id": 1, "registry_id": 1, "upstream_id": 1, "position": 2 }));

    assert_eq!(maintainer.delete("/api/v1/registry_upstreams/1").await.status, 204);
    assert_eq!(maintainer.get("/api/v1/upstreams/1").await.body["registry_upstreams"], json!([]));

    assert_eq!(maintainer.delete("/api/v1/upstreams/1").await.status, 204);
    maintainer.get("/api/v1/upstreams/1").await.not_found();
}

#[tokio::test]
async fn changes_of_both_apis_can_be_previewed() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    api.upstream("second").await;
    maintainer.patch("/api/v1/upstreams/1", json!({ "owns": ["platform/**"] })).await;
    let before = maintainer.get("/api/v1/registries").await.body;

    for suffix in ["", "V4"] {
        let steps = [
            ("createRegistry", json!({ "name": "new" })),
            ("updateRegistry", json!({ "name": "renamed" })),
            ("moveLink", json!({ "position": 2 })),
            ("deleteLink", json!({})),
            ("deleteUpstream", json!({})),
            ("deleteRegistry", json!({})),
        ];
        let steps = steps
            .map(|(name, body)| json!({ "operation": format!("{name}{suffix}"), "id": "1", "body": body.to_string() }));

        let preview = maintainer.post("/api/v1/previews", json!({ "steps": steps })).await;

        assert_eq!(preview.body["is_complete"], true, "{preview:?}");
        assert!(preview.body["hazards"].to_string().contains("ownership_lost"), "{preview:?}");
        assert_eq!(maintainer.get("/api/v1/registries").await.body, before);
    }
}

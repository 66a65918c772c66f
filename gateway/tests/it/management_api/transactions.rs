//! Transactions: several changes that are made together or not at all.

use roadstead_proto::metadata::query::DRY_RUN_IDS;
use serde_json::{Value, json};

use crate::support::api::{ApiClient, ApiFixture, Reply};

const FIRST_NEW: u64 = DRY_RUN_IDS + 1;

fn step(operation: &str, id: impl ToString, body: &Value) -> Value {
    json!({ "operation": operation, "id": id.to_string(), "body": body.to_string() })
}

fn new_upstream(name: &str, more: &Value) -> Value {
    let mut body = json!({ "group_id": 1, "name": name, "url": format!("http://127.0.0.1:1/{name}") });
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    step("createUnlinkedUpstream", "", &body)
}

async fn send(client: ApiClient<'_>, steps: Vec<Value>) -> Reply {
    client.post("/api/v1/transactions", json!({ "steps": steps })).await
}

async fn version(api: &ApiFixture) -> Value {
    api.admin().get("/api/v1/configuration").await.body["version"].clone()
}

#[tokio::test]
async fn a_maintainer_is_refused_what_the_single_endpoints_refuse() {
    let api = ApiFixture::open().await;
    let second = api.upstream("second").await;
    let share = json!({ "registry_id": 2, "upstream_id": second });
    assert_eq!(api.admin().post("/api/v1/registry_upstreams", share).await.status, 201);
    let theirs = json!({ "group_id": 2, "name": "theirs", "url": "http://127.0.0.1:1/theirs" });
    let theirs = api.admin().post("/api/v1/upstreams", theirs).await.id();
    let before = version(&api).await;

    let closed = json!({ "group_id": 1, "name": "closed", "url": "http://10.0.0.1" });
    let namesake = json!({ "group_id": 1, "name": "second", "url": "http://127.0.0.1:1/namesake" });
    let duplicate = json!({ "group_id": 1, "name": "duplicate", "url": "http://127.0.0.1:1/second" });
    let unknown_registry = json!({ "add": [{ "effect": "deny", "image": "**", "registry": "unknown" }] });
    for (operation, id, body) in [
        ("createGroup", 0, json!({ "path": "new" })),
        ("createRegistry", 2, json!({ "name": "new" })),
        ("createRegistry", 7, json!({ "name": "new" })),
        ("updateRegistry", 1, json!({ "prefix": "chosen-one" })),
        ("updateRegistry", 2, json!({ "anonymous_pull": true })),
        ("replaceRegistryUpstreams", 1, json!({ "upstream_ids": [theirs] })),
        ("updateUpstream", second, json!({ "url": "http://127.0.0.1:1/moved" })),
        ("updateUpstream", theirs, json!({ "ttl_seconds": 1 })),
        ("deleteUpstream", second, json!({})),
        ("createUnlinkedUpstream", 0, closed),
        ("createUnlinkedUpstream", 0, namesake),
        ("createUnlinkedUpstream", 0, duplicate),
        ("changeGroupRules", 1, unknown_registry),
        ("changeTeams", 2, json!({ "teams": { "shop": ["a"] } })),
        ("replaceGitlab", 0, json!({ "url": "https://gitlab.example", "rules": [] })),
    ] {
        let endpoint = roadstead_api_server::endpoints().into_iter().find(|one| one.id == operation).unwrap();
        let path = endpoint.path.replace("{id}", &id.to_string());
        let single =
            api.maintainer().call(endpoint.method.clone(), &path, endpoint.takes_body().then(|| body.clone())).await;

        let refused =
            send(api.maintainer(), vec![new_upstream("harmless", &json!({})), step(operation, id, &body)]).await;

        assert!(single.status >= 400, "{operation} {body}: {single:?}");
        assert_eq!((refused.status, &refused.body["code"]), (single.status, &single.body["code"]), "{refused:?}");
        assert_eq!(refused.body["step"], 1, "{refused:?}");
        assert_eq!(version(&api).await, before, "{operation} {body}");
    }

    let token = step("createToken", "", &json!({ "name": "new", "group_id": 1, "role": "reader" }));
    send(api.admin(), vec![token]).await.refused("operation", "cannot be part of a transaction");
    send(api.reader(), Vec::new()).await.forbidden();
}

#[tokio::test]
async fn each_change_has_its_own_audit_record_with_the_real_ids() {
    let api = ApiFixture::open().await;
    let steps = vec![
        step("createRegistry", "shop", &json!({ "name": "ci" })),
        step("updateRegistry", FIRST_NEW, &json!({ "official_images": true })),
        new_upstream("new", &json!({ "group_id": "shop" })),
        step("replaceRegistryUpstreams", FIRST_NEW, &json!({ "upstream_ids": [FIRST_NEW, 1] })),
        step("changeTeams", "shop", &json!({ "teams": { "web": ["shop/web"] } })),
        step("changeGroupRules", "shop", &json!({ "add": [{ "effect": "deny", "image": "a.example/**" }] })),
    ];
    assert_eq!(send(api.admin(), steps).await.status, 200);

    let records = api.admin().audit_records("kind=change").await.body;
    let mut lines = Vec::new();
    for record in records.as_array().unwrap() {
        assert_eq!((&record["group_id"], &record["outcome"]), (&json!(3), &json!("ok")), "{record}");
        let fields = if record["action"] == "upstream.create" { &Value::Null } else { &record["fields"] };
        lines.push(format!("{} {} {fields}", record["action"], record["object"]["id"]).replace('"', ""));
    }
    lines.sort();
    assert_eq!(
        lines,
        [
            "group.create 3 []",
            "group.update 3 [rules]",
            "group.update 3 [teams]",
            "link.create 2 [position]",
            "link.create 3 [position]",
            "registry.create 3 [group,prefix]",
            "registry.update 3 [official_images]",
            "upstream.create 2 null",
        ]
    );
}

#[tokio::test]
async fn a_new_registry_that_publishes_an_account_has_a_hazard() {
    let api = ApiFixture::open().await;
    let before = version(&api).await;
    let steps = vec![
        new_upstream("private", &json!({ "username": "me", "password": "hunter2" })),
        step("createRegistry", 1, &json!({ "name": "open" })),
        step("updateRegistry", FIRST_NEW, &json!({ "anonymous_pull": true })),
        step("replaceRegistryUpstreams", FIRST_NEW, &json!({ "upstream_ids": [FIRST_NEW] })),
    ];

    let examined = api.maintainer().post("/api/v1/transactions", json!({ "steps": steps, "dry_run": true })).await;
    let url = format!("{}/api/v1/transactions", api.gateway.base());
    let headers = [("private-token", "rst_maintainer"), ("content-type", "application/json")];
    let sent = api.gateway.send_body(http::Method::POST, &url, &headers, json!({ "steps": steps }).to_string());
    let refused = Reply::of(sent.await.unwrap()).await;

    assert_eq!(examined.body["hazards"][0]["kind"], "account_published", "{examined:?}");
    assert_eq!((refused.status, &refused.body["hazards"]), (409, &examined.body["hazards"]));
    assert_eq!(version(&api).await, before);
}

#[tokio::test]
async fn names_and_hosts_can_change_together_with_what_depends_on_them() {
    let api = ApiFixture::open().await;
    let [a, b] = [api.upstream("a").await, api.upstream("b").await];
    let deny = |host: &str| json!({ "rules": [{ "effect": "deny", "image": format!("{host}/**") }] });
    api.admin().patch(&format!("/api/v1/upstreams/{a}"), json!({ "stands_for": "old.example" })).await;
    api.admin().patch("/api/v1/groups/1/rules", deny("old.example")).await;

    let mut steps = vec![
        step("updateUpstream", a, &json!({ "name": "b", "stands_for": "new.example" })),
        step("updateUpstream", b, &json!({ "name": "a" })),
    ];
    let refused = send(api.admin(), steps.clone()).await;
    assert_eq!((&refused.body["field"], &refused.body["step"]), (&json!("stands_for"), &json!(0)), "{refused:?}");

    steps.push(step("changeGroupRules", 1, &deny("new.example")));
    let applied = send(api.admin(), steps).await;
    assert_eq!(applied.status, 200, "{applied:?}");
}

#[tokio::test]
async fn a_transaction_may_be_as_large_as_the_configuration_of_its_caller() {
    let api = ApiFixture::open().await;
    let described = json!({ "description": "€".repeat(1000) });
    let upstreams = |count: usize| (0..count).map(|number| new_upstream(&format!("u{number}"), &described)).collect();
    let before = version(&api).await;

    // A group has room for 4 MiB, and each of these upstreams takes 3 KiB.
    for (count, code) in [(1500, "limit_reached"), (9000, "body_too_large")] {
        let refused = send(api.maintainer(), upstreams(count)).await;
        assert_eq!(refused.body["code"], code, "{refused:?}");
        assert_eq!(version(&api).await, before);
    }
    assert_eq!(send(api.maintainer(), upstreams(1200)).await.status, 200);
}

#[tokio::test]
async fn a_maintainer_cannot_keep_the_nodes_busy_with_repeated_changes() {
    let api = ApiFixture::open().await;
    let with_long_name = |number: usize| (format!("{number}{}", "a".repeat(240)), json!(["m"]));
    let teams = json!({ "teams": serde_json::Map::from_iter((0..900).map(with_long_name)) });
    assert_eq!(api.maintainer().patch("/api/v1/groups/1/teams", teams).await.status, 200);
    let before = version(&api).await;

    // Each of these steps reads the group with all its teams.
    let rename = |number: usize| step("updateRegistry", 1, &json!({ "name": format!("name{number}") }));
    let refused = send(api.maintainer(), (0..10_000).map(rename).collect()).await;

    assert_eq!(refused.body["code"], "limit_reached", "{refused:?}");
    assert_eq!(version(&api).await, before);
}

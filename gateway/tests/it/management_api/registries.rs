//! The endpoints that create, read, change and delete virtual registries.

use serde_json::json;

use crate::support::api::{ApiFixture, Reply, is_time, of_group, v4};

#[tokio::test]
async fn a_registry_is_created_changed_and_deleted() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    let of_ours = of_group("1", "registries");
    let created = maintainer.post(&of_ours, json!({ "name": "ci", "description": "for jobs" })).await;
    assert_eq!(created.status, 201);
    assert_eq!(Reply::keys(&created.body), ["created_at", "description", "group_id", "id", "name", "updated_at"]);
    assert_eq!((&created.body["name"], &created.body["description"]), (&json!("ci"), &json!("for jobs")));
    assert_eq!(created.body["group_id"], 1);
    assert!(is_time(&created.body["created_at"]) && is_time(&created.body["updated_at"]));

    let id = created.id();
    let listed = api.reader().get(&of_group("default", "registries")).await;
    assert_eq!((listed.status, listed.each("id")), (200, vec![json!(1), json!(id)]));
    assert!(!listed.headers.contains_key("x-total"), "this list has no pages");

    let registry_path = v4(&format!("registries/{id}"));
    let changed = maintainer.patch(&registry_path, json!({ "name": "jobs", "description": null })).await;
    assert_eq!((changed.status, &changed.body["name"]), (200, &json!("jobs")));
    assert_eq!(changed.body["description"], "for jobs", "null is absent");
    assert_eq!(maintainer.patch(&registry_path, json!({ "description": "" })).await.body["description"], json!(null));

    let shown = api.reader().get(&registry_path).await;
    assert_eq!((shown.status, &shown.body["registry_upstreams"]), (200, &json!([])));
    assert_eq!(maintainer.delete(&registry_path).await.status, 204);
    api.reader().get(&registry_path).await.not_found();
}

#[tokio::test]
async fn invalid_registries_are_refused() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    let path = of_group("1", "registries");
    maintainer.post(&path, json!({})).await.malformed("name is missing");
    maintainer.post(&path, json!({ "name": null })).await.malformed("name is missing");
    maintainer.post(&path, json!({ "name": ["a"] })).await.malformed("name is invalid");
    maintainer.post(&path, json!({ "name": " " })).await.refused("name", "can't be blank");
    let long = "a".repeat(256);
    maintainer.post(&path, json!({ "name": long })).await.refused("name", "is too long (maximum is 255 characters)");
    let long = "a".repeat(1025);
    let described = maintainer.post(&path, json!({ "name": "a", "description": long })).await;
    described.refused("description", "is too long (maximum is 1024 characters)");
    maintainer.post(&path, json!({ "name": "default" })).await.refused("name", "has already been taken");
    let unchanged = maintainer.patch(&v4("registries/1"), json!({ "other": 1 })).await;
    unchanged.malformed("description, name are missing, at least one parameter must be provided");
    assert_eq!(maintainer.post(&path, json!({ "name": "a".repeat(255) })).await.status, 201);
}

#[tokio::test]
async fn creating_a_registry_can_create_its_group() {
    let api = ApiFixture::open().await;
    let body = json!({ "name": "a" });
    api.maintainer().post(&of_group("platform%2Fci", "registries"), body.clone()).await.not_found();
    let created = api.admin().post(&of_group("platform%2Fci", "registries"), body.clone()).await;
    assert_eq!((created.status, &created.body["group_id"]), (201, &json!(3)));
    let numbered = api.admin().post(&of_group("785414", "registries"), body).await;
    assert_eq!((numbered.status, &numbered.body["group_id"]), (201, &json!(785_414)));
    let groups = api.admin().get("/api/v1/groups").await;
    assert_eq!(groups.each("path"), ["default", "other", "platform/ci", "785414"].map(|path| json!(path)));
    assert_eq!(groups.headers["x-total"], "4");
    assert_eq!(Reply::keys(&groups.body[0]), ["created_at", "id", "path"]);
    assert_eq!(api.reader().get("/api/v1/groups").await.each("id"), [json!(1)]);
}

#[tokio::test]
async fn deleting_a_registry_deletes_its_unshared_upstreams() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    let shared = api.upstream("shared").await;
    let own = api.upstream("own").await;
    let other = maintainer.post(&of_group("1", "registries"), json!({ "name": "b" })).await.id();
    let link = json!({ "registry_id": other, "upstream_id": shared });
    assert_eq!(maintainer.post(&v4("registry_upstreams"), link).await.status, 201);
    let epochs = async |id: u64| {
        let upstreams = api.gateway.configuration().await.upstreams;
        upstreams.iter().find(|upstream| upstream.id.0 == id).map(|upstream| upstream.epoch)
    };
    let before = (epochs(shared).await, epochs(own).await);

    assert_eq!(maintainer.delete(&v4("registries/1/cache")).await.status, 204);
    assert_eq!(epochs(shared).await, before.0, "another one uses it too");
    assert!(epochs(own).await > before.1);

    assert_eq!(maintainer.delete(&v4("registries/1")).await.status, 204);
    assert_eq!(maintainer.get(&v4(&format!("upstreams/{shared}"))).await.status, 200);
    maintainer.get(&v4(&format!("upstreams/{own}"))).await.not_found();
    maintainer.get(&v4("upstreams/1")).await.not_found();
}

#[tokio::test]
async fn a_registry_is_created_with_all_fields() {
    let api = ApiFixture::open().await;
    let shown = api.reader().get("/api/v1/registries/1").await;
    assert_eq!((shown.status, &shown.body["anonymous_pull"]), (200, &json!(false)));
    assert_eq!(shown.body["pull_prefix"], "all");
    assert_eq!(shown.body["registry_upstreams"], json!([{ "id": 1, "position": 1, "upstream_id": 1 }]));
    let opened = api.maintainer().patch("/api/v1/registries/1", json!({ "anonymous_pull": true })).await;
    assert_eq!((opened.status, &opened.body["anonymous_pull"]), (200, &json!(true)));
    assert_eq!(api.reader().get("/api/v1/registries").await.each("id"), [json!(1)]);
    assert_eq!(api.admin().get("/api/v1/registries").await.each("id"), [json!(1), json!(2)]);
    assert_eq!(api.admin().get("/api/v1/registries?group_id=other").await.each("id"), [json!(2)]);
    api.reader().get("/api/v1/registries?group_id=other").await.not_found();
}

#[tokio::test]
async fn v1_creates_changes_and_deletes_a_registry() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();

    let created = maintainer.post("/api/v1/groups/default/registries", json!({ "name": "ci" })).await;
    assert_eq!(created.status, 201, "{created:?}");
    let path = format!("/api/v1/registries/{}", created.id());
    assert_eq!(maintainer.get(&path).await.body, created.body);

    let changes = json!({ "name": "builds", "description": "For CI jobs", "official_images": true });
    let changed = maintainer.patch(&path, changes.clone()).await;
    for (field, value) in changes.as_object().unwrap() {
        assert_eq!(&changed.body[field], value, "{changed:?}");
    }

    assert_eq!(maintainer.delete(&path).await.status, 204);
    maintainer.get(&path).await.not_found();
}

#[tokio::test]
async fn v1_changes_nothing_if_the_new_name_is_taken() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    maintainer.post("/api/v1/groups/1/registries", json!({ "name": "taken" })).await;

    let refused = maintainer.patch("/api/v1/registries/1", json!({ "name": "taken", "anonymous_pull": true })).await;

    assert_eq!(refused.body["code"], "already_exists");
    assert_eq!(maintainer.get("/api/v1/registries/1").await.body["anonymous_pull"], false);
}

#[tokio::test]
async fn v1_creates_a_missing_group_only_for_an_admin() {
    let api = ApiFixture::open().await;
    let path = "/api/v1/groups/platform%2Fci/registries";

    api.maintainer().post(path, json!({ "name": "a" })).await.not_found();

    let created = api.admin().post(path, json!({ "name": "a" })).await;
    assert_eq!(created.body["group_id"], api.admin().get("/api/v1/groups/platform%2Fci").await.id());
}

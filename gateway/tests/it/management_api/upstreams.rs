//! The endpoints that create, list, change and delete upstreams.

use roadstead_base::secrets::encryption::{Keyring, Purpose};
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_state::conformance::largest_upstream;
use roadstead_synthetic::registry;
use roadstead_upstream::transport::connection_settings::Transport;
use serde_json::{Value, json};

use crate::support::api::{ApiFixture, Reply, is_time, of_group, v4};
use crate::support::gateway::{GatewayFixture, KEY};

const UPSTREAM: [&str; 9] =
    ["cache_validity_hours", "created_at", "description", "group_id", "id", "name", "updated_at", "url", "username"];

impl ApiFixture {
    async fn row(&self, id: u64) -> Upstream {
        let upstreams = self.gateway.configuration().await.upstreams;
        upstreams.into_iter().find(|upstream| upstream.id.0 == id).unwrap()
    }

    /// The stored credentials.
    async fn stored(&self, id: u64) -> Option<(String, String)> {
        let credentials = self.row(id).await.settings.credentials?;
        let opened = Keyring::from_hex(KEY).unwrap().open(Purpose::UpstreamPassword, &credentials.password).unwrap();
        Some((credentials.username, opened.expose().to_owned()))
    }
}

fn pair(username: &str, password: &str) -> Option<(String, String)> {
    Some((username.to_owned(), password.to_owned()))
}

fn with(base: Value, more: Value) -> Value {
    let mut base = base;
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

#[tokio::test]
async fn an_upstream_is_created_changed_and_deleted() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    let reader = api.reader();
    let body = json!({ "url": "http://127.0.0.1:1/base/v2/", "name": "hub", "username": "u", "password": "hunter2" });
    let created = maintainer.post(&v4("registries/1/upstreams"), body).await;
    assert_eq!(created.status, 201);
    let id = created.id();
    let mut keys = UPSTREAM.to_vec();
    keys.insert(6, "registry_upstream");
    assert_eq!(Reply::keys(&created.body), keys);
    assert_eq!(created.body["url"], "http://127.0.0.1:1/base", "a path is kept, /v2 is not");
    assert_eq!((&created.body["username"], &created.body["cache_validity_hours"]), (&json!("u"), &json!(24)));
    assert_eq!(created.body["registry_upstream"], json!({ "id": 2, "registry_id": 1, "position": 2 }));
    assert!(is_time(&created.body["created_at"]));
    assert_eq!(api.stored(id).await, pair("u", "hunter2"));

    let listed = reader.get(&v4("registries/1/upstreams")).await;
    assert_eq!((listed.status, listed.each("id")), (200, vec![json!(1), json!(id)]));
    assert_eq!(listed.body[1]["registry_upstream"]["position"], 2);
    let upstream_path = v4(&format!("upstreams/{id}"));
    let shown = reader.get(&upstream_path).await;
    assert_eq!(shown.body["registry_upstreams"], json!([{ "id": 2, "registry_id": 1, "position": 2 }]));

    let changed = maintainer
        .patch(&upstream_path, json!({ "name": "b", "description": "d", "cache_validity_hours": "48" }))
        .await;
    assert_eq!((changed.status, Reply::keys(&changed.body)), (200, UPSTREAM.to_vec()));
    assert_eq!((&changed.body["name"], &changed.body["description"]), (&json!("b"), &json!("d")));
    assert_eq!((&changed.body["cache_validity_hours"], &changed.body["username"]), (&json!(48), &json!("u")));
    assert!(changed.body["updated_at"].as_str() > changed.body["created_at"].as_str());
    for reply in [&created, &listed, &shown, &changed] {
        assert!(!reply.body.to_string().contains("hunter2") && !reply.body.to_string().contains("password"));
    }

    let epoch = api.row(id).await.epoch;
    assert_eq!(maintainer.delete(&format!("{upstream_path}/cache")).await.status, 204);
    assert!(api.row(id).await.epoch > epoch);
    // The following positions move up.
    let last = api.upstream("last").await;
    assert_eq!(maintainer.delete(&upstream_path).await.status, 204);
    reader.get(&upstream_path).await.not_found();
    let listed = reader.get(&v4("registries/1/upstreams")).await;
    assert_eq!(
        (listed.each("id")[1].clone(), &listed.body[1]["registry_upstream"]["position"]),
        (json!(last), &json!(2))
    );
}

#[tokio::test]
async fn invalid_upstreams_are_refused() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    let path = v4("registries/1/upstreams");
    let good = json!({ "url": "http://127.0.0.1:1", "name": "a" });
    let post = async |more: Value| maintainer.post(&path, with(good.clone(), more)).await;

    maintainer.post(&path, json!({ "name": "a" })).await.malformed("url is missing");
    maintainer.post(&path, json!({ "url": "http://127.0.0.1:1" })).await.malformed("name is missing");
    post(json!({ "cache_validity_hours": "soon" })).await.malformed("cache_validity_hours is invalid");

    let all_or_none = "username, password provide all or none of parameters";
    post(json!({ "username": "u" })).await.malformed(all_or_none);
    post(json!({ "password": "p" })).await.malformed(all_or_none);
    post(json!({ "username": "u", "password": "" })).await.refused("password", "can't be blank");
    post(json!({ "username": "a:b", "password": "p" })).await.refused("username", "must not contain a colon");
    let long = "ä".repeat(8193);
    let too_long = "is too long (maximum is 16384 bytes)";
    post(json!({ "username": &long, "password": "p" })).await.refused("username", too_long);
    post(json!({ "username": "u", "password": &long })).await.refused("password", too_long);

    post(json!({ "name": "" })).await.refused("name", "can't be blank");
    let hours = post(json!({ "cache_validity_hours": -1 })).await;
    hours.refused("cache_validity_hours", "must be 0 to 2147483647");
    for url in
        ["", "quay.io", "ftp://127.0.0.1", "http://u:p@127.0.0.1", &format!("http://127.0.0.1/{}", "a".repeat(255))]
    {
        let refused = post(json!({ "url": url })).await;
        assert_eq!((refused.status, refused.body["message"]["url"].is_array()), (400, true), "{url}: {refused:?}");
    }
    assert_eq!(
        post(json!({ "username": "ä".repeat(8192), "password": "p", "cache_validity_hours": 0 })).await.status,
        201
    );

    let patched = maintainer.patch(&v4("upstreams/1"), json!({ "other": 1 })).await;
    patched.malformed(
        "cache_validity_hours, description, name, password, url, username are missing, at least one parameter must be provided",
    );
}

#[tokio::test]
async fn duplicate_upstreams_in_a_group_are_refused() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    let path = v4("registries/1/upstreams");
    let twin = "already has an upstream with the same credentials";

    let open = json!({ "url": "http://127.0.0.1:1", "name": "a" });
    assert_eq!(maintainer.post(&path, open.clone()).await.status, 201);
    maintainer
        .post(&path, with(open.clone(), json!({ "name": "b", "url": "http://127.0.0.1:1/v2/" })))
        .await
        .refused("group", twin);

    let signed = with(open.clone(), json!({ "username": "u", "password": "p" }));
    let id = maintainer.post(&path, signed.clone()).await.id();
    maintainer.post(&path, signed.clone()).await.refused("group", twin);
    assert_eq!(maintainer.post(&path, with(signed, json!({ "password": "q" }))).await.status, 201);
    let same = maintainer.patch(&v4(&format!("upstreams/{id}")), json!({ "username": "", "password": "" })).await;
    same.refused("group", twin);

    // Upstreams of another group do not conflict.
    assert_eq!(api.other_maintainer().post(&v4("registries/2/upstreams"), open).await.status, 201);
}

#[tokio::test]
async fn a_changed_address_drops_the_credentials() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    let body = json!({ "url": "http://127.0.0.1:1", "name": "a", "username": "u", "password": "p" });
    let id = maintainer.post(&v4("registries/1/upstreams"), body).await.id();
    let upstream_path = v4(&format!("upstreams/{id}"));
    let patch = async |body: Value| {
        let reply = maintainer.patch(&upstream_path, body).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        api.stored(id).await
    };

    // Different spellings of the same address.
    assert_eq!(patch(json!({ "url": "http://127.0.0.1:1/v2/" })).await, pair("u", "p"));
    assert_eq!(patch(json!({ "password": "q" })).await, pair("u", "q"));
    assert_eq!(patch(json!({ "username": "v" })).await, pair("v", "q"));

    assert_eq!(patch(json!({ "url": "http://127.0.0.1:2", "username": "v", "password": "r" })).await, pair("v", "r"));
    assert_eq!(patch(json!({ "url": "http://127.0.0.1:3" })).await, None);
    maintainer.patch(&upstream_path, json!({ "password": "p" })).await.refused("username", "can't be blank");

    assert_eq!(patch(json!({ "username": "u", "password": "p" })).await, pair("u", "p"));
    assert_eq!(patch(json!({ "url": "http://127.0.0.1:4", "username": "u" })).await, None, "never the stored password");
    assert_eq!(patch(json!({ "username": "u", "password": "p" })).await, pair("u", "p"));
    assert_eq!(patch(json!({ "username": "", "password": "" })).await, None);
}

#[tokio::test]
async fn forbidden_addresses_are_refused_when_configured() {
    let api = ApiFixture::open().await;
    let maintainer = api.maintainer();
    let path = v4("registries/1/upstreams");
    let id = api.upstream("a").await;
    for host in ["10.0.0.1", "169.254.169.254", "[fd00::1]", "[::ffff:10.0.0.1]"] {
        let body = json!({ "url": format!("http://{host}"), "name": "a" });
        for reply in [
            maintainer.post(&path, body.clone()).await,
            maintainer.patch(&v4(&format!("upstreams/{id}")), body.clone()).await,
            maintainer.post(&of_group("1", "upstreams/test"), body.clone()).await,
            maintainer.post(&v4(&format!("upstreams/{id}/test")), body.clone()).await,
        ] {
            let reason = reply.body["message"]["url"][0].as_str().unwrap_or_default();
            assert!(reply.status == 400 && reason.contains("--allow-upstream-network"), "{host}: {reply:?}");
        }
    }
}

#[tokio::test]
async fn only_an_admin_learns_that_a_host_name_has_a_forbidden_address() {
    let gateway = GatewayFixture::with_transport(registry::Config::default(), |_| Transport::default()).await;
    let api = ApiFixture::over(gateway).await;
    let path = v4("registries/1/upstreams");
    let body = json!({ "url": "http://localhost:5000", "name": "a" });
    let refused = api.admin().post(&path, body.clone()).await;
    let reason = refused.body["message"]["url"][0].as_str().unwrap_or_default();
    assert!(refused.status == 400 && reason.contains("is not an allowed upstream address"), "{refused:?}");
    // To others, it looks like a name that does not resolve.
    for url in ["http://localhost:5000", "http://registry.invalid"] {
        assert_eq!(api.maintainer().post(&path, json!({ "url": url, "name": "a" })).await.status, 201, "{url}");
    }
}

#[tokio::test]
async fn tokens_of_the_server_are_no_passwords() {
    let api = ApiFixture::open().await;
    let account = json!({ "username": "robot", "password": "rst_reader" });
    let reason = "is one of Roadstead's own tokens or keys, which are never sent to upstreams";
    api.maintainer().patch(&v4("upstreams/1"), account.clone()).await.refused("password", reason);
    api.reader().post(&v4("upstreams/1/test"), account).await.refused("password", reason);
    let account = json!({ "username": "robot", "password": "the-key-of-the-bucket" });
    api.maintainer().patch(&v4("upstreams/1"), account).await.refused("password", reason);
}

#[tokio::test]
async fn the_upstreams_of_a_group_are_paginated_and_searched() {
    let api = ApiFixture::open().await;
    for name in ["Docker Hub", "docker mirror", "quay"] {
        let body = json!({ "url": format!("http://127.0.0.1:1/{}", name.len()), "name": name });
        assert_eq!(api.maintainer().post(&v4("registries/1/upstreams"), body).await.status, 201);
    }

    let reader = api.reader();
    let names = async |query: &str| {
        let listed = reader.get(&of_group("1", &format!("upstreams?{query}"))).await;
        assert_eq!(listed.status, 200);
        listed.each("name").iter().map(|name| name.as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(names("upstream_name=DOCKER").await, ["Docker Hub", "docker mirror"]);
    assert_eq!(names("upstream_name=hub+docker").await, ["Docker Hub"]);
    assert_eq!(names("upstream_name=none").await, Vec::<String>::new());
    assert_eq!(names("per_page=2&page=2").await, ["docker mirror", "quay"]);

    let page = reader.get(&of_group("1", "upstreams?per_page=3&page=1")).await;
    for (name, value) in [
        ("x-page", "1"),
        ("x-per-page", "3"),
        ("x-next-page", "2"),
        ("x-prev-page", ""),
        ("x-total", "4"),
        ("x-total-pages", "2"),
    ] {
        assert_eq!(page.headers[name], value, "{name}");
    }
    assert_eq!(Reply::keys(&page.body[0]), UPSTREAM);
}

#[tokio::test]
async fn the_number_of_searched_upstreams_per_registry_is_limited() {
    let api = ApiFixture::open().await;
    for n in 2..=20 {
        api.upstream(&format!("u{n}")).await;
    }
    let body = json!({ "url": "http://127.0.0.1:1/more", "name": "more" });
    let refused = api.maintainer().post(&v4("registries/1/upstreams"), body).await;
    let reason =
        "has reached the limit of 20 upstreams that are searched in order; set `host_only` or `owns` on the others";
    refused.refused("registry", reason);

    let by_host = json!({ "url": "http://127.0.0.1:1/host", "name": "host", "host_only": true });
    let owner = json!({ "url": "http://127.0.0.1:1/owner", "name": "owner", "host_only": false, "owns": ["team/**"] });
    for (body, searched) in [(by_host, json!({ "host_only": false })), (owner, json!({ "owns": [] }))] {
        let id = api.maintainer().post("/api/v1/registries/1/upstreams", body).await.id();
        api.maintainer().patch(&format!("/api/v1/upstreams/{id}"), searched).await.refused("registry", reason);
    }
}

#[tokio::test]
async fn an_upstream_is_created_with_all_fields() {
    let api = ApiFixture::open().await;
    let path = "/api/v1/upstreams/1";

    let shown = api.reader().get(path).await;
    for (name, value) in [
        ("ttl_seconds", json!(86_400)),
        ("stale_if_error_seconds", json!(3_155_760_000_u64)),
        ("on_not_found", json!("stale")),
        ("on_error", json!("stop")),
        ("filters", json!([])),
        ("owns", json!([])),
        ("registry_upstreams", json!([{ "id": 1, "registry_id": 1, "position": 1 }])),
    ] {
        assert_eq!(shown.body[name], value, "{name}");
    }

    let change = json!({
        "ttl_seconds": 90,
        "stale_if_error_seconds": 0,
        "on_not_found": "gone",
        "on_error": "next",
        "filters": [{ "effect": "deny", "image": "library/*", "tag": null, "reason": "too old" }],
        "owns": ["platform/**"],
    });
    let changed = api.maintainer().patch(path, change).await;
    assert_eq!(changed.status, 200, "{changed:?}");
    assert_eq!((&changed.body["ttl_seconds"], &changed.body["on_error"]), (&json!(90), &json!("next")));
    assert_eq!((&changed.body["on_not_found"], &changed.body["stale_if_error_seconds"]), (&json!("gone"), &json!(0)));
    assert_eq!(changed.body["filters"][0]["image"], "library/*");
    assert_eq!(changed.body["owns"], json!(["platform/**"]));

    let wrong = api.maintainer().patch(path, json!({ "owns": ["a", "Bad"] })).await;
    wrong.refused("owns", "pattern 2: contains a character that is not allowed");
    assert_eq!(changed.body.get("cache_validity_hours"), None, "only GitLab's API has that name");
    let most = "must be 0 to 7730941129200";
    let negative = api.maintainer().patch(path, json!({ "ttl_seconds": -1 })).await;
    negative.refused("ttl_seconds", most);
    api.maintainer().patch(path, json!({ "on_error": "go" })).await.malformed("on_error is invalid");

    assert_eq!(api.reader().get("/api/v1/upstreams").await.each("id"), [json!(1)]);
    api.reader().get("/api/v1/upstreams?group_id=2").await.not_found();
}

#[tokio::test]
async fn an_upstream_is_created_together_with_its_rules() {
    let api = ApiFixture::open().await;
    let path = "/api/v1/registries/1/upstreams";
    let whole = json!({
        "url": "http://127.0.0.1:1/whole",
        "name": "whole",
        "username": "u",
        "password": "p",
        "ttl_seconds": 90,
        "on_error": "next",
        "filters": [{ "effect": "deny", "image": "secret/**" }],
    });

    let made = api.maintainer().post(path, whole.clone()).await;
    assert_eq!((made.status, &made.body["ttl_seconds"], &made.body["on_error"]), (201, &json!(90), &json!("next")));
    assert_eq!((&made.body["filters"][0]["image"], &made.body["username"]), (&json!("secret/**"), &json!("u")));
    assert_eq!(made.body["registry_upstreams"][0]["position"], 2);
    let row = api.row(made.id()).await;
    assert_eq!((row.updated_at, row.settings.rules.as_slice().len()), (row.created_at, 1), "it came with them");

    api.maintainer().post(path, json!({ "name": "n" })).await.malformed("url is missing");
    let many = with(whole, json!({ "filters": vec![json!({ "effect": "deny", "image": "a" }); 51] }));
    api.maintainer().post(path, many).await.refused("filters", "must have at most 50 entries");
}

#[tokio::test]
async fn address_and_rules_are_changed_in_one_step() {
    let api = ApiFixture::open().await;
    let made = json!({ "url": "http://127.0.0.1:1", "name": "a", "username": "u", "password": "p" });
    let id = api.maintainer().post("/api/v1/registries/1/upstreams", made).await.id();
    let upstream_path = format!("/api/v1/upstreams/{id}");
    let before = api.row(id).await;
    let moved = |image: &str| {
        json!({ "url": "http://127.0.0.1:2", "name": "b", "description": "d", "on_error": "next", "ttl_seconds": 90,
                "filters": [{ "effect": "deny", "image": image }] })
    };
    let refused = api.maintainer().patch(&upstream_path, moved("Secret")).await;
    refused.refused("filters", "filter 1: image contains a character that is not allowed");
    assert_eq!(api.row(id).await, before, "it did not move without its rules");
    let closed = with(moved("secret/**"), json!({ "url": "http://10.0.0.1" }));
    let closed = api.maintainer().patch(&upstream_path, closed).await;
    assert!(closed.status == 400 && closed.body["message"]["url"].is_array(), "{closed:?}");

    let changed = api.maintainer().patch(&upstream_path, moved("secret/**")).await;
    assert_eq!((changed.status, &changed.body["filters"][0]["image"]), (200, &json!("secret/**")), "{changed:?}");
    let moved_at = api.row(id).await.epoch;
    let routing = api.gateway.configuration().await.registries[0].routing;
    assert_eq!(moved_at, routing.into(), "the rules are not changed after it has moved");
    for (name, value) in [("url", "http://127.0.0.1:2"), ("name", "b"), ("description", "d"), ("on_error", "next")] {
        assert_eq!(changed.body[name], value, "{name}");
    }
    assert_eq!(api.stored(id).await, None, "credentials stay with the address that they were stored for");
    let signed = json!({ "url": "http://127.0.0.1:3", "username": "u", "password": "q" });
    assert_eq!(api.maintainer().patch(&upstream_path, signed).await.body["filters"][0]["image"], "secret/**");
    assert_eq!(api.stored(id).await, pair("u", "q"));
}

#[tokio::test]
async fn a_group_at_its_limit_gets_an_error_with_a_remedy() {
    let api = ApiFixture::open().await;
    // The state of a group that was filled before the limit existed.
    for number in 0..18 {
        let registry = RegistryId(1);
        let settings = largest_upstream(&format!("host-{number}"));
        let create = Command::CreateUpstream { registry, settings, at_most: 20 };
        api.gateway.meta.propose(create).await.unwrap();
    }

    let more = json!({ "url": "http://127.0.0.1:1/more", "name": "more" });
    let advice = "has reached the limit of 4096 KiB for registries and upstreams: remove some of them or their rules, or ask \
                  an admin to raise configuration_per_group";
    api.maintainer().post(&v4("registries/1/upstreams"), more.clone()).await.refused("group", advice);
    assert_eq!(
        api.other_maintainer().post(&v4("registries/2/upstreams"), more.clone()).await.status,
        201,
        "others have room"
    );
    assert_eq!(api.admin().post(&v4("registries/1/upstreams"), more).await.status, 201, "an admin is not held to it");

    let without = api.maintainer().put("/api/v1/upstreams/2/filters", json!({ "filters": [] })).await;
    assert_eq!(without.status, 200, "a group without room can delete objects: {without:?}");
}

#[tokio::test]
async fn credentials_of_16_kib_with_line_breaks_arrive_in_every_kind_of_body() {
    let api = ApiFixture::open().await;
    // These characters have long escapes.
    let [username, password] = ["\u{1}\n", "\n\u{2}"].map(|text| text.repeat(8192));
    let fields = [("username", &username), ("password", &password)];
    let form = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
    let parts =
        fields.map(|(name, text)| format!("--x\r\nContent-Disposition: form-data; name={name}\r\n\r\n{text}\r\n"));

    for path in [v4("upstreams/1"), "/api/v1/upstreams/1".to_owned()] {
        for body in [
            ("application/json", json!({ "username": username, "password": password }).to_string()),
            ("application/x-www-form-urlencoded", form.clone()),
            ("multipart/form-data; boundary=x", parts.concat() + "--x--\r\n"),
        ] {
            let kind = body.0;
            api.maintainer().patch(&path, json!({ "username": "", "password": "" })).await;
            assert_eq!(api.maintainer().send(reqwest::Method::PATCH, &path, Some(body)).await.status, 200, "{kind}");
            assert!(api.stored(1).await == pair(&username, &password), "{kind}");
        }
    }
}

#[tokio::test]
async fn a_new_token_host_of_a_maintainer_removes_the_stored_credentials() {
    let api = ApiFixture::open().await;
    let path = "/api/v1/upstreams/1";
    for (caller, fields, expected) in [
        (api.maintainer(), json!({ "token_host": "a.example", "username": "u", "password": "p" }), pair("u", "p")),
        (api.maintainer(), json!({ "token_host": "A.example" }), pair("u", "p")),
        (api.maintainer(), json!({ "token_host": "" }), pair("u", "p")),
        (api.admin(), json!({ "token_host": "b.example" }), pair("u", "p")),
        (api.maintainer(), json!({ "token_host": "c.example", "username": "u" }), None),
    ] {
        assert_eq!(caller.patch(path, fields.clone()).await.status, 200);
        assert_eq!(api.stored(1).await, expected, "{fields}");
    }
    assert_eq!(api.maintainer().patch(path, json!({ "token_host": "https://a.example" })).await.status, 400);
}

#[tokio::test]
async fn only_the_gitlab_api_accepts_a_name_twice_in_a_group() {
    const TAKEN: &str = "is already used by another upstream; choose another name, or update that upstream";
    let api = ApiFixture::open().await;
    let admin = api.admin();
    api.upstream("taken").await;
    let other = format!("/api/v1/upstreams/{}", api.upstream("other").await);
    let linked = json!({ "name": "taken", "url": "http://127.0.0.1:1/new" });
    let unlinked = |group: u64| json!({ "name": "taken", "url": "http://127.0.0.1:1/new", "group_id": group });

    admin.post("/api/v1/registries/1/upstreams", linked.clone()).await.refused("name", TAKEN);
    admin.post("/api/v1/upstreams", unlinked(1)).await.refused("name", TAKEN);
    admin.patch(&other, json!({ "name": "taken" })).await.refused("name", TAKEN);
    let padded = json!({ "name": "taken ", "url": "http://127.0.0.1:1/new" });
    admin.post("/api/v1/registries/1/upstreams", padded).await.refused("name", "must not begin or end with a space");

    assert_eq!(admin.patch(&other, json!({ "name": "other" })).await.status, 200);
    assert_eq!(admin.post("/api/v1/upstreams", unlinked(2)).await.status, 201);
    assert_eq!(admin.post(&v4("registries/1/upstreams"), linked).await.status, 201);
}

#[tokio::test]
async fn the_identity_of_the_gateway_is_a_default_only_for_an_admin_and_not_in_the_api_of_gitlab() {
    let api = ApiFixture::open().await;
    for (account, client, path, expected) in [
        (1, api.admin(), "/api/v1/registries/1/upstreams", "aws"),
        (2, api.maintainer(), "/api/v1/registries/1/upstreams", "password"),
        (3, api.admin(), "/api/v4/virtual_registries/container/registries/1/upstreams", "password"),
    ] {
        let url = format!("https://{account:012}.dkr.ecr.eu-west-1.amazonaws.com");
        let id = client.post(path, json!({ "name": format!("ecr-{account}"), "url": url })).await.id();
        assert_eq!(api.admin().get(&format!("/api/v1/upstreams/{id}")).await.body["auth"], expected, "{url}");
    }
}

#[tokio::test]
async fn the_api_of_gitlab_does_not_report_the_ttl_of_owned_names_as_forever() {
    let api = ApiFixture::open().await;
    let fields = json!({ "name": "own", "url": "http://127.0.0.1:1", "owns": ["acme/**"] });
    let created = api.maintainer().post("/api/v1/registries/1/upstreams", fields).await;
    assert_eq!(created.body["ttl_seconds"], 1);

    let path = v4(&format!("upstreams/{}", created.id()));
    assert_eq!(api.maintainer().get(&path).await.body["cache_validity_hours"], 1);
    assert_eq!(api.maintainer().patch(&path, json!({ "description": "changed" })).await.status, 200);
    let stored = api.maintainer().get(&format!("/api/v1/upstreams/{}", created.id())).await;
    assert_eq!(stored.body["ttl_seconds"], 1);
}

#[tokio::test]
async fn a_second_upstream_for_an_address_cannot_escape_the_rules_for_its_host() {
    const PATH: &str = "/api/v1/registries/1/upstreams";
    let api = ApiFixture::open().await;
    let first = json!({ "name": "corp.example", "url": "http://127.0.0.1:1" });
    assert_eq!(api.maintainer().post(PATH, first).await.status, 201);

    let mut second = json!({ "name": "second", "url": "http://127.0.0.1:1", "owns": ["acme/**"] });
    let refused = api.maintainer().post(PATH, second.clone()).await;
    assert!(refused.status == 400 && refused.body.to_string().contains("must be corp.example"), "{:?}", refused.body);

    second["stands_for"] = json!("corp.example");
    assert_eq!(api.maintainer().post(PATH, second).await.status, 201);
}

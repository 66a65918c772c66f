//! Audit records of pulls and changes, as a gateway writes them and its API returns them.

use std::collections::HashSet;
use std::time::Duration;

use reqwest::Method;
use roadstead_proto::configuration::registry::{GroupId, GroupRef, RegistryId, UpstreamId};
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Command, CreateRegistry, CreateToken};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::statistics::{Counts, Series, StatisticsRow};
use roadstead_synthetic::image::Image;
use serde_json::{Value, json};

use crate::support::api::records_of;
use crate::support::gateway::{Answer, GatewayFixture, blob, client, eventually, manifest};

const ADMIN: &str = "rst_admin";

async fn token(gateway: &GatewayFixture, group: u64, role: Role, text: &str) {
    let name = text.parse().unwrap();
    let create = CreateToken {
        check: None,
        all_groups: false,
        name,
        hash: TokenHash::of(text),
        group: GroupId(group),
        role,
        expires_at: None,
    };
    gateway.meta.propose(Command::CreateToken(create)).await.unwrap();
    let is_known = async || api(gateway, text, "/api/v1/usage").await.status != 401;
    eventually("the gateway has received the token", is_known).await;
}

/// An image at `a/b:x`, and an admin token.
async fn with_image(gateway: GatewayFixture, layers: &[u64]) -> (GatewayFixture, Image) {
    let image = Image::builder(1).layers(layers).build();
    gateway.upstream().push("a/b", "x", &image);
    token(&gateway, 1, Role::Admin, ADMIN).await;
    (gateway, image)
}

async fn api(gateway: &GatewayFixture, token: &str, path: &str) -> Answer {
    gateway.request_url(Method::GET, &format!("{}{path}", gateway.base()), &[("private-token", token)]).await
}

async fn list(gateway: &GatewayFixture, query: &str) -> Vec<Value> {
    let answer = api(gateway, ADMIN, &format!("/api/v1/audit/events?{query}")).await;
    assert_eq!(answer.status, 200, "{}", String::from_utf8_lossy(&answer.body));
    records_of(&serde_json::from_slice(&answer.body).unwrap())
}

/// The records in the local files, including those of served layers, which no event has.
fn stored(gateway: &GatewayFixture) -> Vec<Value> {
    gateway.spooled_audit_lines().lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Waits until the list has this many records, and returns it.
async fn records(gateway: &GatewayFixture, query: &str, count: usize) -> Vec<Value> {
    eventually("the records are written", async || list(gateway, query).await.len() >= count).await;
    let found_records = list(gateway, query).await;
    assert_eq!(found_records.len(), count, "{found_records:?}");
    found_records
}

#[tokio::test]
async fn a_pull_is_recorded_with_its_response() {
    let (gateway, image) = with_image(GatewayFixture::start().await, &[1000]).await;
    let layer = image.layers()[0].digest().to_owned();

    let answer = gateway.request(Method::GET, &manifest("a/b", "x"), &[("x-request-id", "mine")]).await;
    gateway.request(Method::HEAD, &manifest("a/b", "x"), &[]).await;
    gateway.request(Method::HEAD, &blob("a/b", &layer), &[]).await;
    gateway.request(Method::GET, &blob("a/b", &layer), &[("range", "bytes=0-9")]).await;
    gateway.request(Method::GET, &manifest("a/b", "gone"), &[]).await;

    let found_records = records(&gateway, "kind=pull", 3).await;
    let of = |part: &str| found_records.iter().find(|record| record.to_string().contains(part)).unwrap().clone();
    let mut pull = of("mine");
    pull["duration_ms"] = Value::Null;
    assert_eq!(
        pull,
        json!({
            "at": "1970-01-01T00:16:40.000Z", "kind": "pull", "gateway": "test", "request_id": "mine",
            "principal": {"kind": "anonymous", "id": null, "name": ""}, "group_id": 1, "registry_id": 1,
            "operation": "manifest", "method": "GET", "image": "a/b", "reference": "x",
            "name": format!("{}/a/b", &gateway.upstream().url()["http://".len()..]),
            "digest": answer.digest(), "upstream_id": 1, "upstream": "first", "cache": "miss", "status": 200,
            "bytes": answer.body.len(), "duration_ms": null, "client": "127.0.0.1",
        })
    );

    let head = of("HEAD");
    assert_eq!((&head["bytes"], &head["cache"], &head["reference"]), (&json!(0), &json!("hit"), &json!("x")));
    let part = stored(&gateway).into_iter().find(|record| record["operation"] == "blob").unwrap();
    assert_eq!((&part["bytes"], &part["status"], &part["digest"]), (&json!(10), &json!(206), &json!(layer)));
    let missing = of("\"gone\"");
    assert_eq!(
        (&missing["status"], &missing["upstream_id"], &missing["cache"]),
        (&json!(404), &Value::Null, &json!("none"))
    );
}

#[tokio::test]
async fn the_client_of_a_record_is_the_one_that_a_trusted_proxy_reports() {
    let claims = [("x-forwarded-for", "198.51.100.1, 203.0.113.7")];
    let (gateway, _) = with_image(GatewayFixture::start().await, &[1000]).await;
    gateway.request(Method::GET, &manifest("a/b", "x"), &claims).await;
    assert_eq!(records(&gateway, "kind=pull", 1).await[0]["client"], "127.0.0.1", "the header is not trusted");
    let gateway = gateway.behind(&["127.0.0.1/32"]).await;
    // The order of records from different processes is undefined within the same millisecond.
    gateway.clock.advance(Duration::from_millis(1));
    gateway.request(Method::GET, &manifest("a/b", "x"), &claims).await;
    assert_eq!(records(&gateway, "kind=pull", 2).await[0]["client"], "203.0.113.7");
}

#[tokio::test]
async fn a_cancelled_body_is_recorded_with_the_bytes_sent() {
    let size = 40_000_000;
    let (gateway, image) = with_image(GatewayFixture::start().await, &[size]).await;
    let url = gateway.url(&blob("a/b", image.layers()[0].digest()));
    gateway.request(Method::GET, &manifest("a/b", "x"), &[]).await;
    let mut response = gateway.send(Method::GET, &url, &[]).await.unwrap();
    response.chunk().await.unwrap();
    drop(response);
    let blobs = async || stored(&gateway).into_iter().find(|record| record["operation"] == "blob");
    eventually("its record is written", async || blobs().await.is_some()).await;
    let record = blobs().await.unwrap();
    let bytes = record["bytes"].as_u64().unwrap();
    assert!(bytes > 0 && bytes < size, "{record}");
    assert_eq!(list(&gateway, "image=sha256:*").await, Vec::<Value>::new(), "a digest is no image");
}

#[tokio::test]
async fn a_record_names_the_principal_and_challenges_are_not_recorded() {
    let (gateway, _) = with_image(GatewayFixture::closed().await, &[1000]).await;
    token(&gateway, 1, Role::Reader, "rst_ci").await;
    let refused = gateway.request(Method::GET, &manifest("a/b", "x"), &[]).await;
    assert_eq!(refused.status, 401);
    let pulled = gateway.request(Method::GET, &manifest("a/b", "x"), &[("authorization", "Bearer rst_ci")]).await;
    assert_eq!(pulled.status, 200);
    let found_records = records(&gateway, "kind=pull", 1).await;
    assert_eq!(found_records[0]["principal"], json!({"kind": "token", "id": 2, "name": "rst_ci"}));
    assert_eq!(list(&gateway, "who=token:rst_ci&image=a/b:x").await, found_records);
    assert_eq!(list(&gateway, "who=unknown").await, Vec::<Value>::new());
    assert_eq!(list(&gateway, "from=1970-01-02").await, Vec::<Value>::new());
    assert_eq!(list(&gateway, "from=1970-01-01&to=1970-01-01").await, found_records, "a day that is named counts");
    assert_eq!(list(&gateway, "registry_id=2").await, Vec::<Value>::new());
}

#[tokio::test]
async fn maintainers_read_the_records_of_their_group_and_readers_none() {
    let (gateway, _) = with_image(GatewayFixture::start().await, &[1000]).await;
    let create = CreateRegistry {
        group: "other".parse::<GroupRef>().unwrap(),
        create_group: true,
        name: "theirs".parse().unwrap(),
        description: None,
        at_most: 10,
        auto_upstreams: false,
    };
    let created = gateway.meta.propose(Command::CreateRegistry(create)).await.unwrap();
    let Outcome::RegistryCreated { group, .. } = created else { panic!("no registry: {created:?}") };
    token(&gateway, 1, Role::Maintainer, "rst_ours").await;
    token(&gateway, group.0, Role::Maintainer, "rst_theirs").await;
    token(&gateway, 1, Role::Reader, "rst_reader").await;

    gateway.request(Method::GET, &manifest("a/b", "x"), &[]).await;
    records(&gateway, "", 1).await;

    for (principal, query, status, count) in [
        ("rst_ours", "", 200, 1),
        ("rst_ours", "?group_id=1", 200, 1),
        ("rst_theirs", "", 200, 0),
        ("rst_theirs", "?group_id=1", 404, 0),
        ("rst_theirs", "?registry_id=1", 404, 0),
        ("rst_theirs", "?upstream_id=1", 404, 0),
        ("rst_reader", "", 403, 0),
        ("rst_nobody", "", 401, 0),
        ("rst_ours", "?image=***", 400, 0),
        ("rst_ours", "?from=yesterday", 400, 0),
        ("rst_ours", "?cursor=9999", 400, 0),
    ] {
        let answer = api(&gateway, principal, &format!("/api/v1/audit/events{query}")).await;
        assert_eq!(answer.status, status, "{principal} {query}");
        let found_records: Value = serde_json::from_slice(&answer.body).unwrap();
        assert_eq!(records_of(&found_records).len(), count, "{principal} {query}");
    }
}

/// A restore or a fresh start hands out the IDs of groups again, while the log stays in the store.
#[tokio::test]
async fn only_admins_see_the_records_of_a_former_group_with_the_same_id() {
    const ID: GroupId = GroupId(7);
    let (gateway, _) = with_image(GatewayFixture::start().await, &[1000]).await;
    let create_group = async || {
        let name = "theirs".parse().unwrap();
        let create = CreateRegistry {
            group: GroupRef::Id(ID),
            create_group: true,
            name,
            description: None,
            at_most: 10,
            auto_upstreams: false,
        };
        let created = gateway.meta.propose(Command::CreateRegistry(create)).await.unwrap();
        let Outcome::RegistryCreated { registry, .. } = created else { panic!("no registry: {created:?}") };
        registry.0
    };
    let as_admin = async |method, path: &str| {
        gateway.request_url(method, &format!("{}{path}", gateway.base()), &[("private-token", ADMIN)]).await.status
    };

    let registry = create_group().await;
    assert_eq!(as_admin(Method::DELETE, &format!("/api/v1/registries/{registry}")).await, 204);
    assert_eq!(as_admin(Method::DELETE, "/api/v1/groups/7").await, 204);
    eventually("the deletion is recorded", async || !list(&gateway, "").await.is_empty()).await;

    gateway.clock.advance(Duration::from_secs(1));
    create_group().await;
    token(&gateway, ID.0, Role::Maintainer, "rst_successor").await;

    assert_ne!(list(&gateway, "group_id=7").await, Vec::<Value>::new());
    for query in ["", "?from=1970-01-01T00:00:00Z"] {
        let answer = api(&gateway, "rst_successor", &format!("/api/v1/audit/events{query}")).await;
        assert_eq!(serde_json::from_slice::<Value>(&answer.body).unwrap()["events"], json!([]), "{query}");
    }
}

#[tokio::test]
async fn only_admins_see_a_refused_pull_with_the_token_of_another_group() {
    let (gateway, _) = with_image(GatewayFixture::closed().await, &[1000]).await;
    let created = gateway.meta.propose(Command::CreateGroup("other".parse().unwrap())).await.unwrap();
    let Outcome::GroupCreated(group) = created else { panic!("no group: {created:?}") };
    token(&gateway, 1, Role::Maintainer, "rst_ours").await;
    token(&gateway, group.0, Role::Reader, "rst_theirs").await;
    let refused = gateway.request(Method::GET, &manifest("a/b", "x"), &[("authorization", "Bearer rst_theirs")]).await;
    assert_eq!(refused.status, 404);

    let sees_it = async |reader| {
        String::from_utf8_lossy(&api(&gateway, reader, "/api/v1/audit/events").await.body).contains("rst_theirs")
    };
    eventually("the admin sees the pull", async || sees_it(ADMIN).await).await;
    assert!(!sees_it("rst_ours").await);
}

#[tokio::test]
async fn maintainers_see_the_pulls_of_another_group_from_their_open_registry() {
    let (gateway, _) = with_image(GatewayFixture::start().await, &[1000]).await;
    let created = gateway.meta.propose(Command::CreateGroup("other".parse().unwrap())).await.unwrap();
    let Outcome::GroupCreated(group) = created else { panic!("no group: {created:?}") };
    token(&gateway, 1, Role::Maintainer, "rst_ours").await;
    token(&gateway, group.0, Role::Reader, "rst_theirs").await;
    for (tag, status) in [("x", 200), ("absent", 404)] {
        let answer =
            gateway.request(Method::GET, &manifest("a/b", tag), &[("authorization", "Bearer rst_theirs")]).await;
        assert_eq!(answer.status, status);
    }
    assert!(records(&gateway, "kind=pull", 2).await.iter().all(|record| record["group_id"] == 1));
    let sees_it = async || {
        String::from_utf8_lossy(&api(&gateway, "rst_ours", "/api/v1/audit/events").await.body).contains("rst_theirs")
    };
    eventually("the maintainer sees the pulls", sees_it).await;
}

#[tokio::test]
async fn a_change_of_rules_names_the_first_ten_warnings_that_it_adds_and_removes() {
    let (gateway, _) = with_image(GatewayFixture::start().await, &[1000]).await;
    for numbers in [0..2, 1..14] {
        let rules: Vec<Value> =
            numbers.map(|number| json!({"effect": "warn", "image": format!("a.example/{number}")})).collect();
        let request = client().patch(format!("{}/api/v1/groups/1/rules", gateway.base()));
        let request = request
            .header("x-accept-hazards", "all")
            .header("private-token", ADMIN)
            .body(json!({"rules": rules}).to_string());
        assert_eq!(request.send().await.unwrap().status(), 200);
    }
    let added: Vec<String> = (2..12).map(|number| format!("warn a.example/{number}")).collect();
    let found_records = records(&gateway, "kind=change", 2).await;
    assert_eq!(found_records[0]["rules"], json!({"added": added, "removed": ["warn a.example/0"], "more": 2}));
}

#[tokio::test]
async fn a_change_that_is_refused_because_of_an_earlier_one_is_recorded() {
    let (gateway, _) = with_image(GatewayFixture::start().await, &[1000]).await;
    let body = json!({"filters": [], "if_updated_at": "2001-01-01T00:00:00.000Z"});
    let request = client().put(format!("{}/api/v1/upstreams/1/filters", gateway.base()));
    assert_eq!(request.header("private-token", ADMIN).body(body.to_string()).send().await.unwrap().status(), 400);
    let found_records = records(&gateway, "kind=change", 1).await;
    assert_eq!(found_records[0]["action"], "upstream.update");
    assert_eq!(found_records[0]["outcome"], "it was changed by another request: read it again and retry");
}

#[tokio::test]
async fn a_change_is_recorded_without_the_password() {
    let (gateway, _) = with_image(GatewayFixture::start().await, &[1000]).await;
    let path = "/api/v4/virtual_registries/container/registries/1/upstreams";
    let change = async |body: &str| {
        let request = client().post(format!("{}{path}", gateway.base())).header("private-token", ADMIN);
        let request = request.header("content-type", "application/json").body(body.to_owned());
        request.send().await.unwrap().status()
    };

    let body = r#"{"url":"https://quay.example","name":"quay","username":"me","password":"hunter2"}"#;
    assert_eq!(change(body).await, 201);
    assert_eq!(change(body).await, 400, "there is a twin");

    let found_records = records(&gateway, "kind=change", 2).await;
    assert_eq!(found_records[1]["action"], "upstream.create");
    assert_eq!(found_records[1]["object"], json!({"type": "upstream", "id": 2, "name": "quay"}));
    assert_eq!(found_records[0]["fields"], json!(["name", "password", "url", "username"]));
    for (field, new) in [("url", "https://quay.example"), ("password", "(hidden)")] {
        let change = json!({"field": field, "old": null, "new": new});
        assert!(found_records[1]["changes"].as_array().unwrap().contains(&change), "{}", found_records[1]);
    }
    assert_eq!(
        (&found_records[1]["outcome"], &found_records[1]["group_id"], &found_records[1]["principal"]["name"]),
        (&json!("ok"), &json!(1), &json!(ADMIN))
    );
    assert!(
        found_records[0]["outcome"] != "ok" && found_records[0]["object"]["id"] == Value::Null,
        "{}",
        found_records[0]
    );
    assert!(!format!("{found_records:?}").contains("hunter2"));
    assert_eq!(list(&gateway, "upstream_id=2").await, found_records[1..]);
}

#[tokio::test]
async fn a_change_of_links_belongs_to_the_group_of_the_upstream() {
    let (gateway, _) = with_image(GatewayFixture::start().await, &[1000]).await;
    let call = async |method: Method, path: &str, body: Value| {
        let url = format!("{}/api/v4/virtual_registries/container/{path}", gateway.base());
        let request = client().request(method, url).header("private-token", ADMIN).header("x-accept-hazards", "all");
        let request = request.header("content-type", "application/json").body(body.to_string());
        assert!(request.send().await.unwrap().status().is_success(), "{path}");
    };

    call(Method::PATCH, "registry_upstreams/1", json!({ "position": 1 })).await;
    call(Method::DELETE, "registry_upstreams/1", json!({})).await;
    call(Method::POST, "registry_upstreams", json!({ "registry_id": 1, "upstream_id": 1 })).await;
    // The upstream belongs to no registry when it is deleted.
    call(Method::DELETE, "registry_upstreams/2", json!({})).await;
    call(Method::DELETE, "upstreams/1", json!({})).await;

    let found_records = records(&gateway, "kind=change", 5).await;
    let groups: Vec<_> = found_records.iter().map(|record| (&record["action"], &record["group_id"])).collect();
    let actions = ["upstream.delete", "link.delete", "link.create", "link.delete", "link.move"];
    let expected: Vec<_> = actions.iter().map(|action| (json!(action), json!(1))).collect();
    assert_eq!(groups, expected.iter().map(|(action, group)| (action, group)).collect::<Vec<_>>());
}

#[tokio::test]
async fn records_survive_a_restart_and_usage_is_counted() {
    let (mut gateway, _) = with_image(GatewayFixture::start().await, &[1000]).await;
    for _ in 0..3 {
        gateway.request(Method::GET, &manifest("a/b", "x"), &[]).await;
    }
    gateway.restart().await;
    let day = gateway.folder.path().join("blobs/audit/1970-01-01");
    assert_eq!(std::fs::read_dir(day).unwrap().count(), 1, "it is in the store");
    let entries = |folder| std::fs::read_dir(gateway.folder.path().join(folder)).unwrap().count();
    assert_eq!(entries("audit/test"), 3, "only the reserve, the new process's note and `uncounted` are left");
    assert_eq!(entries("audit/test/uncounted"), 0);
    assert_eq!(list(&gateway, "kind=pull").await.len(), 3);

    let usage = api(&gateway, ADMIN, "/api/v1/usage?image=a/b:x&group_by=who").await;
    let usage: Value = serde_json::from_slice(&usage.body).unwrap();
    let row = &usage[0];
    assert_eq!(
        (&row["who"], &row["pulls"], &row["hits"], &row["image"]),
        (&json!("anonymous"), &json!(3), &json!(2), &Value::Null)
    );
    let url = format!("{}/api/v1/usage?format=csv", gateway.base());
    let csv = gateway.request_url(Method::GET, &url, &[("private-token", ADMIN)]).await;
    assert_eq!(csv.header("content-type"), "text/csv; charset=utf-8");
    let text = String::from_utf8(csv.body.to_vec()).unwrap();
    assert!(text.lines().nth(1).unwrap().starts_with("1970-01-01,1,1,a/b,x,anonymous,3,2,"), "{text}");
    token(&gateway, 1, Role::Reader, "rst_reader").await;
    assert_eq!(api(&gateway, "rst_reader", "/api/v1/usage").await.status, 200);
    assert_eq!(api(&gateway, "rst_reader", "/api/v1/usage?registry_id=9").await.status, 404);
}

#[tokio::test]
async fn a_pull_succeeds_when_records_cannot_be_written() {
    let (gateway, _) = with_image(GatewayFixture::start().await, &[1000]).await;
    std::fs::remove_dir_all(gateway.folder.path().join("audit/test")).unwrap();
    assert_eq!(gateway.request(Method::GET, &manifest("a/b", "x"), &[]).await.status, 200);
    let is_counted = async || gateway.counted("roadstead_audit_dropped_total", "disk").await;
    eventually("the dropped record is counted", is_counted).await;
}

async fn json(gateway: &GatewayFixture, token: &str, path: &str) -> Value {
    let answer = api(gateway, token, path).await;
    assert_eq!(answer.status, 200, "{path}: {}", String::from_utf8_lossy(&answer.body));
    serde_json::from_slice(&answer.body).unwrap()
}

#[tokio::test]
async fn an_auditor_reads_one_group_and_a_global_auditor_all_but_pulls_only_from_its_own() {
    let (gateway, _) = with_image(GatewayFixture::closed().await, &[1000]).await;
    gateway.meta.propose(Command::CreateGroup("other".parse().unwrap())).await.unwrap();
    token(&gateway, 1, Role::Auditor, "rst_ours").await;
    token(&gateway, 2, Role::Auditor, "rst_theirs").await;
    token(&gateway, 2, Role::GlobalAuditor, "rst_global").await;
    let pull = async |token: &str| {
        let authorization = format!("Bearer {token}");
        gateway.request(Method::GET, &manifest("a/b", "x"), &[("authorization", &authorization)]).await.status
    };
    assert_eq!(pull("rst_ours").await, 200);

    for (auditor, count) in [("rst_ours", 1), ("rst_theirs", 0), ("rst_global", 1)] {
        let events = json(&gateway, auditor, "/api/v1/audit/events?kind=pull").await;
        let export = api(&gateway, auditor, "/api/v1/audit/export?kind=pull").await;
        let pullers = json(&gateway, auditor, "/api/v1/pullers?image=a/b").await;

        let lines = String::from_utf8_lossy(&export.body).lines().count();
        let lengths = [events["events"].as_array().unwrap().len(), lines, pullers["pullers"].as_array().unwrap().len()];
        assert_eq!(lengths, [count; 3], "{auditor}");
    }
    assert_eq!(pull("rst_global").await, 404);
}

#[tokio::test]
async fn a_search_for_events_refuses_what_it_does_not_understand() {
    let (gateway, _) = with_image(GatewayFixture::start().await, &[1000]).await;
    for query in ["cursor=2", "client=10.0.0", "limit=0", "from=2027-02-01&to=2027-01-01", "page=2"] {
        assert_eq!(api(&gateway, ADMIN, &format!("/api/v1/audit/events?{query}")).await.status, 400, "{query}");
    }
}

#[tokio::test]
async fn a_nearly_full_disk_keeps_changes_of_access_and_marks_the_lost_pulls() {
    let (gateway, image) = with_image(GatewayFixture::start().await, &[1000]).await;
    gateway.request(Method::GET, &manifest("a/b", "x"), &[]).await;
    let gateway = gateway.with_full_disk().await;

    let create = client().post(format!("{}/api/v1/tokens", gateway.base())).header("private-token", ADMIN);
    let fields = json!({ "name": "new", "group_id": 1, "role": "admin" }).to_string();
    let created = create.header("content-type", "application/json").body(fields).send().await.unwrap();
    assert_eq!(created.status(), 201);
    gateway.request(Method::GET, &manifest("a/b", "x"), &[("authorization", "Bearer rst_admin")]).await;

    assert_eq!(list(&gateway, "kind=change").await[0]["action"], "token.create");
    let pulls = json(&gateway, ADMIN, "/api/v1/audit/events?who=admin&kind=pull").await;
    let outcome = "1 record of pulls is missing, because the server's disk was full or not working";
    assert_eq!(pulls["events"][0]["records"][0]["outcome"], outcome, "{pulls}");
    let who = json(&gateway, ADMIN, &format!("/api/v1/pullers?image={}&with_machines=true", image.digest())).await;
    assert!(who["machines"]["missing"][0].as_str().unwrap().contains("were lost"), "{who}");
}

#[tokio::test]
async fn a_period_lists_only_those_who_pulled_within_it() {
    let (gateway, _) = with_image(GatewayFixture::start().await, &[1000]).await;
    token(&gateway, 1, Role::Reader, "rst_around").await;
    token(&gateway, 1, Role::Reader, "rst_always").await;
    // The clock starts at 00:16:40.
    for tokens in [&["rst_around", "rst_always"][..], &["rst_always"], &["rst_around", "rst_always"]] {
        for token in tokens {
            gateway.request(Method::GET, &manifest("a/b", "x"), &[("authorization", &format!("Bearer {token}"))]).await;
        }
        json(&gateway, ADMIN, "/api/v1/audit/events").await;
        gateway.clock.advance(Duration::from_secs(5));
    }
    let who = async || {
        let answer = json(&gateway, ADMIN, "/api/v1/pullers?from=1970-01-01T00:16:41Z&to=1970-01-01T00:16:49Z").await;
        let names: Vec<_> = answer["pullers"].as_array().unwrap().iter().map(|puller| &puller["who"]).collect();
        (json!(names), answer["missing"].to_string().contains("roadstead audit"))
    };
    assert_eq!(who().await, (json!(["token:rst_always"]), false));

    for file in std::fs::read_dir(gateway.folder.path().join("audit/test")).unwrap() {
        std::fs::remove_file(file.unwrap().path()).unwrap();
    }
    assert_eq!(who().await, (json!(["token:rst_always", "token:rst_around"]), true), "the log cannot tell");
}

#[tokio::test]
async fn the_pages_and_the_csv_of_the_usage_have_every_row() {
    const ROWS: usize = 10_050;
    let (gateway, _) = with_image(GatewayFixture::start().await, &[1000]).await;
    let row = |number: usize| StatisticsRow {
        series: Series::Images,
        registry: Some(RegistryId(1)),
        upstream: Some(UpstreamId(1)),
        repository: Some("a/b".parse().unwrap()),
        tag: Some(format!("t{}", number % 100).parse().unwrap()),
        account: Some(format!("token:{}", number / 100)),
        counts: Counts { pulls: 1, lookups: 1, ..Counts::default() },
        ..StatisticsRow::default()
    };
    gateway.meta.propose(Command::RecordStatistics((0..ROWS).map(row).collect())).await.unwrap();

    let csv = api(&gateway, ADMIN, "/api/v1/usage?format=csv").await;
    let text = String::from_utf8_lossy(&csv.body);
    assert_eq!(text.lines().collect::<HashSet<_>>().len(), 1 + ROWS);
    assert_eq!((text.lines().count(), csv.header("x-incomplete")), (1 + ROWS, ""));

    // New pulls do not shift the pages of a client that has begun to read.
    let mut rows = HashSet::new();
    for page in 1..=ROWS.div_ceil(100) {
        let entries = json(&gateway, ADMIN, &format!("/api/v1/usage?per_page=100&page={page}")).await;
        rows.extend(entries.as_array().unwrap().iter().map(Value::to_string));
        gateway.request(Method::GET, &manifest("a/b", "x"), &[]).await;
    }
    assert_eq!(rows.len(), ROWS);
}

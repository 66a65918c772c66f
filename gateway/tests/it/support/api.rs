//! A gateway with groups and tokens, and a client of its management API.

use http::HeaderMap;
use reqwest::Method;
use roadstead_proto::configuration::registry::{GroupId, GroupRef};
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Command, CreateRegistry, PutToken};
use roadstead_synthetic::registry;
use serde_json::{Value, json};

use crate::support::gateway::{GatewayFixture, eventually};

/// A gateway with two groups and their tokens: `default` has registry 1 and upstream 1, `other` has registry 2.
pub(crate) struct ApiFixture {
    pub(crate) gateway: GatewayFixture,
}

/// An API client with a token.
#[derive(Clone, Copy)]
pub(crate) struct ApiClient<'a> {
    gateway: &'a GatewayFixture,
    token: Option<&'static str>,
}

/// The answer to a call.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Value,
}

/// The tokens with their groups and roles.
pub(crate) const TOKENS: [(&str, u64, Role); 5] = [
    ("rst_admin", 1, Role::Admin),
    ("rst_maintainer", 1, Role::Maintainer),
    ("rst_reader", 1, Role::Reader),
    ("rst_other_maintainer", 2, Role::Maintainer),
    ("rst_other_reader", 2, Role::Reader),
];

impl ApiFixture {
    pub(crate) async fn open() -> Self {
        Self::over(GatewayFixture::start().await).await
    }

    /// Starts a gateway for management tests whose upstream has this configuration.
    pub(crate) async fn with(config: registry::Config) -> Self {
        Self::over(GatewayFixture::with(vec![config], |_| {}).await).await
    }

    pub(crate) async fn over(gateway: GatewayFixture) -> Self {
        let registry = CreateRegistry {
            group: GroupRef::Path("other".parse().unwrap()),
            create_group: true,
            name: "theirs".parse().unwrap(),
            description: None,
            at_most: 10,
            auto_upstreams: false,
        };
        gateway.meta.propose(Command::CreateRegistry(registry)).await.unwrap();
        for (text, group, role) in TOKENS {
            let group = GroupId(group);
            let put = PutToken { name: text.into(), hash: TokenHash::of(text), group, role, expires_at: None };
            gateway.meta.propose(Command::PutToken(put)).await.unwrap();
        }
        // The gateway also does this, shortly after its start.
        let api = Self { gateway };
        // Changes arrive in order, so the last token arrives last.
        let last = api.client(Some("rst_other_reader"));
        eventually("the gateway has received the tokens", async || last.get("/api/v1/whoami").await.status == 200)
            .await;
        api
    }

    pub(crate) fn client(&self, token: Option<&'static str>) -> ApiClient<'_> {
        ApiClient { gateway: &self.gateway, token }
    }

    pub(crate) fn admin(&self) -> ApiClient<'_> {
        self.client(Some("rst_admin"))
    }

    pub(crate) fn maintainer(&self) -> ApiClient<'_> {
        self.client(Some("rst_maintainer"))
    }

    pub(crate) fn reader(&self) -> ApiClient<'_> {
        self.client(Some("rst_reader"))
    }

    pub(crate) fn other_maintainer(&self) -> ApiClient<'_> {
        self.client(Some("rst_other_maintainer"))
    }

    /// Creates the token of a worker of group 1.
    pub(crate) async fn worker_token(&self, check: &str) -> &'static str {
        let fields = json!({ "name": check, "group_id": 1, "role": "reader", "check": check });
        let created = self.admin().post("/api/v1/tokens", fields).await;
        created.body["token"].as_str().unwrap_or_else(|| panic!("{created:?}")).to_owned().leak()
    }

    /// Creates an upstream of registry 1 at an address without a listener.
    pub(crate) async fn upstream(&self, name: &str) -> u64 {
        let body = json!({ "url": format!("http://127.0.0.1:1/{name}"), "name": name });
        let created = self.maintainer().post(&v4("registries/1/upstreams"), body).await;
        assert_eq!(created.status, 201, "{created:?}");
        created.id()
    }
}

/// A path below the container registries of `/api/v4`.
pub(crate) fn v4(path: &str) -> String {
    format!("/api/v4/virtual_registries/container/{path}")
}

/// The path of a resource in a group.
pub(crate) fn of_group(group: &str, path: &str) -> String {
    format!("/api/v4/groups/{group}/-/virtual_registries/container/{path}")
}

impl ApiClient<'_> {
    pub(crate) async fn call(self, method: Method, path: &str, body: Option<Value>) -> Reply {
        let body = body.map(|body| ("application/json", body.to_string()));
        self.send(method, path, body).await
    }

    /// Sends a request with a body of any type.
    pub(crate) async fn send(self, method: Method, path: &str, body: Option<(&str, String)>) -> Reply {
        let url = format!("{}{path}", self.gateway.base());
        // Hazards have their own tests. On `/api/v4`, the header has no effect.
        let mut headers = vec![("x-accept-hazards", "all")];
        headers.extend(self.token.map(|token| ("private-token", token)));
        let (content_type, body) = body.unzip();
        headers.extend(content_type.map(|content_type| ("content-type", content_type)));
        let response = self.gateway.send_body(method, &url, &headers, body.unwrap_or_default()).await.unwrap();
        Reply::of(response).await
    }

    pub(crate) async fn get(self, path: &str) -> Reply {
        self.call(Method::GET, path, None).await
    }

    /// The records of the newest events in the audit log, as a list. On a busy machine, a page can run out of time
    /// before it has found any.
    pub(crate) async fn audit_records(self, query: &str) -> Reply {
        let path = format!("/api/v1/audit/events?{query}");
        let mut reply = self.get(&path).await;
        while reply.body["events"] == json!([])
            && let Some(cursor) = reply.body["next_cursor"].as_str()
        {
            let next_page = format!("{path}&cursor={cursor}");
            reply = self.get(&next_page).await;
        }
        Reply { body: records_of(&reply.body).into(), ..reply }
    }

    pub(crate) async fn post(self, path: &str, body: Value) -> Reply {
        self.call(Method::POST, path, Some(body)).await
    }

    pub(crate) async fn patch(self, path: &str, body: Value) -> Reply {
        self.call(Method::PATCH, path, Some(body)).await
    }

    pub(crate) async fn put(self, path: &str, body: Value) -> Reply {
        self.call(Method::PUT, path, Some(body)).await
    }

    pub(crate) async fn delete(self, path: &str) -> Reply {
        self.call(Method::DELETE, path, None).await
    }
}

impl Reply {
    pub(crate) async fn of(response: reqwest::Response) -> Self {
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        let body = response.bytes().await.unwrap();
        if body.is_empty() {
            return Self { status, headers, body: Value::Null };
        }
        if headers["content-type"] == "application/x-ndjson" {
            let lines = serde_json::Deserializer::from_slice(&body).into_iter::<Value>();
            return Self { status, headers, body: lines.map(Result::unwrap).collect() };
        }
        assert_eq!(headers["content-type"], "application/json", "{status}");
        Self { status, headers, body: serde_json::from_slice(&body).unwrap() }
    }

    pub(crate) fn id(&self) -> u64 {
        self.body["id"].as_u64().unwrap_or_else(|| panic!("no number in {self:?}"))
    }

    /// The values of one field in all entries of a list.
    pub(crate) fn each(&self, field: &str) -> Vec<Value> {
        self.body
            .as_array()
            .unwrap_or_else(|| panic!("no list in {self:?}"))
            .iter()
            .map(|entry| entry[field].clone())
            .collect()
    }

    /// Checks for a validation error with this reason for a field.
    #[track_caller]
    pub(crate) fn refused(&self, field: &str, reason: &str) {
        assert_eq!((self.status, &self.body["message"]), (400, &json!({ field: [reason] })), "{self:?}");
    }

    /// Checks for an error about a missing or malformed parameter.
    #[track_caller]
    pub(crate) fn malformed(&self, text: &str) {
        assert_eq!((self.status, &self.body["error"]), (400, &json!(text)), "{self:?}");
    }

    #[track_caller]
    pub(crate) fn not_found(&self) {
        assert_eq!((self.status, &self.body["message"]), (404, &json!("404 Not found")), "{self:?}");
    }

    #[track_caller]
    pub(crate) fn forbidden(&self) {
        assert_eq!((self.status, &self.body["message"]), (403, &json!("403 Forbidden")), "{self:?}");
    }

    #[track_caller]
    pub(crate) fn unauthorized(&self) {
        assert_eq!((self.status, &self.body["message"]), (401, &json!("401 Unauthorized")), "{self:?}");
    }

    /// The field names of an object, in order.
    pub(crate) fn keys(value: &Value) -> Vec<&str> {
        let mut keys: Vec<_> = value.as_object().unwrap().keys().map(String::as_str).collect();
        keys.sort_unstable();
        keys
    }
}

/// Whether a value is a timestamp as the API writes it, such as `2025-01-31T12:00:00.000Z`.
pub(crate) fn is_time(value: &Value) -> bool {
    let text = value.as_str().unwrap_or_default();
    text.len() == 24 && text.ends_with('Z') && text.as_bytes()[10] == b'T' && text.as_bytes()[19] == b'.'
}

/// The records in a page of audit events. An error has none.
pub(crate) fn records_of(page: &Value) -> Vec<Value> {
    let events = page["events"].as_array().into_iter().flatten();
    events.flat_map(|event| event["records"].as_array().unwrap().clone()).collect()
}

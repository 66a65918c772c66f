//! Sends all kinds of secrets to a Roadstead and collects its answers.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use reqwest::Method;
use serde_json::{Value, json};
use url::Url;

use super::{PASSWORD, USER};
use crate::test_env::{REPOSITORY, TAG, TestEnv};
use roadstead_testkit::Roadstead;

/// An address without a listener.
const UNREACHABLE_URL: &str = "http://127.0.0.1:1";
const WRONG_PASSWORD: &str = "another horse, and a wrong one";
const WRONG_TOKEN: &str = "rst_a_token_that_was_never_issued";
/// A job token for a GitLab instance that does not answer.
const JOB_TOKEN: &str = "glcbt-64_a_job_that_nobody_vouches_for";

pub(crate) struct ApiSession<'a> {
    env: &'a TestEnv,
    roadstead: &'a Roadstead,
    /// An admin token.
    admin: &'a str,
    /// All secrets that were sent.
    pub(crate) secrets: Vec<String>,
    /// The headers and bodies of all answers.
    pub(crate) answered: String,
}

/// The ids of the created objects, by the path segment before them.
type Objects = [(&'static str, Value); 6];

impl<'a> ApiSession<'a> {
    /// Sends all kinds of secrets, and then reads every resource.
    pub(crate) async fn everything(env: &'a TestEnv, roadstead: &'a Roadstead, admin: &'a str) -> Self {
        let mut session = Self { env, roadstead, admin, secrets: vec![admin.to_owned()], answered: String::new() };
        let (registry, upstream) = session.credentials().await;
        session.failed_requests(&upstream).await;
        let (provider, rule) = session.identities().await;
        let token = session.sign_in(&registry).await;
        let objects = [
            ("groups", json!(1)),
            ("registries", registry),
            ("upstreams", upstream),
            ("identity_providers", provider),
            ("sign_in_rules", rule),
            ("tokens", token),
        ];
        session.read_all(&objects).await;
        session
    }

    async fn send(&mut self, request: reqwest::RequestBuilder) -> (u16, Value) {
        let answer = request.send().await.unwrap();
        let status = answer.status().as_u16();
        let headers = format!("{:?}", answer.headers());
        let text = answer.text().await.unwrap();
        self.answered.push_str(&format!("{headers}\n{text}\n"));
        (status, serde_json::from_str(&text).unwrap_or_default())
    }

    fn request(&self, method: Method, path: &str) -> reqwest::RequestBuilder {
        self.env.client.request(method, format!("{}{path}", self.roadstead.url))
    }

    async fn call(&mut self, method: Method, path: &str, body: Value) -> (u16, Value) {
        let request = self.request(method, path).header("private-token", self.admin).header("x-accept-hazards", "all");
        self.send(request.header("content-type", "application/json").body(body.to_string())).await
    }

    /// Creates an object.
    async fn create(&mut self, path: &str, body: Value) -> Value {
        let (status, created) = self.call(Method::POST, path, body).await;
        assert_eq!(status, 201, "{path}: {created}");
        created
    }

    /// Creates a registry with an upstream at this address.
    async fn registry(&mut self, name: &str, url: &str) -> (Value, Value) {
        let registry = "/api/v4/groups/1/-/virtual_registries/container/registries";
        let registry = self.create(registry, json!({ "name": name })).await["id"].clone();
        let path = format!("/api/v4/virtual_registries/container/registries/{registry}/upstreams");
        let upstream = json!({ "url": url, "name": name, "username": USER, "password": PASSWORD });
        (registry, self.create(&path, upstream).await["id"].clone())
    }

    /// Sets a valid password for an upstream.
    async fn credentials(&mut self) -> (Value, Value) {
        self.secrets.push(PASSWORD.to_owned());
        let (registry, upstream) = self.registry("guarded", &self.env.upstream.url()).await;
        let test = format!("/api/v4/virtual_registries/container/upstreams/{upstream}/test");
        assert_eq!(self.call(Method::POST, &test, json!({})).await.1, json!({ "success": true }));
        (registry, upstream)
    }

    /// Requests that fail with a wrong or unused password: the error must not contain it.
    async fn failed_requests(&mut self, upstream: &Value) {
        self.secrets.push(WRONG_PASSWORD.to_owned());
        let test = format!("/api/v4/virtual_registries/container/upstreams/{upstream}/test");
        let wrong = json!({ "username": USER, "password": WRONG_PASSWORD });
        let answer = self.call(Method::POST, &test, wrong).await;
        assert_eq!(answer, (200, json!({ "success": false, "result": "Error: 401 - Unauthorized" })));
        let mut signed = Url::parse(UNREACHABLE_URL).unwrap();
        signed.set_username(USER).unwrap();
        signed.set_password(Some(PASSWORD)).unwrap();
        let test = "/api/v4/groups/1/-/virtual_registries/container/upstreams/test";
        assert_eq!(self.call(Method::POST, test, json!({ "url": signed.as_str() })).await.0, 400);
        let nowhere = json!({ "url": UNREACHABLE_URL, "username": USER, "password": PASSWORD });
        assert_eq!(self.call(Method::POST, test, nowhere).await.1["success"], false);
        let (away, _) = self.registry("away", UNREACHABLE_URL).await;
        let pull = format!("/v2/virtual_registries/container/{away}/{REPOSITORY}/manifests/{TAG}");
        let pull = self.request(Method::GET, &pull).bearer_auth(self.admin);
        assert_eq!(self.send(pull).await.0, 502);
    }

    /// Creates identity providers that do not answer.
    async fn identities(&mut self) -> (Value, Value) {
        let issuer = UNREACHABLE_URL.replace("http:", "https:");
        let provider = json!({ "name": "away", "kind": "generic", "issuer": issuer, "audience": "roadstead" });
        let provider = self.create("/api/v1/identity_providers", provider).await["id"].clone();
        let rule = json!({ "provider_id": provider, "claims": { "sub": "a" }, "group_id": 1, "role": "reader" });
        let rule = self.create("/api/v1/sign_in_rules", rule).await["id"].clone();

        let rules = json!([{ "project": "a/**", "group_id": 1, "role": "reader" }]);
        let gitlab = self.call(Method::PUT, "/api/v1/gitlab", json!({ "url": issuer, "rules": rules })).await;
        assert_eq!(gitlab.0, 200, "{gitlab:?}");

        let claims = json!({ "iss": issuer, "aud": "roadstead", "sub": "a", "iat": 1, "exp": 4_000_000_000_u64 });
        let parts =
            [json!({ "alg": "RS256", "kid": "a" }), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let id_token = format!("{}.{}", parts.join("."), URL_SAFE_NO_PAD.encode("a signature of somebody"));
        for (password, status) in [(WRONG_TOKEN, 401), (JOB_TOKEN, 503), (&id_token, 503)] {
            self.secrets.push(password.to_owned());
            let login = self.request(Method::GET, "/jwt/auth").basic_auth("gitlab-ci-token", Some(password));
            assert_eq!(self.send(login).await.0, status, "{password}");
        }

        (provider, rule)
    }

    /// Creates a token, which is shown once, and exchanges it for a JWT. Returns the id of the token.
    async fn sign_in(&mut self, registry: &Value) -> Value {
        let before = self.answered.len();
        let created = json!({ "name": "ci", "group_id": 1, "role": "reader" });
        let created = self.create("/api/v1/tokens", created).await;
        let token = created["token"].as_str().unwrap().to_owned();
        let name = format!("virtual_registries/container/{registry}/{REPOSITORY}");
        let login = self.request(Method::GET, &format!("/jwt/auth?scope=repository:{name}:pull"));
        let jwt = self.send(login.basic_auth("ci", Some(&token))).await.1["token"].as_str().unwrap().to_owned();
        // Only these two answers have to contain them.
        self.answered.truncate(before);
        for password in [&jwt, &token] {
            let pull = self.request(Method::GET, &format!("/v2/{name}/manifests/{TAG}")).bearer_auth(password);
            assert_eq!(self.send(pull).await.0, 200);
        }
        let in_query = self.request(Method::GET, &format!("/api/v1/whoami?private_token={token}"));
        assert_eq!(self.send(in_query).await.0, 200);
        self.secrets.extend([token, jwt]);
        created["id"].clone()
    }

    /// Reads every resource in the OpenAPI document.
    async fn read_all(&mut self, objects: &Objects) {
        let document = self.call(Method::GET, "/api/openapi.json", Value::Null).await.1;
        let policy = "/api/v4/groups/1/-/virtual_registries/cleanup/policy";
        self.create(policy, json!({})).await;
        let paths = document["paths"].as_object().unwrap().iter().filter(|(_, methods)| methods["get"].is_object());
        let paths: Vec<String> = paths.map(|(path, _)| fill_placeholders(path, objects)).collect();
        assert!(paths.len() > 20, "{paths:?}");
        let query = format!("registry_id={}&image={REPOSITORY}:{TAG}", objects[1].1);
        for path in paths {
            let path =
                if path.ends_with("/explain") || path.ends_with("/pulled") { format!("{path}?{query}") } else { path };
            let path = if path.ends_with("/trial") { format!("{path}?rule=deny+**") } else { path };
            let needs_digest = path.ends_with("/recall_preview");
            let path = if needs_digest { format!("{path}?digest=sha256:{:064}", 0) } else { path };
            let needs_image = path.ends_with("/image") || path.ends_with("/history");
            let path = if needs_image { format!("{path}?image={REPOSITORY}") } else { path };
            let (status, answer) = self.call(Method::GET, &path, Value::Null).await;
            assert_eq!(status, 200, "{path}: {answer}");
        }
        let csv = self.call(Method::GET, "/api/v1/usage?format=csv", Value::Null).await;
        assert_eq!(csv.0, 200);
    }
}

/// Replaces the placeholders of a path with ids.
fn fill_placeholders(path: &str, objects: &Objects) -> String {
    let mut before = "";
    let segments = path.split('/').map(|segment| {
        let of = std::mem::replace(&mut before, segment);
        if !segment.starts_with('{') {
            return segment.to_owned();
        }
        let object = objects.iter().find(|(name, _)| *name == of);
        object.unwrap_or_else(|| panic!("nothing was made that {path} could show")).1.to_string()
    });
    segments.collect::<Vec<_>>().join("/")
}

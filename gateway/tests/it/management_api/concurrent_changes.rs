//! Concurrent changes of the same object.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use http::Method;
use roadstead_base::telemetry::Telemetry;
use roadstead_proto::configuration::gitlab_project_rules::ProjectRules;
use roadstead_proto::configuration::registry::{GroupId, LinkId};
use roadstead_proto::configuration::team::Team;
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::configuration::webhook::Webhook;
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::command::{Command, PutToken};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery, MetaError, MetaStore, Watch};
use roadstead_state::memory::InMemoryMeta;
use serde_json::{Value, json};

use crate::support::api::{ApiFixture, Reply, v4};
use crate::support::gateway::{GatewayFixture, OtherGateway};

/// Metadata in which another change wins this many times.
struct ContendedMeta {
    inner: Arc<InMemoryMeta>,
    others: AtomicUsize,
}

#[async_trait]
impl MetaStore for ContendedMeta {
    async fn read(&self, query: AnyQuery, consistency: Consistency) -> Result<AnyAnswer, MetaError> {
        self.inner.read(query, consistency).await
    }

    async fn propose(&self, command: Command) -> Result<Outcome, MetaError> {
        let inner = match &command {
            Command::Within { command, .. } => command.as_ref(),
            command => command,
        };
        if let Command::UpdateUpstream { id, settings, if_updated_at: Some(_) } = inner {
            let comes_first = |left: usize| left.checked_sub(1);
            if self.others.try_update(Ordering::SeqCst, Ordering::SeqCst, comes_first).is_ok() {
                let id = *id;
                let settings = settings.clone();
                self.inner.propose(Command::UpdateUpstream { id, settings, if_updated_at: None }).await?;
            }
        }
        self.inner.propose(command).await
    }

    async fn watch(&self, after: Revision) -> Result<Watch, MetaError> {
        self.inner.watch(after).await
    }
}

#[tokio::test]
async fn a_change_is_retried_after_conflicts() {
    let api = ApiFixture::open().await;
    let (config, mut components) = api.gateway.parts("crowded", Telemetry::new().unwrap());
    let crowded = Arc::new(ContendedMeta { inner: Arc::clone(&api.gateway.meta), others: AtomicUsize::new(30) });
    components.meta = Arc::clone(&crowded) as Arc<_>;
    let peer = OtherGateway::start("crowded", config, components).await;
    let url = format!("{}{}", peer.base(), v4("upstreams/1"));
    let headers = [("private-token", "rst_maintainer"), ("content-type", "application/json")];
    let body = r#"{"description":"mine"}"#.to_owned();
    let changed = api.gateway.send_body(Method::PATCH, &url, &headers, body).await.unwrap();
    assert_eq!((changed.status().as_u16(), crowded.others.load(Ordering::SeqCst)), (200, 0));
}

/// Metadata in which another gateway applies a command just before the next change through the API.
struct RacingMeta {
    inner: Arc<InMemoryMeta>,
    other: Mutex<Option<Command>>,
}

#[async_trait]
impl MetaStore for RacingMeta {
    async fn read(&self, query: AnyQuery, consistency: Consistency) -> Result<AnyAnswer, MetaError> {
        self.inner.read(query, consistency).await
    }

    async fn propose(&self, command: Command) -> Result<Outcome, MetaError> {
        let other = self.other.lock().unwrap().take_if(|_| matches!(command, Command::Within { .. }));
        if let Some(other) = other {
            self.inner.propose(other).await?;
        }
        self.inner.propose(command).await
    }

    async fn watch(&self, after: Revision) -> Result<Watch, MetaError> {
        self.inner.watch(after).await
    }
}

async fn overtaken_by(api: &ApiFixture, other: Command, method: Method, path: &str, body: Value) -> Reply {
    overtaken_as("rst_admin", api, other, method, path, body).await
}

/// Sends a request with a token, and applies `other` after its handler has read the configuration.
async fn overtaken_as(token: &str, api: &ApiFixture, other: Command, method: Method, path: &str, body: Value) -> Reply {
    let (config, mut components) = api.gateway.parts("overtaken", Telemetry::new().unwrap());
    components.meta = Arc::new(RacingMeta { inner: Arc::clone(&api.gateway.meta), other: Mutex::new(Some(other)) });
    let peer = OtherGateway::start("overtaken", config, components).await;

    let url = format!("{}{path}", peer.base());
    let headers = [("private-token", token), ("content-type", "application/json"), ("x-accept-hazards", "all")];
    Reply::of(api.gateway.send_body(method, &url, &headers, body.to_string()).await.unwrap()).await
}

#[tokio::test]
async fn a_maintainer_s_rule_is_refused_if_the_second_group_is_created_just_before_it() {
    for (other, status) in [
        (Command::CreateGroup("second".parse().unwrap()), 400),
        (Command::ChangeTeams { group: GroupId(1), teams: Vec::new() }, 200),
    ] {
        let api = ApiFixture { gateway: GatewayFixture::start().await };
        let (name, role) = ("rst_maintainer", Role::Maintainer);
        let put = PutToken { name: name.into(), hash: TokenHash::of(name), group: GroupId(1), role, expires_at: None };
        api.gateway.meta.propose(Command::PutToken(put)).await.unwrap();

        let rule = json!({ "add": [{ "effect": "deny", "image": "**" }] });
        let reply = overtaken_as(name, &api, other, Method::PATCH, "/api/v1/groups/1/rules", rule).await;
        assert_eq!(reply.status, status, "{reply:?}");
        assert_eq!(api.gateway.configuration().await.groups[0].rules.is_empty(), status == 400);
    }
}

#[tokio::test]
async fn a_condition_holds_until_its_change_is_applied() {
    let team = Team { name: "shop".to_owned(), members: vec!["theirs".parse().unwrap()] };
    let url = "https://theirs.example".parse().unwrap();

    for (other, method, path, body) in [
        (
            Command::ChangeTeams { group: GroupId(1), teams: vec![team] },
            Method::PATCH,
            "/api/v1/groups/1/teams",
            json!({ "teams": { "shop": ["mine"] }, "if_teams": { "shop": [] } }),
        ),
        (
            Command::PutGitLab { url, rules: ProjectRules::default() },
            Method::PUT,
            "/api/v1/gitlab",
            json!({ "url": "https://mine.example", "rules": [], "if_absent": true }),
        ),
        (
            Command::Unlink(LinkId(1)),
            Method::PUT,
            "/api/v1/registries/1/upstreams",
            json!({ "upstream_ids": [1], "if_upstream_ids": [1] }),
        ),
    ] {
        let api = ApiFixture::open().await;
        let refused = overtaken_by(&api, other, method, path, body).await;
        assert_eq!(refused.body["code"], "concurrent_change", "{path}: {refused:?}");
    }
}

#[tokio::test]
async fn concurrent_changes_of_a_webhook_are_both_kept() {
    let api = ApiFixture::open().await;
    let path = "/api/v1/groups/1/webhooks";
    let spec = json!({ "name": "chat", "address": "http://127.0.0.1:1/hook", "if_absent": true });
    assert!(api.admin().put(path, spec.clone()).await.status < 300);
    assert_eq!(api.admin().put(path, spec).await.status, 400);

    let configuration = api.gateway.meta.configuration(Consistency::Local).await.unwrap();
    let webhook = Webhook { reports_moves: true, ..configuration.groups[0].webhooks[0].clone() };
    let other = Command::ChangeWebhook { group: GroupId(1), name: "chat".to_owned(), webhook: Some(webhook) };
    overtaken_by(&api, other, Method::PATCH, path, json!({ "name": "chat", "teams": ["shop"] })).await;

    let stored = &api.admin().get(path).await.body[0];
    assert_eq!((&stored["teams"], &stored["reports_moves"]), (&json!(["shop"]), &json!(true)));
}

#[tokio::test]
async fn a_transaction_fails_only_if_a_change_of_its_settings_overtakes_it() {
    let team = Team { name: "shop".to_owned(), members: vec!["theirs".parse().unwrap()] };
    let of_settings = Command::ChangeTeams { group: GroupId(1), teams: vec![team] };
    let hash = TokenHash::of("rst_unrelated");
    let token = PutToken { name: "unrelated".into(), hash, group: GroupId(1), role: Role::Reader, expires_at: None };
    let of_token = Command::PutToken(token);

    for (other, is_applied) in [(of_settings, false), (of_token, true)] {
        let api = ApiFixture::open().await;
        let version = api.admin().get("/api/v1/configuration").await.body["version"].clone();
        let step = json!({ "operation": "createGroup", "body": r#"{"path":"new"}"# });
        let body = json!({ "steps": [step], "if_version": version });

        let reply = overtaken_by(&api, other, Method::POST, "/api/v1/transactions", body).await;

        assert_eq!(reply.body["code"] == "concurrent_change", !is_applied, "{reply:?}");
        assert_eq!(api.admin().get("/api/v1/groups/new").await.status == 200, is_applied);
    }
}

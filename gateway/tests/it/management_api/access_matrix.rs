//! The access matrix: every endpoint with every role, in the caller's group and in another one. An endpoint without a
//! case fails the test.

use std::sync::atomic::{AtomicU64, Ordering};

use roadstead_api::endpoints::Operation;
use roadstead_api_server::endpoints;
use roadstead_proto::configuration::cleanup_policy::CleanupSettings;
use roadstead_proto::configuration::registry::{GroupId, GroupRef, LinkId, RegistryId, UpstreamId};
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Command, CreateRegistry, PutToken, UpdateRegistry};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_synthetic::image::Image;
use serde_json::{Value, json};

use crate::support::api::{ApiFixture, v4};
use crate::support::gateway::{GatewayFixture, manifest};
use crate::support::webhook_receiver::Receiver;

/// The objects that an endpoint accesses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// The objects of a group.
    Group,
    /// No specific group: every authenticated caller sees their own objects.
    Everyone,
    /// The whole cluster; only for admins.
    Cluster,
    /// The digests of a check; only for its workers, and for no role.
    Check,
}

/// A call that succeeds once for every authorized role.
struct Case {
    scope: Scope,
    path: String,
    body: Option<Value>,
}

impl Case {
    fn new(scope: Scope, path: String, body: Option<Value>) -> Self {
        Self { scope, path, body }
    }
}

/// Objects of a group that at most one call changes.
#[derive(Clone, Copy)]
struct Objects {
    number: u64,
    registry: u64,
    upstream: u64,
    /// An upstream that belongs to no registry.
    loose: u64,
    link: u64,
}

static NUMBERS: AtomicU64 = AtomicU64::new(1);

impl ApiFixture {
    async fn does(&self, command: Command) -> Outcome {
        self.gateway.meta.propose(command).await.unwrap()
    }

    async fn create_upstream(&self, registry: u64, number: u64, name: &str) -> (u64, u64) {
        // All upstreams have the same URL. The accounts differ, because a group must not have two identical upstreams.
        let mut settings = UpstreamSettings::new(name, self.gateway.upstream().url().parse().unwrap());
        settings.credentials = Some(GatewayFixture::credentials(&format!("{name}{number}"), "p"));
        let create = Command::CreateUpstream { registry: RegistryId(registry), settings, at_most: 9 };
        match self.does(create).await {
            Outcome::UpstreamCreated { upstream, link, .. } => (upstream.0, link.0),
            other => panic!("{other:?}"),
        }
    }

    async fn objects(&self, group: u64) -> Objects {
        let number = NUMBERS.fetch_add(1, Ordering::Relaxed);
        let create = CreateRegistry {
            group: GroupRef::Id(GroupId(group)),
            create_group: false,
            name: format!("r{number}").parse().unwrap(),
            description: None,
            at_most: usize::MAX,
            auto_upstreams: false,
        };
        let Outcome::RegistryCreated { registry, .. } = self.does(Command::CreateRegistry(create)).await else {
            panic!("a registry")
        };
        let (upstream, link) = self.create_upstream(registry.0, number, "a").await;
        let (loose, its_link) = self.create_upstream(registry.0, number, "b").await;
        self.does(Command::Unlink(LinkId(its_link))).await;
        Objects { number, registry: registry.0, upstream, loose, link }
    }

    /// Deletes the remaining objects of a call, because thousands of them would slow down every step.
    async fn clear(&self, objects: Objects) {
        let loose = Command::DeleteUpstream(UpstreamId(objects.loose));
        for command in [loose, Command::DeleteRegistry(RegistryId(objects.registry))] {
            let _ = self.gateway.meta.propose(command).await;
        }
    }

    /// The id of a cached entry of an upstream of the group.
    async fn cached_entry(&self, objects: &Objects) -> String {
        let name = format!("matrix/n{}", objects.number);
        self.gateway.upstream().push(&name, "1", &Image::builder(objects.number).layers(&[10]).build());
        let path = manifest(&name, "1");
        let url = format!("{}/v2/virtual_registries/container/{}/{path}", self.gateway.base(), objects.registry);
        // The pull only succeeds once this gateway has received the new configuration.
        let pulled = async || self.gateway.get_url(&url).await.status == 200;
        crate::support::gateway::eventually("the gateway has received the new registry", pulled).await;
        self.gateway.tag_recorded_at(UpstreamId(objects.upstream), &name, "1").await;
        let listed = self.admin().get(&v4(&format!("upstreams/{}/cache_entries", objects.upstream))).await;
        listed.body[0]["id"].as_str().unwrap().to_owned()
    }

    async fn policy(&self, group: u64, wait_until_available: bool) {
        let group = GroupId(group);
        let _ = self.gateway.meta.propose(Command::DeleteCleanupPolicy(group)).await;
        if wait_until_available {
            self.does(Command::CreateCleanupPolicy { group, settings: CleanupSettings::default() }).await;
        }
    }

    /// Creates an object as an admin and returns its id.
    async fn made(&self, path: &str, body: Value) -> u64 {
        let made = self.admin().post(path, body).await;
        assert_eq!(made.status, 201, "{path}: {made:?}");
        made.id()
    }

    async fn provider(&self, number: u64) -> u64 {
        self.made("/api/v1/identity_providers", provider(number)).await
    }

    async fn case(&self, endpoint: &Operation, group: u64, objects: Objects) -> Case {
        let Objects { number, registry, upstream, loose, link } = objects;
        let filled = |id: &str| endpoint.path.replace("{id}", id).replace("{*id}", id);
        let of = |id: u64, body: Option<Value>| Case::new(Scope::Group, filled(&id.to_string()), body);
        let admins = |path: String, body: Option<Value>| Case::new(Scope::Cluster, path, body);
        let plain = endpoint.path.to_owned();
        let address = json!({ "url": format!("http://127.0.0.1:1/{number}"), "name": format!("n{number}") });
        let name = json!({ "name": format!("n{number}") });
        match endpoint.id {
            "listRegistriesV4" | "listUpstreamsV4" | "showGroup" | "listGroupRules" | "listTeams" | "listDecisions"
            | "listChecks" | "listCheckQueues" | "listWithheldTags" | "listHolds" | "listWebhooks"
            | "listInheritedRules" => of(group, None),
            "claimCheck" => Case::new(Scope::Check, plain, Some(json!({ "check": "signed" }))),
            "reportCheck" => {
                Case::new(Scope::Check, plain, Some(json!({ "name": "a", "digest": "b", "has_passed": true })))
            }
            "voidChecks" => admins(filled(&group.to_string()), Some(json!({ "worker": "stolen" }))),
            "extendCheckClaim" => Case::new(Scope::Check, plain, Some(json!({ "name": "a", "digest": "b" }))),
            "putWebhook" | "updateWebhook" | "deleteWebhook" | "testWebhook" => {
                let webhook = json!({ "name": "chat", "address": Receiver::start().await.address });
                self.admin().put(&format!("/api/v1/groups/{group}/webhooks"), webhook.clone()).await;
                let path = filled(&group.to_string());
                match endpoint.id {
                    "deleteWebhook" => Case::new(Scope::Group, format!("{path}?name=chat"), None),
                    "testWebhook" => of(group, Some(json!({ "name": "chat" }))),
                    _ => of(group, Some(webhook)),
                }
            }
            "createRegistryV4" | "createRegistry" => of(group, Some(name)),
            "showRegistryV4"
            | "deleteRegistryV4"
            | "deleteRegistry"
            | "purgeRegistryV4"
            | "purgeRegistry"
            | "listRegistryUpstreamsV4"
            | "showRegistry" => of(registry, None),
            "updateRegistryV4" => of(registry, Some(name)),
            "updateRegistry" => of(registry, Some(json!({ "anonymous_pull": true }))),
            "restoreHost" => {
                let host = format!("removed-{number}.example");
                self.admin().patch(&format!("/api/v1/registries/{registry}"), json!({ "auto_upstreams": true })).await;
                let fields = json!({ "url": address["url"], "name": host });
                let made = self.made(&format!("/api/v1/registries/{registry}/upstreams"), fields).await;
                assert_eq!(self.admin().delete(&format!("/api/v1/upstreams/{made}")).await.status, 204);
                of(registry, Some(json!({ "host": host })))
            }
            "replaceRegistryUpstreams" => of(registry, Some(json!({ "upstream_ids": [loose, upstream] }))),
            "testNewUpstreamV4" => of(group, Some(address)),
            "testNewUpstream" => of(group, Some(json!({ "url": address["url"] }))),
            "createUpstreamV4" | "createUpstream" => of(registry, Some(address)),
            "showUpstreamV4" | "deleteUpstreamV4" | "deleteUpstream" | "purgeUpstreamV4" | "purgeUpstream"
            | "listCacheEntriesV4" | "listCacheEntries" | "showUpstream" | "listFilters" => of(upstream, None),
            "updateUpstreamV4" => of(upstream, Some(name)),
            "testUpstreamV4" | "testUpstream" => of(upstream, Some(json!({}))),
            "approveUpstream" => admins(filled(&upstream.to_string()), None),
            "updateUpstream" => of(upstream, Some(json!({ "on_error": "next" }))),
            "replaceFilters" => of(upstream, Some(json!({ "filters": [] }))),
            "tryFilter" => Case::new(Scope::Group, format!("{}?rule=deny+a", filled(&upstream.to_string())), None),
            "changeGroupRules" => of(group, Some(json!({ "add": [] }))),
            "tryGroupRule" => Case::new(Scope::Group, format!("{}?rule=deny+**", filled(&group.to_string())), None),
            "previewChanges" | "createTransaction" => Case::new(Scope::Everyone, plain, Some(json!({ "steps": [] }))),
            "changeTeams" => of(group, Some(json!({ "teams": {} }))),
            "recallDigests" => {
                of(group, Some(json!({ "digests": [format!("sha256:{number:064x}")], "reason": "a test" })))
            }
            "previewRecall" => {
                Case::new(Scope::Group, format!("{}?digest=sha256:{number:064x}", filled(&group.to_string())), None)
            }
            "releaseImages" => of(group, Some(json!({ "images": [format!("a.example/b@sha256:{number:064x}")] }))),
            "acceptRepository" | "reviewHold" => {
                let repository = format!("a.example/held{number}");
                let recall = json!({ "digests": [format!("{repository}@sha256:{number:064x}")], "reason": "a test" });
                self.admin().post(&format!("/api/v1/groups/{group}/decisions/recall"), recall).await;
                of(group, Some(json!({ "repository": repository })))
            }
            "undoDecisions" => {
                let digests = [format!("sha256:{number:064x}")];
                let release = json!({ "images": [format!("a.example/b@{}", digests[0])] });
                let maintainer = if group == 1 { self.maintainer() } else { self.other_maintainer() };
                maintainer.post(&format!("/api/v1/groups/{group}/decisions/release"), release).await;
                of(group, Some(json!({ "digests": digests })))
            }
            "showAdoption" | "showPullers" => Case::new(Scope::Group, format!("{plain}?group_id={group}"), None),
            "createLinkV4" | "createLink" => {
                let body = json!({ "registry_id": registry, "upstream_id": loose });
                Case::new(Scope::Group, plain, Some(body))
            }
            "moveLinkV4" | "moveLink" => of(link, Some(json!({ "position": 1 }))),
            "deleteLinkV4" | "deleteLink" => of(link, None),
            "deleteCacheEntryV4" | "deleteCacheEntry" => {
                Case::new(Scope::Group, filled(&self.cached_entry(&objects).await), None)
            }
            "showCleanupPolicyV4" | "showCleanupPolicy" | "deleteCleanupPolicyV4" | "deleteCleanupPolicy" => {
                self.policy(group, true).await;
                of(group, None)
            }
            "updateCleanupPolicyV4" | "updateCleanupPolicy" => {
                self.policy(group, true).await;
                of(group, Some(json!({ "enabled": true })))
            }
            "createCleanupPolicyV4" | "createCleanupPolicy" => {
                self.policy(group, false).await;
                of(group, Some(json!({})))
            }
            "listGroups" | "showCaller" | "showConfiguration" | "listExpiries" | "showAttention" | "showCoverage" => {
                Case::new(Scope::Everyone, plain, None)
            }
            "showCluster" => admins(plain, None),
            "createGroup" => admins(plain, Some(json!({ "path": format!("g{number}") }))),
            "releasePrefix" => {
                for prefix in [format!("old-{number}").parse().ok(), None] {
                    self.does(Command::UpdateRegistry(UpdateRegistry {
                        prefix: Some(prefix),
                        ..UpdateRegistry::of(RegistryId(registry))
                    }))
                    .await;
                }
                admins(filled(&format!("old-{number}")), None)
            }
            "deleteGroup" | "previewGroupDeletion" => {
                let made = self.made("/api/v1/groups", json!({ "path": format!("g{number}") })).await;
                admins(filled(&made.to_string()), None)
            }
            "createUnlinkedUpstream" => {
                let body = json!({ "group_id": group, "url": address["url"], "name": address["name"] });
                Case::new(Scope::Group, plain, Some(body))
            }
            "createLoginToken" => Case::new(Scope::Everyone, plain, Some(json!({}))),
            "explainFailedPull" => Case::new(Scope::Everyone, plain, None),
            "explainImage" | "showImageHistory" | "showPulled" => {
                let path = format!("{plain}?registry_id={registry}&image=library/alpine:3.20");
                Case::new(Scope::Group, path, None)
            }
            "listRegistries" | "listUpstreams" | "listUsage" | "showStorage" => {
                Case::new(Scope::Group, format!("{plain}?group_id={group}"), None)
            }
            "listAuditEvents" | "exportAuditEvents" => {
                Case::new(Scope::Group, format!("{plain}?group_id={group}"), None)
            }
            "showTraffic" | "showSavings" | "showPullLimitUse" | "showRefusals" => {
                Case::new(Scope::Group, format!("{plain}?group_id={group}"), None)
            }
            "listTokens" => admins(format!("{plain}?group_id={group}"), None),
            "listSigningKeys" | "showSecrets" | "listIdentityProviders" | "listSignInRules" | "deleteGitlab" => {
                admins(plain, None)
            }
            "warmUp" | "scheduleWarmUp" => of(registry, Some(json!({ "images": ["a"] }))),
            "listImages" => Case::new(Scope::Group, format!("{plain}?group_id={group}"), None),
            "showImage" => Case::new(Scope::Group, format!("{}?image=a", filled(&registry.to_string())), None),
            "purgeImage" => of(upstream, Some(json!({ "image": "a" }))),
            "forgetSources" => of(registry, Some(json!({ "names": ["a"] }))),
            "showWarmUp" | "deleteWarmUp" | "showPullPaths" => of(registry, None),
            "scrubStorage" | "takeOverStorage" | "listBackups" | "createBackup" => admins(plain, None),
            "createSigningKey" | "resealSecrets" | "collectGarbage" | "rotateAdminToken" => {
                admins(plain, Some(json!({})))
            }
            "checkSecret" => admins(plain, Some(json!({ "token": format!("rst_{number:032}") }))),
            "createToken" => admins(plain, Some(token(number, group))),
            "revokeToken" | "showToken" | "showOutdatedMachines" => {
                admins(filled(&self.made("/api/v1/tokens", token(number, group)).await.to_string()), None)
            }
            "rotateToken" => {
                let made = self.made("/api/v1/tokens", token(number, group)).await;
                admins(filled(&made.to_string()), Some(json!({})))
            }
            "retireSigningKey" => admins(filled(&self.made("/api/v1/signing_keys", json!({})).await.to_string()), None),
            "createIdentityProvider" => admins(plain, Some(provider(number))),
            "showIdentityProvider" | "deleteIdentityProvider" => {
                admins(filled(&self.provider(number).await.to_string()), None)
            }
            "replaceIdentityProvider" => {
                admins(filled(&self.provider(number).await.to_string()), Some(provider(number)))
            }
            "createSignInRule" => admins(plain, Some(rule(self.provider(number).await, group))),
            "showSignInRule" | "deleteSignInRule" | "replaceSignInRule" => {
                let rule = rule(self.provider(number).await, group);
                let made = self.made("/api/v1/sign_in_rules", rule.clone()).await;
                admins(filled(&made.to_string()), (endpoint.id == "replaceSignInRule").then_some(rule))
            }
            "showGitlab" | "replaceGitlab" => {
                let rules = json!([{ "project": "a/**", "group_id": group, "role": "reader" }]);
                let body = json!({ "url": "https://gitlab.example", "rules": rules });
                assert_eq!(self.admin().put("/api/v1/gitlab", body.clone()).await.status, 200);
                admins(plain, (endpoint.id == "replaceGitlab").then_some(body))
            }
            other => panic!("no case says who may call {other} ({} {})", endpoint.method, endpoint.path),
        }
    }
}

fn token(number: u64, group: u64) -> Value {
    json!({ "name": format!("t{number}"), "group_id": group, "role": "reader" })
}

fn provider(number: u64) -> Value {
    json!({ "name": format!("p{number}"), "kind": "generic", "issuer": "https://i.example", "audience": "a" })
}

fn rule(provider: u64, group: u64) -> Value {
    json!({ "provider_id": provider, "claims": { "sub": "a" }, "group_id": group, "role": "reader" })
}

/// The expected status for a caller of group 1 with this role. The API checks the credentials first (401), then the
/// group (404), then the role (403).
fn expected(endpoint: &Operation, scope: Scope, role: Option<Role>, group: u64) -> u16 {
    let Some(role) = role else { return 401 };
    let may = match scope {
        Scope::Check => false,
        // Metadata in memory has no snapshots. The tests of the program write backups.
        _ if role == Role::Admin && endpoint.id == "createBackup" => return 503,
        _ if role == Role::Admin => true,
        Scope::Everyone => role >= endpoint.role,
        Scope::Cluster => false,
        Scope::Group if role == Role::GlobalAuditor && endpoint.role == Role::Auditor => true,
        Scope::Group if group != 1 => return 404,
        Scope::Group => role >= endpoint.role,
    };
    // The company's holds bind the other group.
    if role == Role::Maintainer && ["acceptRepository", "reviewHold"].contains(&endpoint.id) {
        return 400;
    }
    if may { endpoint.success.as_u16() } else { 403 }
}

#[tokio::test]
async fn every_role_has_exactly_its_permissions() {
    let api = ApiFixture::open().await;
    for (text, role) in [("rst_auditor", Role::Auditor), ("rst_global_auditor", Role::GlobalAuditor)] {
        let put = PutToken { name: text.into(), hash: TokenHash::of(text), group: GroupId(1), role, expires_at: None };
        api.does(Command::PutToken(put)).await;
        let is_known = async || api.client(Some(text)).get("/api/v1/whoami").await.status == 200;
        crate::support::gateway::eventually("the gateway has received the token", is_known).await;
    }
    let callers = [
        (None, None),
        (Some("rst_reader"), Some(Role::Reader)),
        (Some("rst_auditor"), Some(Role::Auditor)),
        (Some("rst_global_auditor"), Some(Role::GlobalAuditor)),
        (Some("rst_maintainer"), Some(Role::Maintainer)),
        (Some("rst_admin"), Some(Role::Admin)),
    ];

    let mut calls = 0;
    for endpoint in endpoints() {
        for group in [1, 2] {
            let mut callers = callers.into_iter().peekable();
            while callers.peek().is_some() {
                let objects = api.objects(group).await;
                let Case { scope, path, body } = api.case(&endpoint, group, objects).await;

                // A read and a refusal change nothing, so the next caller can have the same objects.
                for (token, role) in callers.by_ref() {
                    let reply = api.client(token).call(endpoint.method.clone(), &path, body.clone()).await;
                    let expected = expected(&endpoint, scope, role, group);
                    assert_eq!(reply.status, expected, "{} {path} as {token:?}: {:?}", endpoint.id, reply.body);
                    calls += 1;
                    if expected < 400 && !endpoint.method.is_safe() {
                        break;
                    }
                }
                api.clear(objects).await;
            }
        }
    }
    assert!(calls > 400, "{calls}");
}

#[tokio::test]
async fn a_worker_can_call_nothing_but_the_endpoints_of_its_check() {
    let api = ApiFixture::open().await;
    let token = api.worker_token("signed").await;
    for endpoint in endpoints().into_iter().filter(|endpoint| !endpoint.is_for_workers) {
        let objects = api.objects(1).await;
        let Case { path, body, .. } = api.case(&endpoint, 1, objects).await;
        let reply = api.client(Some(token)).call(endpoint.method.clone(), &path, body).await;
        assert_eq!(reply.status, 403, "{}: {:?}", endpoint.id, reply.body);
        api.clear(objects).await;
    }
}

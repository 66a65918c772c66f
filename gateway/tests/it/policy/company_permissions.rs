//! While other groups exist, only an admin changes what binds them, or gives their upstreams another host.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_upstream::transport::private_addresses::NameResolver;
use serde_json::{Value, json};

use super::helpers::{RULES, image, rule, with_one_upstream};
use crate::support::api::{ApiClient, ApiFixture, Reply, of_group, v4};
use crate::support::gateway::{GatewayFixture, eventually};

const TEAMS: &str = "/api/v1/groups/1/teams";
const THEIR_UPSTREAMS: &str = "/api/v1/registries/2/upstreams";
/// Addresses without a listener.
const OWN_URL: &str = "http://127.0.0.1:1";
const OTHER_URL: &str = "http://127.0.0.1:2";

#[track_caller]
fn allowed(reply: &Reply) {
    assert!(reply.status < 300, "{reply:?}");
}

#[track_caller]
fn needs_admin(reply: &Reply, reason: &str) {
    let message = reply.body["message"].to_string();
    assert!(reply.status == 400 && message.contains(reason) && message.contains("an admin"), "{reply:?}");
}

fn rules(field: &str, texts: &[&str]) -> Value {
    json!({ field: texts.iter().map(|text| rule(text)).collect::<Vec<_>>() })
}

async fn unapproved(client: ApiClient<'_>) -> Vec<Value> {
    let mut items = client.get("/api/v1/attention").await.body["items"].as_array().unwrap().clone();
    items.retain(|item| item["kind"] == "host_unapproved");
    items
}

#[tokio::test]
async fn a_maintainer_of_the_company_changes_only_local_rules() {
    let api = with_one_upstream().await;
    let maintainer = api.maintainer();
    let (first, second) = ("deny corp.example/a", "deny corp.example/b");
    let pin = format!("pin corp.example/app:1 to {}", image(1).digest());
    allowed(&api.admin().patch(RULES, rules("add", &[first, second, &pin])).await);

    maintainer.patch(RULES, rules("add", &["deny corp.example/c"])).await.refused(
        "base",
        "only an admin can add or change the rule `deny corp.example/c`, because it binds the other groups; add \
         \"in default\" to keep the rule local, or ask an admin",
    );
    for change in [
        rules("add", &["allow corp.example/a"]),
        rules("add", &["allow corp.example/a:1 for group:other"]),
        rules("add", &[&pin.replace(image(1).digest(), image(2).digest())]),
        json!({ "add": [{ "effect": "deny", "image": "corp.example/a", "reason": "another text" }] }),
        rules("rules", &[first]),
        json!({ "remove": [first] }),
        json!({ "remove": [pin] }),
        json!({ "remove": [first], "add": [rule("deny corp.example/a in default")] }),
    ] {
        needs_admin(&maintainer.patch(RULES, change).await, "binds the other groups");
    }

    for change in [
        rules("rules", &[first, second]),
        rules("rules", &[second, "deny corp.example/c in default", first]),
        rules("add", &["allow corp.example/a in default"]),
        json!({ "remove": ["deny corp.example/c in default"] }),
    ] {
        allowed(&maintainer.patch(RULES, change).await);
    }
}

#[tokio::test]
async fn a_maintainer_cannot_reorder_inherited_rules_whose_order_decides() {
    let api = with_one_upstream().await;
    let (long, short) = ("cooldown corp.example/** 7d for group:o*", "cooldown corp.example/** 1d for group:*r");
    allowed(&api.admin().patch(RULES, rules("rules", &[long, short])).await);

    needs_admin(&api.maintainer().patch(RULES, rules("rules", &[short, long])).await, "equally specific");
}

#[tokio::test]
async fn a_local_rule_stays_local_when_its_registry_is_renamed_or_deleted() {
    let api = with_one_upstream().await;
    let registry = format!("/api/v1/registries/{}", api.add_registry(&[1]).await);
    allowed(&api.maintainer().patch(RULES, rules("add", &["allow ** in ci"])).await);

    allowed(&api.maintainer().patch(&registry, json!({ "name": "qa" })).await);
    assert_eq!(api.admin().get(RULES).await.each("registry"), ["qa"]);
    allowed(&api.maintainer().delete(&registry).await);
    assert_eq!(api.admin().get(RULES).await.body, json!([]));
}

#[tokio::test]
async fn a_maintainer_cannot_change_who_is_in_a_team_that_an_inherited_rule_names() {
    let api = with_one_upstream().await;
    let teams = json!({ "shop": ["acme/shop", "token:shop"], "data": ["acme/data"] });
    allowed(&api.admin().patch(TEAMS, json!({ "teams": teams })).await);
    allowed(
        &api.admin().patch(RULES, rules("add", &["allow ** for shop, infra-*", "deny ** in default for data"])).await,
    );

    for teams in [
        json!({ "shop": ["acme/shop", "token:shop", "token:mine"] }),
        json!({ "shop": [] }),
        json!({ "infra-mine": ["token:mine"] }),
        json!({ "data": ["acme/data", "acme/shop/cart"] }),
    ] {
        needs_admin(&api.maintainer().patch(TEAMS, json!({ "teams": teams })).await, "binds the other groups");
    }
    for teams in [
        json!({ "shop": ["token:shop", "acme/shop"] }),
        json!({ "data": ["acme/lake", "token:shop"] }),
        json!({ "everyone": ["acme"] }),
    ] {
        allowed(&api.maintainer().patch(TEAMS, json!({ "teams": teams })).await);
    }
}

#[tokio::test]
async fn only_an_admin_creates_a_group() {
    let api = ApiFixture::open().await;
    let registry = json!({ "name": "mine" });

    for maintainer in [api.maintainer(), api.other_maintainer()] {
        maintainer.post("/api/v1/groups", json!({ "path": "sandbox-mine" })).await.forbidden();
        maintainer.post("/api/v1/groups/sandbox-mine/registries", registry.clone()).await.not_found();
        for group in ["sandbox-mine", "785414", "other%2Fbelow"] {
            maintainer.post(&of_group(group, "registries"), registry.clone()).await.not_found();
        }
    }
    assert_eq!(api.gateway.configuration().await.groups.len(), 2);
}

#[tokio::test]
async fn a_maintainer_cannot_give_an_upstream_another_host() {
    let api = ApiFixture::open().await;
    let maintainer = api.other_maintainer();

    let named = json!({ "name": "harbor.prod", "url": OWN_URL });
    maintainer.post(&v4("registries/2/upstreams"), named).await.refused(
        "name",
        "would pass 127.0.0.1:1 off as harbor.prod, which only an admin can do; choose a name without `.` and `:`, or \
         ask an admin",
    );
    for mut fields in [
        json!({ "name": "docker.io", "url": OWN_URL }),
        json!({ "name": "hub", "url": OWN_URL, "stands_for": "docker.io" }),
        json!({ "name": "127.0.0.1:1", "url": format!("{OWN_URL}/v2/stranger") }),
        json!({ "name": "dhi.io", "url": OWN_URL, "stands_for": "127.0.0.1:1" }),
    ] {
        needs_admin(&maintainer.post(THEIR_UPSTREAMS, fields.clone()).await, "would pass");
        fields["group_id"] = json!(2);
        needs_admin(&maintainer.post("/api/v1/upstreams", fields).await, "would pass");
    }

    let id = maintainer.post(THEIR_UPSTREAMS, json!({ "name": "127.0.0.1:1", "url": OWN_URL })).await.id();
    for path in [format!("/api/v1/upstreams/{id}"), v4(&format!("upstreams/{id}"))] {
        for change in [json!({ "name": "docker.io" }), json!({ "url": OTHER_URL })] {
            needs_admin(&maintainer.patch(&path, change).await, "would pass");
        }
    }
    let path = format!("/api/v1/upstreams/{id}");
    needs_admin(&maintainer.patch(&path, json!({ "stands_for": "docker.io" })).await, "would pass");
    allowed(&maintainer.patch(&path, json!({ "name": "Harbor v2.1", "url": OTHER_URL })).await);

    allowed(
        &api.maintainer().post("/api/v1/registries/1/upstreams", json!({ "name": "a.example", "url": OWN_URL })).await,
    );
}

/// Resolves no name, so that nothing reaches a real registry.
#[derive(Debug)]
struct NoNames;

#[async_trait]
impl NameResolver for NoNames {
    async fn addresses(&self, _: &str) -> io::Result<Vec<IpAddr>> {
        Err(io::Error::other("the name does not exist"))
    }
}

#[tokio::test]
async fn a_maintainer_can_name_upstreams_as_the_tutorial_of_gitlab_does() {
    let api = ApiFixture::over(GatewayFixture::start().await.resolving(Arc::new(NoNames)).await).await;

    for (name, url) in [("docker.io", "https://registry-1.docker.io"), ("quay.io", "https://quay.io")] {
        allowed(&api.other_maintainer().post(&v4("registries/2/upstreams"), json!({ "name": name, "url": url })).await);
    }
    assert_eq!(unapproved(api.admin()).await.len(), 0);
}

#[tokio::test]
async fn an_approval_is_for_one_host_at_one_url() {
    for claim in ["name", "stands_for"] {
        let api = ApiFixture::open().await;
        let maintainer = api.other_maintainer();
        let mut fields = json!({ "name": "hub", "url": OWN_URL });
        fields[claim] = json!("docker.io");
        let path = format!("/api/v1/upstreams/{}", api.admin().post(THEIR_UPSTREAMS, fields.clone()).await.id());

        allowed(&maintainer.patch(&path, json!({ "ttl_seconds": 60 })).await);
        allowed(&maintainer.patch(&path, fields).await);
        needs_admin(&maintainer.patch(&path, json!({ claim: "quay.io" })).await, "would pass");
        needs_admin(&maintainer.patch(&path, json!({ "url": OTHER_URL })).await, "would pass");

        allowed(&api.admin().patch(&path, json!({ "url": OTHER_URL })).await);
        assert_eq!(unapproved(api.admin()).await, [] as [Value; 0], "{claim}");

        allowed(&maintainer.patch(&path, json!({ "name": "hub", "stands_for": "" })).await);
        needs_admin(&maintainer.patch(&path, json!({ claim: "docker.io" })).await, "would pass");
    }
}

#[tokio::test]
async fn a_stored_claim_earns_no_exception_until_an_admin_approves_it() {
    for (name, stands_for) in [("docker.io", None), ("hub", "docker.io".parse().ok())] {
        let api = ApiFixture::open().await;
        api.gateway.upstream().push("library/app", "1", &image(1));
        let settings = UpstreamSettings {
            stands_for,
            ..UpstreamSettings::new(name, api.gateway.upstream().url().parse().unwrap())
        };
        api.gateway
            .meta
            .propose(Command::CreateUpstream { registry: RegistryId(2), settings, at_most: 9 })
            .await
            .unwrap();
        allowed(&api.admin().patch(RULES, rules("add", &["deny **", "allow docker.io/**"])).await);
        let pulled = async || api.request_as("rst_other_reader", "other_theirs/library/app/manifests/1").await.status;

        for client in [api.other_maintainer(), api.admin()] {
            allowed(&client.patch("/api/v1/upstreams/2", json!({ "name": name, "description": "edited" })).await);
        }
        assert_eq!(pulled().await, 403, "{name}");
        assert_eq!(unapproved(api.admin()).await[0]["command"], "roadstead upstream approve 2");
        assert_eq!(unapproved(api.other_maintainer()).await[0]["command"], Value::Null);
        assert_eq!(unapproved(api.maintainer()).await.len(), 0);

        api.other_maintainer().post("/api/v1/upstreams/2/approval", json!({})).await.forbidden();
        allowed(&api.admin().post("/api/v1/upstreams/2/approval", json!({})).await);
        assert_eq!(pulled().await, 200, "{name}");
        assert_eq!(unapproved(api.admin()).await.len(), 0);
        assert!(api.gateway.configuration().await.upstream(UpstreamId(2)).unwrap().has_approved_host());

        let audited = async || api.admin().audit_records("kind=change").await.body.to_string();
        eventually("the approval is recorded", async || audited().await.contains("unapproved_hosts")).await;
    }
}

#[tokio::test]
async fn nobody_takes_an_approved_mirror_out_of_the_company_s_rules() {
    let api = ApiFixture::open().await;
    let mirror = json!({ "name": "hub", "url": OWN_URL, "stands_for": "docker.io" });
    let path = format!("/api/v1/upstreams/{}", api.admin().post(THEIR_UPSTREAMS, mirror).await.id());
    allowed(&api.admin().patch(RULES, rules("add", &["deny docker.io/library/centos"])).await);

    let maintainer = api.other_maintainer();
    for reply in [
        maintainer.patch(&path, json!({ "stands_for": "" })).await,
        maintainer.delete(&path).await,
        maintainer.delete("/api/v1/registries/2").await,
        maintainer.put(THEIR_UPSTREAMS, json!({ "upstream_ids": [] })).await,
    ] {
        needs_admin(&reply, "counts as a mirror of docker.io");
    }

    let refused = api.admin().patch(&path, json!({ "stands_for": "" })).await;
    assert!(refused.body.to_string().contains("`deny docker.io/library/centos` of group `default`"), "{refused:?}");
    allowed(&api.admin().delete(&path).await);
}

#[tokio::test]
async fn a_maintainer_of_the_company_cannot_change_what_the_address_of_another_group_mirrors() {
    let api = with_one_upstream().await;
    let maintainer = api.maintainer();
    for (name, url) in [("same", api.gateway.upstream().url().as_str()), ("own", OWN_URL)] {
        allowed(&api.other_maintainer().post(THEIR_UPSTREAMS, json!({ "name": name, "url": url })).await);
    }

    for reply in [
        maintainer.patch("/api/v1/upstreams/1", json!({ "stands_for": "" })).await,
        maintainer.patch("/api/v1/upstreams/1", json!({ "url": OTHER_URL })).await,
        maintainer.delete(&v4("upstreams/1")).await,
        maintainer.delete("/api/v1/registry_upstreams/1").await,
    ] {
        needs_admin(&reply, "counts as a mirror of corp.example");
    }
    allowed(&maintainer.patch("/api/v1/upstreams/1", json!({ "name": "renamed", "ttl_seconds": 60 })).await);

    allowed(&api.admin().patch(RULES, rules("add", &["deny banned.example/**"])).await);
    let smear = json!({ "name": "banned.example", "url": OWN_URL });
    needs_admin(&maintainer.post("/api/v1/registries/1/upstreams", smear).await, "mirror of banned.example");
}

#[tokio::test]
async fn the_path_of_a_new_url_must_have_one_reading() {
    let api = ApiFixture::open().await;
    let reason = "must not have `%`, `;` or characters that need encoding in its path";

    for path in ["a%2f..", "%76%32", "a/..;", "ä"] {
        let url = format!("{OWN_URL}/{path}");
        api.other_maintainer().post(THEIR_UPSTREAMS, json!({ "name": "a", "url": url })).await.refused("url", reason);
        api.maintainer().patch(&v4("upstreams/1"), json!({ "url": url })).await.refused("url", reason);
    }
}

//! `roadstead export --format terraform`.

use serde_json::{Value, json};

use super::terraform_fixture::{TerraformFixture, assert_contains, fields};

/// What a team could write to attack the admin who exports it.
const HOSTILE: &str = "a \"b\" \\ ${file(\"/etc/passwd\")} $${x} %{if true} %%{y} \\${z} é\nEOT\n}";

/// Creates an object of each kind. Returns the token of a maintainer.
fn configure(project: &TerraformFixture) -> Value {
    let post = |path: &str, body| project.api("POST", path, body);
    project.sandbox.run("openssl req -x509 -newkey ed25519 -nodes -subj /CN=ca -out ca.pem -keyout ca.key");
    let group = &post("/api/v1/groups", json!({ "path": "1st/team" }))["id"];
    let path = format!("/api/v4/groups/{group}/-/virtual_registries");
    let registry =
        &post(&format!("{path}/container/registries"), json!({ "name": "${ci}", "description": HOSTILE }))["id"];
    let upstream = json!({
        "name": "twin", "url": "https://a.example", "description": HOSTILE, "username": "u", "password": "stored-password",
        "filters": [{ "effect": "deny", "image": "a/*", "tag": "1.*", "instead": "b", "reason": "${no}" }, { "effect": "allow", "image": "**" }],
        "owns": ["a/**"], "on_error": "next", "ttl_seconds": 0, "ca": project.sandbox.read("ca.pem") + "\n",
        "stands_for": "quay.io", "token_host": "git.example", "hardened": true, "counterparts": ["a:* = b:1"],
    });
    post(&format!("/api/v1/registries/{registry}/upstreams"), upstream);
    let other = post("/api/v1/upstreams", json!({ "group_id": group, "name": "other", "url": "https://b.example" }));
    // Only GitLab's API accepts a name twice.
    let other = format!("/api/v4/virtual_registries/container/upstreams/{}", other["id"]);
    project.api("PATCH", &other, json!({ "name": "twin" }));
    post("/api/v1/registry_upstreams", json!({ "registry_id": registry, "upstream_id": 1 }));
    project.api(
        "PUT",
        &format!("/api/v1/registries/{registry}/warm_up"),
        json!({ "images": ["a:1", "b"], "every_hours": 2 }),
    );
    let denial = json!({ "effect": "deny", "image": "quay.io/a/b", "registry": "${ci}", "reason": "${no}" });
    project.api("PATCH", &format!("/api/v1/groups/{group}/rules"), json!({ "add": [denial] }));
    // Both names give the same label.
    let teams = json!({ "teams": { "${a}/b": ["a/**"], "a-b": ["token:b", "c"] } });
    project.api("PATCH", &format!("/api/v1/groups/{group}/teams"), teams);
    let webhook = json!({ "name": "\"${chat}\"", "address": "https://c.example/stored-address", "teams": ["a-b"] });
    project.api("PUT", &format!("/api/v1/groups/{group}/webhooks"), webhook);
    post(&format!("{path}/cleanup/policy"), json!({ "cadence": 30 }));
    let provider = json!({ "name": "k", "kind": "generic", "issuer": "https://i.example", "audience": "a" });
    let provider = &post("/api/v1/identity_providers", provider)["id"];
    let claims = json!({ "for": "a*", "kubernetes.io/${x}": "b" });
    post(
        "/api/v1/sign_in_rules",
        json!({ "provider_id": provider, "group_id": group, "role": "reader", "claims": claims }),
    );
    let rules = json!([{ "project": "a/**", "group_id": group, "role": "reader" }]);
    project.api("PUT", "/api/v1/gitlab", json!({ "url": "https://g.example", "rules": rules }));
    post(
        "/api/v1/tokens",
        json!({ "group_id": group, "name": "lead", "role": "maintainer", "expires_at": "2999-01-01" }),
    )["token"]
        .take()
}

fn export(project: &TerraformFixture) -> String {
    project.sandbox.run("roadstead export --format terraform >main.tf; terraform fmt -check -diff");
    project.sandbox.read("main.tf")
}

#[test]
fn everything_is_imported_without_a_change_and_can_be_destroyed() {
    let project = TerraformFixture::start();
    configure(&project);
    let code = export(&project);
    assert!(!code.contains("stored-password") && !code.contains("stored-address"));
    assert_contains(&code, "roadstead_upstream.default_docker_hub.id");
    assert_contains(&project.apply(), "20 imported, 0 added, 0 changed, 0 destroyed");
    project.terraform("destroy -auto-approve");
    assert_eq!(fields(&project.list("tokens"), "name"), ["admin"]);
    assert!(project.list("upstreams").is_empty());
}

#[test]
fn a_maintainer_exports_and_manages_the_own_group() {
    let project = TerraformFixture::start();
    project.sandbox.set("ROADSTEAD_TOKEN", configure(&project).as_str().unwrap());
    export(&project);
    project.edit("every_hours = 2", "every_hours = 3");
    assert_contains(&project.apply(), "9 imported, 0 added, 1 changed, 0 destroyed");
    project.terraform("destroy -auto-approve");
    assert_eq!(fields(&project.list("upstreams"), "name"), ["docker-hub", "mcr", "quay", "ghcr", "kubernetes"]);
}

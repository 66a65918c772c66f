//! Changes that would lose something, or hide a difference.

use serde_json::json;

use super::terraform_fixture::{TerraformFixture, assert_contains};

const CODE: &str = r#"
resource "roadstead_group" "team" {
  path = "team"
}
resource "roadstead_upstream" "private" {
  group_id = roadstead_group.team.id
  name = "private"
  description = "first"
  url = "https://PRIVATE.example/"
  owns = ["team/**"]
  lifecycle { ignore_changes = [filters] }
}
resource "roadstead_registry" "ci" {
  group_id = roadstead_group.team.id
  name = "ci"
  upstream_ids = [roadstead_upstream.private.id, 1]
}
resource "roadstead_token" "ci" {
  group_id = roadstead_group.team.id
  name = "ci"
  expires_at = "2999-01-01"
}
"#;

fn applied() -> TerraformFixture {
    let project = TerraformFixture::start();
    project.write(CODE);
    project.terraform("apply -auto-approve");
    project
}

#[test]
fn an_apply_keeps_ignored_changes_and_hides_no_others() {
    let project = applied();
    let upstream = project.path_of("upstreams", "private");
    project.api("PATCH", &upstream, json!({ "filters": [{ "effect": "deny", "image": "team/old" }] }));
    project.edit("first", "second");
    project.edit("2999-01-01", "2999-01-01T00:00:00Z");
    assert_contains(&project.terraform("plan -out=saved.plan"), "0 to add, 1 to change, 0 to destroy");
    project.api(
        "PATCH",
        &project.path_of("registries", "ci"),
        json!({ "anonymous_pull": true, "open_shared_upstreams": true }),
    );
    project.terraform("apply saved.plan");
    assert_eq!(project.get(&upstream)["filters"][0]["image"], "team/old");
    assert_contains(&project.terraform("plan"), "0 to add, 1 to change, 0 to destroy");
}

#[test]
fn a_token_expires_by_default_without_showing_as_drift() {
    let project = TerraformFixture::start();
    for (setting, expires) in [("", true), ("never_expires = true", false)] {
        project.write(&CODE.replace(r#"expires_at = "2999-01-01""#, setting));
        project.apply();
        assert_eq!(project.named("tokens", "ci")["expires_at"].is_string(), expires);
    }
}

#[test]
fn what_would_break_pulls_is_refused() {
    let project = applied();
    project.edit(r#"path = "team""#, r#"path = "renamed""#);
    assert_contains(&project.terraform_ends_with(1, "plan"), "path cannot be changed");
    project.write(&CODE.replace("2999-01-01", "2020-01-01"));
    assert_contains(&project.terraform_ends_with(1, "plan"), "expires_at must be in the future");
    project.write(CODE);
    assert_contains(&project.only_error("apply -auto-approve -replace=roadstead_upstream.private"), "still uses it");
    assert_eq!(project.upstreams_of("ci"), ["private", "docker-hub"]);
}

#[test]
fn objects_of_another_server_with_the_same_ids_are_left_alone() {
    let mut project = applied();
    let ours = project.path_of("upstreams", "private");
    project.start_without_data();
    let theirs = project.api(
        "POST",
        "/api/v1/upstreams",
        json!({ "group_id": 1, "name": "theirs", "url": "https://theirs.example" }),
    );
    assert_eq!(project.path_of("upstreams", "theirs"), ours);
    assert_contains(&project.terraform("apply -auto-approve"), "4 added, 0 changed, 0 destroyed");
    assert_eq!(project.get(&ours), theirs);
}

#[test]
fn the_pull_prefix_follows_the_name_and_a_chosen_prefix() {
    let project = TerraformFixture::start();
    project.write(&format!("{CODE}output \"prefix\" {{ value = roadstead_registry.ci.pull_prefix }}\n"));
    assert_contains(&project.apply(), "prefix = \"team_ci\"");
    project.edit("\"ci\"\n  upstream_ids", "\"qa\"\n  upstream_ids");
    assert_contains(&project.apply(), "prefix = \"team_qa\"");
    project.edit("  upstream_ids", "  prefix = \"own\"\n  upstream_ids");
    assert_contains(&project.apply(), "prefix = \"own\"");
}

#[test]
fn the_server_chooses_the_defaults_of_an_upstream_when_it_is_created_or_replaced() {
    let project = TerraformFixture::start();
    project.write(
        r#"
resource "roadstead_upstream" "own" {
  group_id = 1
  name = "own"
  url = "https://123456789012.dkr.ecr.eu-west-1.amazonaws.com"
  owns = ["team/**"]
}
resource "roadstead_upstream" "chosen" {
  group_id = 1
  name = "chosen"
  url = "https://210987654321.dkr.ecr.eu-west-1.amazonaws.com"
  owns = ["other/**"]
  auth = "password"
  ttl_seconds = 86400
  host_only = false
}
resource "roadstead_upstream" "private" {
  group_id = 1
  name = "private"
  url = "https://registry.example"
}
"#,
    );

    let settings = |name: &str| {
        let upstream = project.named("upstreams", name);
        json!([upstream["auth"], upstream["ttl_seconds"], upstream["host_only"]])
    };

    project.apply();
    assert_eq!(settings("own"), json!(["aws", 1, true]));
    assert_eq!(settings("chosen"), json!(["password", 86_400, false]));
    assert_eq!(settings("private")[2], true);

    project.edit(r#"owns = ["team/**"]"#, "");
    project.edit("host_only = false", "");
    project.edit("ttl_seconds = 86400", "");
    assert_contains(&project.apply(), "0 added, 1 changed, 0 destroyed");
    assert_eq!(settings("own"), json!(["aws", 1, true]));
    assert_eq!(settings("chosen"), json!(["password", 86_400, false]));

    project.terraform("apply -auto-approve -replace roadstead_upstream.own -replace roadstead_upstream.chosen");
    project.terraform("plan -detailed-exitcode");
    assert_eq!(settings("own"), json!(["aws", 1, true]));
    assert_eq!(settings("chosen"), json!(["password", 1, true]));
}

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
    let world = TerraformFixture::start();
    world.write(CODE);
    world.terraform("apply -auto-approve");
    world
}

#[test]
fn an_apply_keeps_ignored_changes_and_hides_no_others() {
    let world = applied();
    let upstream = world.path_of("upstreams", "private");
    world.api("PATCH", &upstream, json!({ "filters": [{ "effect": "deny", "image": "team/old" }] }));
    world.edit("first", "second");
    world.edit("2999-01-01", "2999-01-01T00:00:00Z");
    assert_contains(&world.terraform("plan -out=saved.plan"), "0 to add, 1 to change, 0 to destroy");
    world.api(
        "PATCH",
        &world.path_of("registries", "ci"),
        json!({ "anonymous_pull": true, "open_shared_upstreams": true }),
    );
    world.terraform("apply saved.plan");
    assert_eq!(world.get(&upstream)["filters"][0]["image"], "team/old");
    assert_contains(&world.terraform("plan"), "0 to add, 1 to change, 0 to destroy");
}

#[test]
fn a_token_expires_by_default_without_showing_as_drift() {
    let world = TerraformFixture::start();
    for (setting, expires) in [("", true), ("never_expires = true", false)] {
        world.write(&CODE.replace(r#"expires_at = "2999-01-01""#, setting));
        world.apply();
        assert_eq!(world.named("tokens", "ci")["expires_at"].is_string(), expires);
    }
}

#[test]
fn what_would_break_pulls_is_refused() {
    let world = applied();
    world.edit(r#"path = "team""#, r#"path = "renamed""#);
    assert_contains(&world.terraform_ends_with(1, "plan"), "path cannot be changed");
    world.write(&CODE.replace("2999-01-01", "2020-01-01"));
    assert_contains(&world.terraform_ends_with(1, "plan"), "expires_at must be in the future");
    world.write(CODE);
    assert_contains(&world.only_error("apply -auto-approve -replace=roadstead_upstream.private"), "still uses it");
    assert_eq!(world.upstreams_of("ci"), ["private", "docker-hub"]);
}

#[test]
fn objects_of_another_server_with_the_same_ids_are_left_alone() {
    let mut world = applied();
    let ours = world.path_of("upstreams", "private");
    world.start_without_data();
    let theirs = world.api(
        "POST",
        "/api/v1/upstreams",
        json!({ "group_id": 1, "name": "theirs", "url": "https://theirs.example" }),
    );
    assert_eq!(world.path_of("upstreams", "theirs"), ours);
    assert_contains(&world.terraform("apply -auto-approve"), "4 added, 0 changed, 0 destroyed");
    assert_eq!(world.get(&ours), theirs);
}

#[test]
fn the_pull_prefix_follows_the_name_and_a_chosen_prefix() {
    let world = TerraformFixture::start();
    world.write(&format!("{CODE}output \"prefix\" {{ value = roadstead_registry.ci.pull_prefix }}\n"));
    assert_contains(&world.apply(), "prefix = \"team_ci\"");
    world.edit("\"ci\"\n  upstream_ids", "\"qa\"\n  upstream_ids");
    assert_contains(&world.apply(), "prefix = \"team_qa\"");
    world.edit("  upstream_ids", "  prefix = \"own\"\n  upstream_ids");
    assert_contains(&world.apply(), "prefix = \"own\"");
}

#[test]
fn the_server_chooses_the_defaults_of_an_upstream_when_it_is_created_or_replaced() {
    let world = TerraformFixture::start();
    world.write(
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
  cache_validity_seconds = 86400
  host_only = false
}
"#,
    );

    let settings = |name: &str| {
        let upstream = world.named("upstreams", name);
        json!([upstream["auth"], upstream["cache_validity_seconds"], upstream["host_only"]])
    };

    world.apply();
    assert_eq!(settings("own"), json!(["aws", 1, true]));
    assert_eq!(settings("chosen"), json!(["password", 86_400, false]));

    world.edit(r#"owns = ["team/**"]"#, "");
    world.edit("cache_validity_seconds = 86400", "");
    assert_contains(&world.apply(), "0 added, 1 changed, 0 destroyed");
    assert_eq!(settings("own"), json!(["aws", 1, true]));
    assert_eq!(settings("chosen"), json!(["password", 86_400, false]));

    world.terraform("apply -auto-approve -replace roadstead_upstream.own -replace roadstead_upstream.chosen");
    world.terraform("plan -detailed-exitcode");
    assert_eq!(settings("own"), json!(["aws", 86_400, true]));
    assert_eq!(settings("chosen"), json!(["password", 1, false]));
}

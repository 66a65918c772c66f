//! What is refused, when, and at which line.

use serde_json::json;

use super::terraform_fixture::{TerraformFixture, assert_contains, fields};

#[test]
fn validate_names_each_invalid_attribute_without_a_server() {
    let mut project = TerraformFixture::start();
    project.server = None;
    project.write(
        r#"
        resource "roadstead_upstream" "a" {
          group_id = 1
          name = "a"
          url = "ftp://a.example"
          on_error = "retry"
          ttl_seconds = 1.5
          owns = ["a", null]
          filters = [{ effect = "deny", image = "a" }, { effect = "deny", image = "" }]
        }
        resource "roadstead_registry" "a" {
          group_id = 1
          name = "a"
          upstream_ids = [1, 2, 1]
        }
        resource "roadstead_cleanup_policy" "a" {
          group_id = 1
          cadence = 3
        }
        resource "roadstead_token" "a" {
          group_id = 1
          name = "a"
          token_wo = "rst_short"
          expires_at = "1 Jan 2031"
        }"#,
    );

    project.assert_errors(
        "validate",
        &[
            (r#"url = "ftp://a.example""#, "http"),
            (r#"on_error = "retry""#, "must be one of `stop`, `next`"),
            ("ttl_seconds = 1.5", "whole number"),
            (r#"owns = ["a", null]"#, "null"),
            (r#"filters = [{ effect = "deny", image = "a" }, { effect = "deny", image = "" }]"#, "filter 2"),
            ("upstream_ids = [1, 2, 1]", "upstream 1 twice"),
            ("cadence = 3", "cadence"),
            (r#"token_wo = "rst_short""#, "32 to 128"),
            (r#"expires_at = "1 Jan 2031""#, "such as 2030-01-31"),
        ],
    );
}

#[test]
fn refusals_of_the_server_name_the_attribute() {
    let project = TerraformFixture::start();
    project.api("PUT", "/api/v1/registries/1/warm_up", json!({ "images": ["by/hand:1"] }));

    project.write(
        r#"
        resource "roadstead_group" "taken" {
          path = "default"
        }
        resource "roadstead_registry" "of_no_group" {
          group_id = 99
          name = "a"
          upstream_ids = []
        }
        resource "roadstead_upstream" "closed" {
          group_id = 1
          name = "a"
          url = "http://169.254.169.254"
        }
        resource "roadstead_warm_up" "second" {
          registry_id = 1
          images = ["a"]
        }"#,
    );

    project.assert_errors(
        "apply -auto-approve",
        &[
            (r#"path = "default""#, "has already been taken"),
            ("group_id = 99", "group 99 does not exist"),
            (r#"url = "http://169.254.169.254""#, "cannot create the upstream: url"),
            (r#"resource "roadstead_warm_up" "second" {"#, "import it with the ID 1"),
        ],
    );
    assert_eq!(fields(&project.list("groups"), "path"), ["default"]);
    assert_eq!(project.get("/api/v1/registries/1/warm_up")["images"], json!(["by/hand:1"]));
}

#[test]
fn a_new_address_needs_the_password_and_other_changes_keep_it() {
    let project = TerraformFixture::start();
    project.write(
        r#"
        resource "roadstead_upstream" "a" {
          group_id = 1
          name = "a"
          url = "https://a.example"
          username = "u"
          password_wo = "p"
        }"#,
    );
    project.apply();
    project.edit(r#"password_wo = "p""#, r#"description = "renewed""#);
    project.apply();
    assert_eq!(project.named("upstreams", "a")["username"], "u");
    project.edit("a.example", "b.example");
    assert_contains(&project.terraform_ends_with(1, "plan"), "password_wo is missing");
}

#[test]
fn a_registry_that_was_created_in_part_is_in_the_state() {
    let project = TerraformFixture::start();
    project.write(
        r#"
        resource "roadstead_group" "a" {
          path = "a"
        }
        resource "roadstead_registry" "a" {
          group_id = roadstead_group.a.id
          name = "a"
          anonymous_pull = true
          upstream_ids = [1]
        }"#,
    );
    project.assert_errors("apply -auto-approve", &[("anonymous_pull = true", "open_shared_upstreams")]);
    project.edit("upstream_ids", "open_shared_upstreams = true\nupstream_ids");
    assert_contains(&project.apply(), "1 added, 0 changed, 1 destroyed");
    assert_eq!(project.named("registries", "a")["anonymous_pull"], true);
}

#[test]
fn a_provider_block_may_depend_on_resources() {
    let project = TerraformFixture::start();
    project.sandbox.set("ROADSTEAD_TOKEN", "not-this-one");
    project.write(
        r#"
        resource "terraform_data" "cluster" {
          input = "http://127.0.0.1:8080"
        }
        provider "roadstead" {
          url = terraform_data.cluster.output
          token = file("roadstead-data/admin-token")
        }
        resource "roadstead_group" "a" {
          path = "a"
        }"#,
    );

    project.apply();
    project.edit(r#"file("roadstead-data/admin-token")"#, r#""rst_revoked""#);
    assert_contains(&project.only_error("plan"), "the `token` in the provider block is unknown");
}

#[test]
fn a_server_that_is_down_is_not_taken_for_an_empty_one() {
    let mut project = TerraformFixture::start();
    project.write(r#"resource "roadstead_group" "a" { path = "a" }"#);
    project.apply();
    project.server = None;
    assert_contains(&project.only_error("plan"), "http://127.0.0.1:8080 is unreachable");
}

#[test]
fn a_refused_update_of_a_registry_saves_none_of_its_settings() {
    let project = TerraformFixture::start();
    project.write(
        r#"
        resource "roadstead_registry" "a" {
          group_id = 1
          name = "first"
          upstream_ids = []
        }"#,
    );
    project.apply();
    let before = project.list("registries");

    project.edit("first", "second");
    project.edit("[]", "[99]");
    project.terraform_ends_with(1, "apply -auto-approve");

    assert_eq!(project.list("registries"), before);
}

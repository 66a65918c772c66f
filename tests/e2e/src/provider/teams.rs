//! The code of one team loses nothing, and takes nothing from another team.

use serde_json::json;

use super::terraform_fixture::{TerraformFixture, assert_contains};

const CODE: &str = r#"
    resource "roadstead_upstream" "private" {
      group_id = 2
      name = "private"
      url = "https://registry.example"
      username = "u"
      password_wo = "p"
      password_wo_version = 1
    }
    resource "roadstead_registry" "shop" {
      group_id = 2
      name = "shop"
      upstream_ids = [roadstead_upstream.private.id]
    }"#;

impl TerraformFixture {
    /// Creates a group, and returns the token of its maintainer.
    fn team(&self, path: &str) -> String {
        let group = &self.api("POST", "/api/v1/groups", json!({ "path": path }))["id"];
        let token =
            self.api("POST", "/api/v1/tokens", json!({ "group_id": group, "name": "lead", "role": "maintainer" }));
        token["token"].as_str().unwrap().to_owned()
    }

    /// The team `shop` has applied its code with its own token.
    fn of_shop() -> Self {
        let project = Self::start();
        project.sandbox.set("ROADSTEAD_TOKEN", project.team("shop"));
        project.write(CODE);
        project.apply();
        project
    }
}

#[test]
fn the_token_of_another_team_removes_nothing_from_the_state() {
    let project = TerraformFixture::of_shop();
    project.sandbox.set("ROADSTEAD_TOKEN", project.team("data"));
    for command in ["apply -auto-approve", "destroy -auto-approve -refresh=false"] {
        assert_contains(&project.only_error(command), "it belongs to group 2, but the token `lead` belongs to group 3");
        assert_eq!(project.terraform("state list").matches("roadstead_").count(), 2);
    }
}

#[test]
fn an_upstream_that_an_admin_has_added_stays_and_is_not_deleted_by_its_owner() {
    let project = TerraformFixture::of_shop();
    let private = &project.named("upstreams", "private")["id"];
    let upstreams = format!("{}/upstreams", project.path_of("registries", "shop"));
    project.api("PUT", &upstreams, json!({ "upstream_ids": [1, private] }));
    project.terraform("plan -detailed-exitcode");
    project.edit("[roadstead_upstream.private.id]", "[]");
    project.apply();
    assert_eq!(project.upstreams_of("shop"), [project.get("/api/v1/upstreams/1")["name"].as_str().unwrap()]);

    project.api("PUT", "/api/v1/registries/1/upstreams", json!({ "upstream_ids": [1, private] }));
    assert_contains(&project.only_error("destroy -auto-approve"), "registry 1 in another group uses it");
}

#[test]
fn a_password_is_not_sent_to_an_address_that_was_changed_by_hand() {
    let project = TerraformFixture::of_shop();
    let moved = json!({ "url": "https://other.example", "username": "u", "password": "x" });
    project.api("PATCH", &project.path_of("upstreams", "private"), moved);
    project.edit("password_wo_version = 1", "password_wo_version = 2\nlifecycle { ignore_changes = [url] }");
    assert_contains(&project.only_error("apply -auto-approve"), "the password is sent only to the one in the code");
}

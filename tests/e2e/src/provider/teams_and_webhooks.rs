//! The resources `roadstead_team` and `roadstead_webhook`. Every `apply` here also checks that a second plan is empty.

use serde_json::json;

use super::terraform_fixture::{TerraformFixture, assert_contains};

const TEAMS: &str = "/api/v1/groups/1/teams";
const WEBHOOKS: &str = "/api/v1/groups/1/webhooks";
const ADDRESS: &str = r#"address_wo = "https://chat.example/hook""#;
const CODE: &str = r#"
resource "roadstead_team" "shop" {
  group_id = 1
  name = "shop"
  members = ["acme/shop-*"]
}
resource "roadstead_webhook" "chat" {
  group_id = 1
  name = "chat"
  teams = ["shop"]
  address_wo = "https://chat.example/hook"
  secret_wo = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
  secret_wo_version = 1
}
"#;

fn applied() -> TerraformFixture {
    let project = TerraformFixture::start();
    project.write(CODE);
    assert_contains(&project.apply(), "2 added, 0 changed, 0 destroyed");
    project
}

#[test]
fn changes_by_hand_are_reverted_and_other_teams_are_left_alone() {
    let project = applied();
    project.api("PATCH", TEAMS, json!({ "teams": { "shop": ["other"], "data": ["acme/data"] } }));
    project.api("PATCH", WEBHOOKS, json!({ "name": "chat", "address": "https://elsewhere.example/hook" }));
    assert_contains(&project.apply(), "0 added, 2 changed, 0 destroyed");
    assert_eq!(project.get(TEAMS)["teams"], json!({ "shop": ["acme/shop-*"], "data": ["acme/data"] }));
    assert_eq!(project.get(WEBHOOKS)[0]["host"], "chat.example");

    project.sandbox.run("roadstead team delete shop --yes; roadstead webhook delete chat --yes");
    assert_contains(&project.apply(), "2 added, 0 changed, 0 destroyed");

    project.terraform("destroy -auto-approve");
    assert_eq!(project.get(TEAMS)["teams"], json!({ "data": ["acme/data"] }));
    assert_eq!(project.get(WEBHOOKS), json!([]));
}

#[test]
fn the_teams_of_a_webhook_are_changed_without_its_address() {
    let project = applied();
    project.edit(ADDRESS, "");
    project.edit(r#"teams = ["shop"]"#, "reports_moves = true");
    assert_contains(&project.apply(), "0 added, 1 changed, 0 destroyed");
    let webhook = &project.get(WEBHOOKS)[0];
    assert_eq!(json!([webhook["host"], webhook["teams"], webhook["reports_moves"]]), json!(["chat.example", [], true]));

    project.edit("reports_moves = true", "address_wo_version = 2");
    assert_contains(&project.only_error("plan"), "it is sent when address_wo_version changes");
}

#[test]
fn a_secret_is_sent_only_with_a_new_version() {
    let project = applied();
    project.edit("whsec_", "invalid_");
    project.edit(r#"teams = ["shop"]"#, "");
    project.apply();

    project.edit("secret_wo_version = 1", "secret_wo_version = 2");
    assert_contains(&project.only_error("apply -auto-approve"), "must be `whsec_`");
}

#[test]
fn existing_objects_are_not_overwritten_before_an_import() {
    let project = TerraformFixture::start();
    project.api("PATCH", TEAMS, json!({ "teams": { "shop": ["acme/shop-*"] } }));
    project.api("PUT", WEBHOOKS, json!({ "name": "chat", "address": "https://chat.example/hook", "teams": ["shop"] }));
    project.write(&CODE.replace("secret_wo_version = 1", ""));
    let refused = project.errors("apply -auto-approve").into_values().collect::<String>();
    assert_contains(&refused, "import it with the ID 1/shop");
    assert_contains(&refused, "import it with the ID 1/chat");

    project.terraform("import roadstead_team.shop 1/shop");
    project.terraform("import roadstead_webhook.chat default/chat");
    project.terraform("plan -detailed-exitcode");
}

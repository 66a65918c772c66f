//! The resource `roadstead_rules`.

use serde_json::json;

use super::terraform_fixture::{TerraformFixture, assert_contains, fields};

const RULES: &str = "/api/v1/groups/1/rules";
const DIGEST: &str = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
/// The server stores the delay as `3d`.
const COOLDOWN: &str = r#"{ effect = "cooldown", image = "**", delay = "72h", teams = ["shop"], registry = "all" }"#;

impl TerraformFixture {
    fn declare_rules(&self, rules: &[&str]) {
        let rules = rules.join(", ");
        self.write(&format!("resource \"roadstead_rules\" \"default\" {{\ngroup_id = 1\nrules = [{rules}]\n}}"));
    }

    /// One field of each rule and pin on the server.
    fn of_rules(&self, field: &str) -> Vec<String> {
        fields(self.get(RULES).as_array().unwrap(), field)
    }

    fn pin_by_hand(&self, image: &str) {
        let pin = json!({ "effect": "pin", "image": image, "tag": "1", "digest": DIGEST });
        self.api("PATCH", RULES, json!({ "add": [pin] }));
    }

    fn deny_by_hand(&self, image: &str) {
        self.api("PATCH", RULES, json!({ "add": [{ "effect": "deny", "image": image }] }));
    }
}

#[test]
fn rules_and_declared_pins_follow_the_code_and_a_roll_back_by_hand_is_left_alone() {
    let project = TerraformFixture::start();
    // The server lists pins last, which is no difference either.
    let pin = format!(r#"{{ effect = "pin", image = "quay.io/team/declared", tag = "1", digest = "{DIGEST}" }}"#);
    project.declare_rules(&[&pin, COOLDOWN]);
    assert_contains(&project.apply(), "1 added, 0 changed, 0 destroyed");
    assert_eq!(project.of_rules("image"), ["**", "quay.io/team/declared"]);
    assert_eq!(project.of_rules("registry"), ["all", ""]);

    project.pin_by_hand("quay.io/team/manual");
    project.terraform("plan -detailed-exitcode");

    project.deny_by_hand("quay.io/team/denied");
    project.terraform_ends_with(2, "plan -detailed-exitcode");
    project.edit("72h", "48h");
    assert_contains(&project.apply(), "0 added, 1 changed, 0 destroyed");
    assert_eq!(project.of_rules("image"), ["**", "quay.io/team/declared", "quay.io/team/manual"]);
    assert_eq!(project.of_rules("delay"), ["2d", "", ""]);

    project.declare_rules(&[COOLDOWN]);
    project.apply();
    assert_eq!(project.of_rules("image"), ["**", "quay.io/team/manual"]);

    project.terraform("destroy -auto-approve");
    assert_eq!(project.of_rules("image"), ["quay.io/team/manual"]);
}

#[test]
fn rules_that_were_made_by_hand_are_not_overwritten_before_an_import() {
    let project = TerraformFixture::start();
    project.deny_by_hand("quay.io/team/denied");
    project.declare_rules(&[COOLDOWN]);
    assert_contains(&project.only_error("apply -auto-approve"), "group 1 already has rules");
    assert_eq!(project.of_rules("effect"), ["deny"]);

    project.terraform("import roadstead_rules.default default");
    project.apply();
    assert_eq!(project.of_rules("effect"), ["cooldown"]);
}

//! The life of `clients/terraform/example`, and the commands of `docs/guides/terraform.md`.

use roadstead_testkit::documentation::page;
use roadstead_testkit::{Process, repository};
use serde_json::{Value, json};

use super::terraform_fixture::{TerraformFixture, V4, assert_contains, fields, sandbox_with_terraform};
use crate::support::api::request;

const PASSWORDS: [&str; 2] = ["first-password-7c1d", "second-password-90ab"];
const CHAT_URLS: [&str; 2] = ["https://chat.example/first-51c9", "https://chat.example/second-e4d2"];
const RUNNER_TOKENS: [&str; 2] = ["rst_a1a1a1a1a1a1a1a1a1a1a1a1a1a1a1a1", "rst_b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2"];

#[test]
fn the_commands_of_the_documentation_run() {
    let sandbox = sandbox_with_terraform();
    let _server = sandbox.serve("");
    sandbox.run(&format!("mkdir clients; cp -r {} clients", repository("clients/terraform").display()));
    sandbox.set("TF_CLI_ARGS_apply", "-auto-approve");
    sandbox.set("TF_CLI_ARGS_destroy", "-auto-approve");
    let output = sandbox.run(&page("guides/terraform").commands().join("\n"));
    assert_contains(&output, "Resources: 6 imported, 0 added, 0 changed, 0 destroyed");
}

#[test]
fn the_example_is_created_changed_rotated_imported_repaired_and_destroyed() {
    let project = TerraformFixture::start();
    project
        .sandbox
        .run(&format!("cp {} .; terraform fmt -check", repository("clients/terraform/example/main.tf").display()));
    for (name, value) in
        [("TF_VAR_internal_url", "http://127.0.0.1:5000"), ("TF_LOG", "trace"), ("TF_LOG_PATH", "terraform.log")]
    {
        project.sandbox.set(name, value);
    }
    let before = configuration(&project);

    let upstream = use_secrets(&project, 0);
    let mut shown = create(&project);
    change_the_order(&project);

    drop(upstream);
    let _upstream = use_secrets(&project, 1);
    shown += &rotate_the_secrets(&project);

    import_what_was_made_by_hand(&project);
    shown += &revert_changes_by_hand(&project);

    shown += &project.sandbox.run("cat terraform.tfstate terraform.log logs/roadstead; python3 -m zipfile -e saved.plan plan; cat plan/tf{plan,state}");
    for secret in [&PASSWORDS[..], &RUNNER_TOKENS, &CHAT_URLS, &[&project.token()]].concat() {
        assert!(!shown.contains(secret), "an output or a file contains {secret}");
    }

    project.terraform("destroy -auto-approve");
    assert_eq!(configuration(&project), before);
}

fn configuration(project: &TerraformFixture) -> Value {
    let collections = ["groups", "registries", "upstreams", "tokens", "identity_providers", "sign_in_rules"];
    let ids =
        collections.map(|name| project.list(name).into_iter().map(|mut object| object["id"].take()).collect::<Value>());
    json!([ids, request(&project.sandbox, &project.token(), "GET", "/api/v1/gitlab", &Value::Null)])
}

/// Gives Terraform the first or the second secrets, and starts an upstream that takes this password.
fn use_secrets(project: &TerraformFixture, number: usize) -> Process {
    project.sandbox.set("TF_VAR_internal_password", PASSWORDS[number]);
    project.sandbox.set("TF_VAR_runner_token", RUNNER_TOKENS[number]);
    project.sandbox.set("TF_VAR_chat_url", CHAT_URLS[number]);
    let images = "--image payments/app:1=1:1KiB --image payments/app:2=2:1KiB";
    let upstream = project.sandbox.start(
        "upstream",
        &format!("roadstead-loadtest upstream --basic-auth roadstead:{} {images}", PASSWORDS[number]),
    );
    upstream.printed_line("ready");
    upstream
}

fn pull(project: &TerraformFixture, tag: u32) -> u16 {
    let prefix = project.named("registries", "ci")["pull_prefix"].take();
    let path = format!("/v2/{}/payments/app/manifests/{tag}", prefix.as_str().unwrap());
    request(&project.sandbox, &project.token(), "GET", &path, &Value::Null).0
}

fn is_reader(project: &TerraformFixture, token: &str) -> bool {
    request(&project.sandbox, token, "GET", "/api/v1/whoami", &Value::Null).1.contains(r#""role":"reader""#)
}

fn create(project: &TerraformFixture) -> String {
    let shown = project.terraform("plan -out=saved.plan") + &project.terraform("apply saved.plan");
    project.terraform("plan -detailed-exitcode");

    let registry = project.named("registries", "ci");
    assert_contains(&shown, &format!("pull_prefix = {}", registry["pull_prefix"]));
    assert_eq!(project.upstreams_of("ci"), ["internal", "docker-hub", "quay"]);
    assert_eq!(pull(project, 1), 200);
    assert!(is_reader(project, RUNNER_TOKENS[0]));

    assert_eq!(fields(project.named("upstreams", "quay")["filters"].as_array().unwrap(), "tag"), ["", "latest"]);
    let rules = project.get(&format!("/api/v1/groups/{}/rules", registry["group_id"]));
    assert_eq!(fields(rules.as_array().unwrap(), "image"), ["docker.io/**"]);
    assert_eq!(project.get("/api/v1/groups/payments/teams")["teams"]["checkout"][1], "token:runners");
    assert_eq!(project.get("/api/v1/groups/payments/webhooks")[0]["teams"], json!(["checkout"]));
    let warm_up = project.get(&format!("/api/v1/registries/{}/warm_up", registry["id"]));
    assert_eq!(warm_up["platforms"], json!(["linux/amd64", "linux/arm64"]));
    let policy = project.get("/api/v4/groups/payments/-/virtual_registries/cleanup/policy");
    assert_eq!(json!([policy["enabled"], policy["keep_n_days_after_download"]]), json!([true, 60]));
    assert_eq!(project.list("sign_in_rules")[0]["claims"], json!({ "repository": "example/payments-*" }));
    assert_eq!(project.get("/api/v1/gitlab")["rules"][0]["group_id"], registry["group_id"]);

    shown
}

fn change_the_order(project: &TerraformFixture) {
    let (hub, quay) = ("    data.roadstead_upstream.docker_hub.id,\n", "    roadstead_upstream.quay.id,\n");
    project.edit(&format!("{hub}{quay}"), &format!("{quay}{hub}"));
    assert_contains(&project.apply(), "0 added, 1 changed, 0 destroyed");
    assert_eq!(project.upstreams_of("ci"), ["internal", "quay", "docker-hub"]);
}

fn rotate_the_secrets(project: &TerraformFixture) -> String {
    project.edit("_wo_version = 1", "_wo_version = 2");
    let shown = project.apply();
    assert_eq!(pull(project, 2), 200);
    assert_eq!(RUNNER_TOKENS.map(|token| is_reader(project, token)), [false, true]);
    shown
}

fn import_what_was_made_by_hand(project: &TerraformFixture) {
    project.sandbox.run("roadstead registry create release --group payments");
    let block = "resource \"roadstead_registry\" \"release\" {\ngroup_id = roadstead_group.payments.id\nname = \"release\"\nupstream_ids = []\n}";
    project.edit("output \"", &format!("{block}\noutput \""));
    project.terraform("import roadstead_registry.release release");
    project.terraform("plan -detailed-exitcode");
}

fn revert_changes_by_hand(project: &TerraformFixture) -> String {
    project.api("PATCH", &project.path_of("upstreams", "internal"), json!({ "url": "https://elsewhere.example" }));
    project.api(
        "PATCH",
        &project.path_of("registries", "ci"),
        json!({ "anonymous_pull": true, "open_shared_upstreams": true }),
    );
    project.api("DELETE", &format!("{V4}/upstreams/{}", project.named("upstreams", "quay")["id"]), Value::Null);
    project.api(
        "DELETE",
        &format!("/api/v1/identity_providers/{}", project.list("identity_providers")[0]["id"]),
        Value::Null,
    );

    let plan = project.terraform_ends_with(2, "plan -detailed-exitcode");
    let words = plan.split_whitespace().collect::<Vec<_>>().join(" ");
    for difference in [r#"url = "https://elsewhere.example"#, "anonymous_pull = true -> false", "3 to add, 2 to change"]
    {
        assert_contains(&words, difference);
    }

    let shown = plan + &project.apply();
    assert_eq!(project.upstreams_of("ci"), ["internal", "quay", "docker-hub"]);
    assert_eq!(project.named("registries", "ci")["anonymous_pull"], false);
    assert_eq!(pull(project, 1), 200, "the password is sent again with the address");
    shown
}

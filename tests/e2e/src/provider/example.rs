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
    let world = TerraformFixture::start();
    world
        .sandbox
        .run(&format!("cp {} .; terraform fmt -check", repository("clients/terraform/example/main.tf").display()));
    for (name, value) in
        [("TF_VAR_internal_url", "http://127.0.0.1:5000"), ("TF_LOG", "trace"), ("TF_LOG_PATH", "terraform.log")]
    {
        world.sandbox.set(name, value);
    }
    let before = configuration(&world);

    let upstream = use_secrets(&world, 0);
    let mut shown = create(&world);
    change_the_order(&world);

    drop(upstream);
    let _upstream = use_secrets(&world, 1);
    shown += &rotate_the_secrets(&world);

    import_what_was_made_by_hand(&world);
    shown += &revert_changes_by_hand(&world);

    shown += &world.sandbox.run("cat terraform.tfstate terraform.log logs/roadstead; python3 -m zipfile -e saved.plan plan; cat plan/tf{plan,state}");
    for secret in [&PASSWORDS[..], &RUNNER_TOKENS, &CHAT_URLS, &[&world.token()]].concat() {
        assert!(!shown.contains(secret), "an output or a file contains {secret}");
    }

    world.terraform("destroy -auto-approve");
    assert_eq!(configuration(&world), before);
}

fn configuration(world: &TerraformFixture) -> Value {
    let collections = ["groups", "registries", "upstreams", "tokens", "identity_providers", "claim_rules"];
    let ids =
        collections.map(|name| world.list(name).into_iter().map(|mut object| object["id"].take()).collect::<Value>());
    json!([ids, request(&world.sandbox, &world.token(), "GET", "/api/v1/gitlab", &Value::Null)])
}

/// Gives Terraform the first or the second secrets, and starts an upstream that takes this password.
fn use_secrets(world: &TerraformFixture, number: usize) -> Process {
    world.sandbox.set("TF_VAR_internal_password", PASSWORDS[number]);
    world.sandbox.set("TF_VAR_runner_token", RUNNER_TOKENS[number]);
    world.sandbox.set("TF_VAR_chat_url", CHAT_URLS[number]);
    let images = "--image payments/app:1=1:1KiB --image payments/app:2=2:1KiB";
    let upstream = world.sandbox.start(
        "upstream",
        &format!("roadstead-loadtest upstream --basic-auth roadstead:{} {images}", PASSWORDS[number]),
    );
    upstream.printed_line("ready");
    upstream
}

fn pull(world: &TerraformFixture, tag: u32) -> u16 {
    let prefix = world.named("registries", "ci")["pull_prefix"].take();
    let path = format!("/v2/{}/payments/app/manifests/{tag}", prefix.as_str().unwrap());
    request(&world.sandbox, &world.token(), "GET", &path, &Value::Null).0
}

fn is_reader(world: &TerraformFixture, token: &str) -> bool {
    request(&world.sandbox, token, "GET", "/api/v1/whoami", &Value::Null).1.contains(r#""role":"reader""#)
}

fn create(world: &TerraformFixture) -> String {
    let shown = world.terraform("plan -out=saved.plan") + &world.terraform("apply saved.plan");
    world.terraform("plan -detailed-exitcode");

    let registry = world.named("registries", "ci");
    assert_contains(&shown, &format!("pull_prefix = {}", registry["pull_prefix"]));
    assert_eq!(world.upstreams_of("ci"), ["internal", "docker-hub", "quay"]);
    assert_eq!(pull(world, 1), 200);
    assert!(is_reader(world, RUNNER_TOKENS[0]));

    assert_eq!(fields(world.named("upstreams", "quay")["filters"].as_array().unwrap(), "tag"), ["", "latest"]);
    let rules = world.get(&format!("/api/v1/groups/{}/rules", registry["group_id"]));
    assert_eq!(fields(rules.as_array().unwrap(), "image"), ["docker.io/**"]);
    assert_eq!(world.get("/api/v1/groups/payments/teams")["teams"]["checkout"][1], "token:runners");
    assert_eq!(world.get("/api/v1/groups/payments/webhooks")[0]["teams"], json!(["checkout"]));
    let warm_up = world.get(&format!("/api/v1/registries/{}/warm_up", registry["id"]));
    assert_eq!(warm_up["platforms"], json!(["linux/amd64", "linux/arm64"]));
    let policy = world.get("/api/v4/groups/payments/-/virtual_registries/cleanup/policy");
    assert_eq!(json!([policy["enabled"], policy["keep_n_days_after_download"]]), json!([true, 60]));
    assert_eq!(world.list("claim_rules")[0]["claims"], json!({ "repository": "example/payments-*" }));
    assert_eq!(world.get("/api/v1/gitlab")["rules"][0]["group_id"], registry["group_id"]);

    shown
}

fn change_the_order(world: &TerraformFixture) {
    let (hub, quay) = ("    data.roadstead_upstream.docker_hub.id,\n", "    roadstead_upstream.quay.id,\n");
    world.edit(&format!("{hub}{quay}"), &format!("{quay}{hub}"));
    assert_contains(&world.apply(), "0 added, 1 changed, 0 destroyed");
    assert_eq!(world.upstreams_of("ci"), ["internal", "quay", "docker-hub"]);
}

fn rotate_the_secrets(world: &TerraformFixture) -> String {
    world.edit("_wo_version = 1", "_wo_version = 2");
    let shown = world.apply();
    assert_eq!(pull(world, 2), 200);
    assert_eq!(RUNNER_TOKENS.map(|token| is_reader(world, token)), [false, true]);
    shown
}

fn import_what_was_made_by_hand(world: &TerraformFixture) {
    world.sandbox.run("roadstead registry create release --group payments");
    let block = "resource \"roadstead_registry\" \"release\" {\ngroup_id = roadstead_group.payments.id\nname = \"release\"\nupstream_ids = []\n}";
    world.edit("output \"", &format!("{block}\noutput \""));
    world.terraform(&format!("import roadstead_registry.release {}", world.named("registries", "release")["id"]));
    world.terraform("plan -detailed-exitcode");
}

fn revert_changes_by_hand(world: &TerraformFixture) -> String {
    world.api("PATCH", &world.path_of("upstreams", "internal"), json!({ "url": "https://elsewhere.example" }));
    world.api(
        "PATCH",
        &world.path_of("registries", "ci"),
        json!({ "anonymous_pull": true, "open_shared_upstreams": true }),
    );
    world.api("DELETE", &format!("{V4}/upstreams/{}", world.named("upstreams", "quay")["id"]), Value::Null);
    world.api(
        "DELETE",
        &format!("/api/v1/identity_providers/{}", world.list("identity_providers")[0]["id"]),
        Value::Null,
    );

    let plan = world.terraform_ends_with(2, "plan -detailed-exitcode");
    let words = plan.split_whitespace().collect::<Vec<_>>().join(" ");
    for difference in [r#"url = "https://elsewhere.example"#, "anonymous_pull = true -> false", "3 to add, 2 to change"]
    {
        assert_contains(&words, difference);
    }

    let shown = plan + &world.apply();
    assert_eq!(world.upstreams_of("ci"), ["internal", "quay", "docker-hub"]);
    assert_eq!(world.named("registries", "ci")["anonymous_pull"], false);
    assert_eq!(pull(world, 1), 200, "the password is sent again with the address");
    shown
}

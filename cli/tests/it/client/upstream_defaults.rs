//! Every interface creates the same upstream from the same input, and none applies a default later.

use roadstead_testkit::Roadstead;
use serde_json::{Map, Value, json};

use super::console::Console;
use crate::test_env::TestEnv;
use crate::web::browser::Browser;

const DAY: u64 = 86_400;

/// What the user gives, and the `auth`, TTL, `host_only` and `hardened` that the upstream gets.
fn cases() -> Vec<(Map<String, Value>, Value)> {
    let ecr = |account: u8| format!("https://{account:012}.dkr.ecr.eu-west-1.amazonaws.com");
    let cases = [
        ("plain", "https://plain.example".to_owned(), json!({}), json!(["password", 1, true, false])),
        ("own", "https://own.example".to_owned(), json!({ "owns": ["own/**"] }), json!(["password", 1, false, false])),
        (
            "chosen",
            "https://chosen.example".to_owned(),
            json!({ "owns": ["chosen/**"], "ttl_seconds": DAY }),
            json!(["password", DAY, false, false]),
        ),
        (
            "mirror",
            "https://mirror.example".to_owned(),
            json!({ "owns": ["mirrored/**"], "stands_for": "other.example" }),
            json!(["password", 1, false, false]),
        ),
        ("public", "https://quay.io".to_owned(), json!({}), json!(["password", 1, true, false])),
        ("searched", "https://ghcr.io".to_owned(), json!({ "host_only": false }), json!(["password", 1, false, false])),
        ("machine", ecr(1), json!({}), json!(["aws", 1, true, false])),
        ("basic", ecr(2), json!({ "auth": "password" }), json!(["password", 1, true, false])),
        ("login", ecr(3), json!({ "username": "AWS" }), json!(["password", 1, true, false])),
        ("keys", ecr(4), json!({ "username": "AKIAEXAMPLE" }), json!(["aws", 1, true, false])),
        ("catalogue", "https://dhi.io".to_owned(), json!({ "username": "me" }), json!(["password", 1, true, true])),
    ];

    let complete = |(name, url, mut given, expected): (&str, String, Value, Value)| {
        given["name"] = json!(name);
        given["url"] = json!(url);
        (given.as_object().unwrap().clone(), expected)
    };
    cases.into_iter().map(complete).collect()
}

/// A value as it is typed into a flag or a form.
fn typed(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => typed(&items[0]),
        other => other.to_string(),
    }
}

/// All cases as `[[upstream]]` tables.
fn tables() -> String {
    let mut lines = Vec::new();
    for (given, _) in cases() {
        lines.push("[[upstream]]".to_owned());
        for (name, value) in &given {
            lines.push(match name.as_str() {
                "ttl_seconds" => format!("ttl = '{value}s'"),
                "username" => format!("username = {value}\npassword_file = 'password'"),
                _ => format!("{name} = {value}"),
            });
        }
    }
    lines.join("\n")
}

/// Starts a server that reaches no registry and no cloud: it has keys of its own, and its proxy refuses connections.
fn start(env: TestEnv, args: &[&str]) -> Console {
    env.write("password", "hunter2");
    let mut serve = env.serve(args);
    serve.env("HTTPS_PROXY", "http://127.0.0.1:1").env("AWS_ACCESS_KEY_ID", "id").env("AWS_SECRET_ACCESS_KEY", "key");
    Console { roadstead: Roadstead::start(serve), env }
}

async fn empty_server() -> Console {
    let env = TestEnv::new().await;
    let upstream = env.upstream_arg();
    start(env, &["--upstream", &upstream])
}

async fn configured_server() -> Console {
    let env = TestEnv::new().await;
    let file = env.write("serve.toml", &tables());
    start(env, &["--config", &file])
}

fn chosen(console: &Console, given: &Map<String, Value>) -> Value {
    let stored = console.json(&["upstream", "show", &typed(&given["name"])]);
    assert_eq!(stored["fall_through"], stored["hardened"], "{given:?}");
    json!(["auth", "ttl_seconds", "host_only", "hardened"].map(|name| &stored[name]))
}

#[track_caller]
fn assert_as_expected(console: &Console) {
    for (given, expected) in cases() {
        assert_eq!(chosen(console, &given), expected, "{given:?}");
    }
}

/// The values that a browser submits for the drop-down lists of a form that the user has not touched.
fn untouched_lists(html: &str) -> Vec<(String, String)> {
    let after = |text: &str, start: &str| text.split_once(start).unwrap().1.split_once('"').unwrap().0.to_owned();

    let mut values = Vec::new();
    for rest in html.split("<select").skip(1) {
        let (list, _) = rest.split_once("</select>").unwrap();
        let options: Vec<_> = list.split("<option").skip(1).collect();
        let shown = options.iter().find(|option| option.contains("\" selected>")).unwrap_or(&options[0]);
        values.push((after(list, " name=\""), after(shown, "value=\"")));
    }
    values
}

#[tokio::test(flavor = "multi_thread")]
async fn through_the_api() {
    let console = empty_server().await;
    for (mut given, _) in cases() {
        given.insert("group_id".to_owned(), json!(1));
        if given.contains_key("username") {
            given.insert("password".to_owned(), json!("hunter2"));
        }

        let request = console.env.client.post(format!("{}/api/v1/upstreams", console.roadstead.url));
        let request = request.bearer_auth(console.env.admin_token()).header("content-type", "application/json");
        let response = request.body(json!(given).to_string()).send().await.unwrap();
        assert_eq!(response.status(), 201, "{}", response.text().await.unwrap());
    }
    assert_as_expected(&console);
}

#[tokio::test(flavor = "multi_thread")]
async fn host_only_is_not_shown_while_owned_names_override_it() {
    let console = Console::new().await;
    let shown = || console.does(&["upstream", "show", "local"]) + &console.does(&["upstream", "list"]);

    console.does(&["upstream", "update", "local", "--host-only", "--yes"]);
    assert!(shown().contains("(by host)") && shown().contains("host only"), "{}", shown());

    console.does(&["upstream", "update", "local", "--owns", "platform/**", "--yes"]);
    assert!(!shown().contains("(by host)") && !shown().contains("host only"), "{}", shown());
}

#[tokio::test(flavor = "multi_thread")]
async fn through_the_command() {
    let console = empty_server().await;
    for (given, _) in cases() {
        let mut words =
            vec![format!("upstream create {} {} --no-test --yes", typed(&given["name"]), typed(&given["url"]))];
        for (name, value) in &given {
            match name.as_str() {
                "name" | "url" => {}
                "ttl_seconds" => words.push(format!("--ttl {value}s")),
                "username" => words.push(format!("--username {} --password-file password", typed(value))),
                _ => words.push(format!("--{} {}", name.replace('_', "-"), typed(value))),
            }
        }
        console.does(&words.join(" ").split(' ').collect::<Vec<_>>());
    }
    assert_as_expected(&console);

    // The same command finds the upstream again, although only the server has chosen its sign-in.
    let url = typed(&console.json(&["upstream", "show", "machine"])["url"]);
    assert!(console.does(&["upstream", "create", "machine", &url]).contains("upstream already exists"));

    console.does(&["upstream", "update", "plain", "--owns", "plain/**", "--yes"]);
    console.does(&["upstream", "update", "own", "--owns", "", "--yes"]);
    console.does(&["upstream", "update", "basic", "--description", "changed"]);
    assert_as_expected(&console);
}

#[tokio::test(flavor = "multi_thread")]
async fn through_the_form() {
    let console = empty_server().await;
    let admin = Browser::admin(&console.env, &console.roadstead).await;
    let untouched = untouched_lists(&admin.open("/ui/registries/1/add").await.html);
    assert!(untouched.iter().any(|(name, _)| name == "ttl_seconds"), "{untouched:?}");

    for (given, _) in cases() {
        let entered: Vec<_> = given.iter().map(|(name, value)| (name.clone(), typed(value))).collect();
        let kept = untouched.iter().filter(|(name, _)| !given.contains_key(name));
        let mut form: Vec<_> = kept.chain(&entered).map(|(name, value)| (name.as_str(), value.as_str())).collect();
        form.extend([("action", "force"), ("accept_hazards", "all")]);
        if given.contains_key("username") {
            form.push(("password", "hunter2"));
        }

        let page = admin.send("/ui/registries/1/add", &form).await;
        assert_eq!(page.status, 303, "{given:?}: {}", page.html);
    }
    assert_as_expected(&console);
}

#[tokio::test(flavor = "multi_thread")]
async fn through_apply_and_export() {
    let console = empty_server().await;
    console.env.write("declared.toml", &tables());
    console.does(&["apply", "-f", "declared.toml", "--yes"]);
    assert_as_expected(&console);

    console.env.write("exported.toml", &console.does(&["export"]));
    console.does(&["upstream", "update", "plain", "--description", "changed"]);
    assert!(console.does(&["apply", "-f", "exported.toml"]).starts_with("~ upstream plain: description"));
    for file in ["declared.toml", "exported.toml"] {
        assert!(!console.does(&["apply", "-f", file]).contains("~ upstream "), "{file}");
    }

    // A key that the file omits keeps its value, whatever its default is.
    console.does(&["upstream", "update", "own", "--ttl", "5m"]);
    console.does(&["upstream", "update", "plain", "--host-only", "false", "--yes"]);
    assert!(!console.does(&["apply", "-f", "declared.toml"]).contains("~ upstream "));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_without_fall_through_keeps_the_behaviour_of_a_hardened_upstream() {
    let console = empty_server().await;
    let table =
        |name, hardened| format!("[[upstream]]\nname = '{name}'\nurl = 'https://{name}'\nhardened = {hardened}\n");
    console.env.write("exported.toml", &(table("catalogue.example", true) + &table("dhi.io", false)));

    console.does(&["apply", "-f", "exported.toml"]);

    assert_eq!(console.json(&["upstream", "show", "catalogue.example"])["fall_through"], true);
    assert_eq!(console.json(&["upstream", "show", "dhi.io"])["fall_through"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn through_the_configuration_file() {
    let console = configured_server().await;
    for (given, mut expected) in cases() {
        // The file lists the lookup order, so `host_only` is on only for private names after a public registry.
        let has_private_names = given.contains_key("username") || typed(&given["url"]).contains("amazonaws.com");
        expected[2] = json!(has_private_names);
        assert_eq!(chosen(&console, &given), expected, "{given:?}");
    }

    // The file does not set this TTL, so the change is no difference from the file.
    console.does(&["upstream", "update", "own", "--ttl", "5m"]);
    console.roadstead.stop();
    let console = start(console.env, &["--config", "serve.toml"]);
    assert_eq!(console.json(&["upstream", "show", "own"])["ttl_seconds"], 300);
    let printed = console.roadstead.printed_so_far();
    assert!(!printed.contains("differ from the stored ones"), "{printed}");
}

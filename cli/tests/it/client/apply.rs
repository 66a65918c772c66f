//! Tests `apply` and `export`.

use roadstead_synthetic::registry::{Auth, Credentials};

use super::console::{Console, said};

const FILE: &str = "
[[upstream]]
name = 'local'
url = 'URL'

[[upstream]]
name = 'second'
url = 'URL/second'
ttl = '90m'
username = 'me'
password_env = 'SECOND_PASSWORD'
on_error = 'next'
owns = ['platform/**']
filters = [{ effect = 'deny', image = 'secret/**' }]

[[registry]]
name = 'all'
upstreams = ['second', 'local']

[[registry]]
name = 'ci'
description = 'for jobs'
anonymous_pull = true
upstreams = ['second']
";

/// Runs `apply` with the password in the environment.
fn apply(console: &Console, args: &[&str]) -> String {
    let mut command = console.command(&[&["apply", "-f", "roadstead.toml", "--yes"], args].concat());
    command.env("SECOND_PASSWORD", "hunter2");
    let said = said(command);
    assert_eq!(said.code, Some(0), "{said:?}");
    assert!(!said.out.contains("hunter2"), "{said:?}");
    said.out
}

async fn declared() -> Console {
    let console = Console::new().await;
    console.env.write("roadstead.toml", &FILE.replace("URL", &console.env.upstream.url()));
    console
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_creates_the_declared_resources_once() {
    let console = declared().await;
    let expected = [
        "+ registry ci",
        "+ upstream second: ",
        "+ registry all: upstream second",
        "~ registry all: upstream second is number 1",
        "+ registry ci: upstream second",
    ];
    let planned = apply(&console, &["--dry-run"]);
    assert!(planned.lines().zip(expected).all(|(line, expected)| line.starts_with(expected)), "{planned}");
    assert!(planned.contains("from the environment variable SECOND_PASSWORD, to http://127.0.0.1:"), "{planned}");
    assert_eq!(console.json(&["registry", "list"]).as_array().unwrap().len(), 1, "a dry run makes nothing");

    let done = apply(&console, &[]);
    assert!(done.lines().zip(expected).all(|(line, expected)| line.starts_with(expected)), "{done}");
    let registries = console.json(&["registry", "list"]);
    assert_eq!((&registries[1]["name"], &registries[1]["anonymous_pull"]), (&"ci".into(), &true.into()));
    let upstream = console.json(&["upstream", "show", "second"]);
    assert_eq!((&upstream["ttl_seconds"], &upstream["username"]), (&5400.into(), &"me".into()));
    assert_eq!(upstream["registry_upstreams"].as_array().unwrap().len(), 2);
    assert_eq!(upstream["filters"][0]["image"], "secret/**");
    assert_eq!(upstream["created_at"], upstream["updated_at"], "it was never there without its rules");

    assert_eq!(apply(&console, &[]), "Nothing to do.\n");
    // No password has to be sent, so the variable may be missing.
    assert_eq!(console.does(&["apply", "-f", "roadstead.toml"]), "Nothing to do.\n");
    assert!(apply(&console, &["--rotate-passwords", "--dry-run"]).contains("the password is sent again"));
}

#[tokio::test(flavor = "multi_thread")]
async fn applying_an_export_changes_nothing() {
    let console = declared().await;
    apply(&console, &[]);
    let exported = console.does(&["export"]);
    assert!(exported.contains("name = \"second\"") && !exported.contains("hunter2"), "{exported}");
    console.env.write("exported.toml", &exported);
    assert_eq!(console.does(&["apply", "-f", "exported.toml", "--prune"]), "Nothing to do.\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn undeclared_resources_are_deleted_only_with_prune() {
    let console = declared().await;
    apply(&console, &[]);
    console.does(&["registry", "create", "foreign", "--group", "another/group"]);
    let url = console.env.upstream.url();
    console.env.write(
        "less.toml",
        &format!("[[upstream]]\nname = 'second'\nurl = '{url}/second'\n[[registry]]\nname = 'ci'\n"),
    );

    let refused = console.types(&["apply", "-f", "less.toml", "--prune"]);
    assert_eq!(refused.code, Some(1));
    assert!(refused.out.contains("- registry default/all\n"), "{refused:?}");
    assert!(
        refused.err.contains("nothing was changed. This plan deletes") && refused.err.contains("--yes"),
        "{refused:?}"
    );
    assert_eq!(console.json(&["registry", "list"]).as_array().unwrap().len(), 3);

    console.does(&["apply", "-f", "less.toml", "--prune", "--yes"]);
    let names = |noun: &str| {
        let listed = console.json(&[noun, "list"]);
        listed.as_array().unwrap().iter().map(|entry| entry["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(
        (names("registry"), names("upstream")),
        (vec!["ci".to_owned(), "foreign".to_owned()], vec!["second".to_owned()])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn address_and_filters_are_applied_together() {
    let console = declared().await;
    apply(&console, &[]);
    let url = console.env.upstream.url();
    let moved = |image: &str| {
        let rules = format!("filters = [{{ effect = 'deny', image = '{image}' }}]");
        console.env.write("moved.toml", &format!("[[upstream]]\nname = 'second'\nurl = '{url}/third'\n{rules}\n"));
    };
    let shown = || console.json(&["upstream", "show", "second"]);
    moved("Secret/**");
    let refused = console.fails(64, &["apply", "-f", "moved.toml", "--dry-run"]);
    assert!(refused.contains("filter 1: image contains a character that is not allowed"), "{refused}");

    // The client accepts this configuration and the server rejects it. Nothing may be applied.
    moved("secret/**");
    let text = std::fs::read_to_string(console.env.path("moved.toml")).unwrap();
    console.env.write("closed.toml", &text.replace(&url, "http://10.0.0.1"));
    let before = shown();
    let refused = console.fails(1, &["apply", "-f", "closed.toml"]);
    assert!(refused.contains("Nothing was changed") && refused.contains("cannot apply `~ upstream"), "{refused}");
    assert_eq!(shown(), before);

    console.does(&["apply", "-f", "moved.toml"]);
    let after = shown();
    assert_eq!((&after["url"], &after["username"]), (&format!("{url}/third").into(), &serde_json::Value::Null));
}

#[tokio::test(flavor = "multi_thread")]
async fn upstreams_with_the_same_name_are_not_exported() {
    let console = declared().await;
    apply(&console, &[]);
    // Only GitLab's API accepts a name twice.
    let url = format!("{}/api/v4/virtual_registries/container/upstreams/2?name=local", console.roadstead.url);
    let renamed = console.env.client.patch(url).bearer_auth(console.env.admin_token()).send().await.unwrap();
    assert_eq!(renamed.status(), 200);
    let refused = console.types(&["export"]);
    assert_eq!((refused.code, &*refused.out), (Some(1), ""));
    assert!(
        refused.err.contains("upstream local is ambiguous, because upstreams 1 and 2 both have this name"),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maintainer_of_another_group_gets_a_hint_to_set_the_group() {
    let console = declared().await;
    console.does(&["registry", "create", "theirs", "--group", "a/b"]);
    let made = console.json(&["token", "create", "pipeline", "--role", "maintainer", "--group", "a/b"]);
    console.env.write("ours.toml", "[[registry]]\nname = 'ci'\n");
    let apply = |file: &str| {
        let mut command = console.command(&["apply", "-f", file]);
        command.env("ROADSTEAD_TOKEN", made["token"].as_str().unwrap());
        said(command)
    };
    let refused = apply("ours.toml");
    assert!(refused.code == Some(1) && refused.err.contains("set `group = \"a/b\"`"), "{refused:?}");
    console.env.write("ours.toml", "[[registry]]\ngroup = 'a/b'\nname = 'ci'\n");
    assert!(apply("ours.toml").out.contains("+ registry a/b/ci"));
}

#[tokio::test(flavor = "multi_thread")]
async fn long_credentials_with_line_breaks_are_applied_exported_and_shown_in_one_line() {
    let console = Console::new().await;
    let [username, password] = ["a\nbc", "\"\n\tx"].map(|text| text.repeat(4096));
    console.env.upstream.set_auth(Auth::Basic(Credentials::new(&username, &password)));
    console.env.write("key.json", &format!("{password}\n"));
    let url = console.env.upstream.url();
    let account = format!("username = {username:?}\npassword_file = 'key.json'\ntoken_host = 'git.example'");
    console.env.write("roadstead.toml", &format!("[[upstream]]\nname = 'local'\nurl = '{url}'\n{account}"));

    for text in [apply(&console, &[]), console.does(&["upstream", "list"])] {
        assert!(text.contains("a?bc…") && text.contains("git.example") && text.len() < 1000, "{text}");
    }
    console.does(&["upstream", "test", "local"]);
    console.env.write("roadstead.toml", &console.does(&["export"]));
    assert_eq!(apply(&console, &[]), "Nothing to do.\n");
}

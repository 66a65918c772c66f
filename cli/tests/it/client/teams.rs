//! Groups, and the commands of the page about a second team.

use std::path::Path;
use std::process::Command;

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Upstream};

use super::console::{Console, said};
use crate::test_env::{REPOSITORY, TAG, TestEnv};
use roadstead_testkit::Roadstead;

const PAGE: &str = include_str!("../../../../docs/guides/groups.md");

/// Runs all `roadstead` commands of the page in one shell of the administrator.
fn run_page(console: &Console, private_registry: &str) -> String {
    let commands =
        PAGE.lines().filter_map(|line| line.strip_prefix("$ ")).filter(|line| line.starts_with("roadstead "));
    let script = commands.collect::<Vec<_>>().join("\n").replace("https://registry.team-b.example", private_registry);
    // The page's rules name Docker Hub, for which this server has only a stand-in at another host.
    let script = script.replace("rule create", "rule create --yes");
    let roadstead = console.command(&[]);
    let mut shell = Command::new("/bin/sh");
    shell.args(["-ec", &script]).current_dir(console.env.path("")).env_clear();
    shell.envs(roadstead.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let directory = Path::new(roadstead.get_program()).parent().unwrap();
    shell.env("PATH", format!("{}:{}", directory.display(), std::env::var("PATH").unwrap()));
    let output = said(shell);
    assert_eq!(output.code, Some(0), "{output:?}");
    output.out
}

#[tokio::test(flavor = "multi_thread")]
async fn the_documented_commands_give_a_team_its_own_images() {
    let env = TestEnv::new().await;
    let hub = format!("docker-hub={}", env.upstream.url());
    let roadstead = Roadstead::start(env.serve(&["--upstream", &hub, "--anonymous-pull", "false"]));
    let console = Console { env, roadstead };
    let auth = Auth::Basic(Credentials { user: "robot".into(), password: "secret".into() });
    let private = Upstream::start(Config { auth, ..Config::default() }).await.unwrap();
    private.push("team-b/app", "1.0", &Image::builder(2).layers(&[10]).build());
    console.env.write("robot.password", "secret");
    let printed = run_page(&console, &private.url());
    assert!(printed.contains("/team-b_all\"]"), "containerd is configured for the registry of the team: {printed}");

    let ours = std::fs::read_to_string(console.env.path("team-b-ci.token")).unwrap();
    let theirs = console.json(&["token", "create", "first-team"])["token"].as_str().unwrap().to_owned();
    let public = format!("{REPOSITORY}/manifests/{TAG}");
    for (token, registry, image, is_served) in [
        (ours.trim(), 2, "team-b/app/manifests/1.0", true),
        (ours.trim(), 2, &public, true),
        (ours.trim(), 1, &public, false),
        (&theirs, 1, &public, true),
        (&theirs, 2, "team-b/app/manifests/1.0", false),
        (&theirs, 1, "team-b/app/manifests/1.0", false),
    ] {
        let url = format!("{}/v2/virtual_registries/container/{registry}/{image}", console.roadstead.url);
        let response = console.env.client.get(url).basic_auth("ci", Some(token)).send().await.unwrap();
        assert_eq!(response.status().is_success(), is_served, "{image} of registry {registry}: {response:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_admins_create_groups_and_each_only_once() {
    let console = Console::new().await;
    assert_eq!(console.json(&["group", "create", "a/b", "--registry", "ci"])["path"], "a/b");
    assert_eq!(console.json(&["registry", "list", "--group", "a/b"])[0]["name"], "ci");
    assert!(console.fails(1, &["group", "create", "a/b"]).contains("it already exists"));
    assert!(console.fails(1, &["group", "create", "a b"]).contains("cannot create group `a b`"));
    let token = console.json(&["token", "create", "lead", "--group", "a/b", "--role", "maintainer"]);
    console.env.write("token", token["token"].as_str().unwrap());
    assert!(console.fails(1, &["group", "create", "c", "--token-file", "token"]).contains("role is too low"));
    assert_eq!(console.json(&["group", "list"]).as_array().unwrap().len(), 2);
    assert!(!console.does(&["group", "list", "--token-file", "token"]).contains("default"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_deleted_once_it_is_empty() {
    let console = Console::new().await;
    console.does(&["group", "create", "a/b", "--registry", "ci"]);
    assert!(console.fails(1, &["group", "delete", "a/b"]).contains("still has registries"));
    console.does(&["registry", "delete", "ci", "--yes"]);
    console.does(&["group", "delete", "a/b"]);
    assert!(!console.does(&["group", "list"]).contains("a/b"));
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_group_asks_about_what_is_deleted_with_it() {
    let console = Console::new().await;
    console.does(&["group", "create", "shop"]);
    console.does(&["team", "create", "web", "web/**", "--group", "shop"]);
    console.does(&["rule", "create", "deny quay.io/**", "--group", "shop", "--yes"]);
    let delete = ["group", "delete", "shop"];
    assert!(console.fails(1, &delete).contains("still has registries"), "a refusal needs no question");
    console.does(&["registry", "delete", "shop", "--yes"]);

    let question = console.fails(1, &delete);

    assert!(question.contains("This also deletes 1 team and 1 rule of group `shop`."), "{question}");
    assert!(console.does(&["team", "list", "--group", "shop"]).contains("web/**"));
    console.does(&["group", "delete", "shop", "--yes"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_what_is_missing() {
    let console = Console::new().await;

    for (command, missing, list) in [
        ("token create ci --group team-a", "group `team-a`", "group list"),
        ("token list --group team-a", "group `team-a`", "group list"),
        ("registry list --group 9", "group `9`", "group list"),
        ("upstream list --group a/b", "group `a/b`", "group list"),
        ("cache du --group team-a", "group `team-a`", "group list"),
        ("export --group team-a", "group `team-a`", "group list"),
        ("export --group 9", "group `9`", "group list"),
        ("registry delete 9", "registry `9`", "registry list"),
        ("upstream add a https://a.example --registry 9", "registry `9`", "registry list"),
        ("upstream link 9 --registry 1", "upstream `9`", "upstream list"),
        ("token revoke 9", "token `9`", "token list"),
        ("key retire 9", "signing key `9`", "key list"),
    ] {
        let refused = console.fails(1, &command.split(' ').collect::<Vec<_>>());
        assert!(refused.contains(missing) && refused.contains(&format!("`roadstead {list}`")), "{command}: {refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_is_told_which_group_manages_a_shared_upstream() {
    let console = Console::new().await;
    console.does(&["group", "create", "team-b"]);
    console.does(&["upstream", "link", "local", "--registry", "team-b"]);
    let token = console.json(&["token", "create", "lead", "--group", "team-b", "--role", "maintainer"]);
    console.env.write("token", token["token"].as_str().unwrap());
    let theirs = |args: &[&str]| console.types(&[args, &["--token-file", "token"]].concat());
    for command in [&["upstream", "update", "local", "--on-error", "next"][..], &["cache", "list", "local"]] {
        assert!(theirs(command).err.contains("upstream `local` belongs to group `default`"), "{command:?}");
    }
    for command in [&["cache", "list"][..], &["cache", "du"], &["image", "delete", REPOSITORY, "--yes"]] {
        let told = theirs(command);
        assert!(format!("{}{}", told.out, told.err).contains("omits `local` of group `default`"), "{told:?}");
    }
    let manifest = format!("{}/v2/team-b_all/{REPOSITORY}/manifests/{TAG}", console.roadstead.url);
    assert_eq!(console.env.client.get(manifest).send().await.unwrap().status(), 200);
    console.until(|| theirs(&["image", "list"]).out.contains(REPOSITORY)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_of_an_admin_reports_the_upstreams_of_all_teams() {
    let console = Console::new().await;
    console.does(&["group", "create", "team-b"]);
    console.does(&["upstream", "add", "closed", "http://127.0.0.1:1", "--registry", "team-b"]);
    console.fails(1, &["upstream", "test", "closed"]);
    assert!(console.types(&["doctor"]).out.contains("Upstream `closed` in group `team-b` is failing."));
    assert!(!console.types(&["doctor", "--registry", "all"]).out.contains("`closed`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_shows_the_group_that_it_would_create() {
    let console = Console::new().await;
    let file = console.env.write("file.toml", "[[registry]]\ngroup = 'team-b'\nname = 'ci'\n");
    assert!(console.does(&["apply", "-f", &file, "--dry-run"]).starts_with("+ group team-b\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_misses_a_team_or_a_token_only_by_its_case_is_refused() {
    let console = Console::new().await;
    console.secret(&["create", "runner"]);
    console.does(&["team", "create", "shop", "token:runner", "--yes"]);
    console.env.write("chat.url", "https://chat.example/hook");
    let rules = "[[group]]\npath = 'default'\nrules = [{ effect = 'deny', image = 'a.example/b', teams = ['Shop'] }]";
    console.env.write("rules.toml", rules);

    for (args, meant) in [
        (&["rule", "create", "deny a.example/b for Shop", "--yes"][..], "shop"),
        (&["rule", "create", "deny a.example/b for token:Runner", "--yes"], "token:runner"),
        (&["apply", "--file", "rules.toml", "--yes"], "shop"),
        (&["team", "create", "web", "token:RUN*", "--yes"], "token:runner"),
        (&["webhook", "create", "chat", "--team", "SHOP", "--yes"], "shop"),
    ] {
        let mut command = console.command(args);
        command.stdin(std::fs::File::open(console.env.path("chat.url")).unwrap());

        let refused = said(command);

        assert!(refused.code != Some(0) && refused.err.contains(&format!("from `{meant}` in case")), "{refused:?}");
    }
    assert!(!console.does(&["export"]).contains("a.example"));

    console.does(&["team", "create", "Shop", "acme/**", "--yes"]);
    console.does(&["apply", "--file", "rules.toml", "--yes"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_rule_never_misses_a_later_team_or_token_silently() {
    let console = Console::new().await;
    console.does(&["rule", "create", "deny a.example/b for Shop, token:CI", "--yes"]);

    let refused = console.fails(1, &["team", "create", "shop", "acme/**", "--yes"]);
    assert!(refused.contains("deny a.example/b") && refused.contains("`Shop` differs from `shop`"), "{refused}");

    console.secret(&["create", "ci"]);
    for team in ["Shop", "shop"] {
        console.does(&["team", "create", team, "token:absent", "--yes"]);
    }
    console.does(&["team", "delete", "Shop", "--yes"]);

    let status = console.types(&["status", "--output", "json"]).out;
    for expected in
        ["`token:CI` differs from `token:ci`", "`Shop` differs from `shop`", "token `absent`, which does not exist"]
    {
        assert!(status.contains(expected), "{expected}: {status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_finds_a_team_in_any_case() {
    let console = Console::new().await;
    console.does(&["team", "create", "ops", "token:admin", "--yes"]);

    assert!(console.does(&["audit", "--who", "team:Ops"]).contains("admin changed"));
}

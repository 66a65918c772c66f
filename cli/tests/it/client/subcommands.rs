//! Commands are a noun and a verb, and do one thing.

use serde_json::json;

use super::console::{Console, run_with_input, said};

#[tokio::test(flavor = "multi_thread")]
async fn a_team_is_created_updated_and_deleted() {
    let console = Console::new().await;
    console.does(&["team", "create", "shop", "acme/shop-*"]);
    assert!(console.fails(1, &["team", "create", "shop", "other"]).contains("already exists"));
    assert!(console.fails(1, &["team", "update", "shpo", "other"]).contains("there is no team `shpo`"));

    console.does(&["team", "update", "shop", "token:shop"]);
    assert_eq!(console.json(&["team", "show", "shop"])["teams"], json!({ "shop": ["token:shop"] }));

    console.does(&["team", "delete", "shop"]);
    assert_eq!(console.json(&["team", "list"])["teams"], json!({}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_for_an_unknown_team_needs_a_confirmation() {
    let console = Console::new().await;
    console.does(&["team", "create", "shop", "acme/shop-*"]);
    let create = |options: &[&str]| {
        run_with_input(console.command(&[&["webhook", "add", "chat"], options].concat()), "http://127.0.0.1:1/hook")
    };

    let refused = create(&["--team", "shpo"]);
    assert!(refused.code == Some(1) && refused.err.contains("`shpo`"), "{refused:?}");
    assert_eq!(console.json(&["webhook", "list"]), json!([]));
    assert_eq!(create(&["--team", "shop"]).code, Some(0));
    assert!(create(&["--url", "http://127.0.0.1:1/hook"]).err.contains("--url is the address of Roadstead"));
    assert!(create(&[]).err.contains("already exists"));

    assert_eq!(console.types(&["webhook", "update", "chat", "--team", "future"]).code, Some(1));
    console.does(&["webhook", "update", "chat", "--team", "future", "--moves", "--yes"]);
    let changed = &console.json(&["webhook", "list"])[0];
    assert_eq!((&changed["teams"], &changed["reports_moves"]), (&json!(["future"]), &json!(true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_is_created_like_another() {
    let console = Console::new().await;
    console.does(&["upstream", "add", "second", "http://127.0.0.1:1", "--yes"]);
    console.does(&["upstream", "move", "second", "1", "--yes"]);
    console.does(&["registry", "update", "all", "--official-images"]);

    let copy = console.json(&["registry", "create", "ci", "--from", "all"]);
    let upstreams = copy["registry_upstreams"].as_array().unwrap().iter().map(|link| link["upstream_id"].clone());
    assert_eq!(upstreams.collect::<Vec<_>>(), [json!(2), json!(1)]);
    assert_eq!(copy["official_images"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_team_lists_the_webhooks_and_rules_that_name_it() {
    let console = Console::new().await;
    for team in ["shop", "data"] {
        console.does(&["team", "create", team, &format!("acme/{team}-*")]);
        console.does(&["rule", "create", &format!("warn ** for {team}"), "--yes"]);
        let create = console.command(&["webhook", "create", &format!("{team}-chat"), "--team", team]);
        assert_eq!(run_with_input(create, "http://127.0.0.1:1/hook").code, Some(0));
    }
    assert_eq!(console.json(&["webhook", "show", "data-chat"])["teams"], json!(["data"]));

    let printed = console.does(&["team", "delete", "shop", "--yes"]);

    assert!(printed.contains("shop-chat") && printed.contains("warn ** for shop"), "{printed}");
    assert!(!printed.contains("data"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_rules_and_groups_can_be_shown() {
    let console = Console::new().await;
    console.does(&["token", "create", "ci", "--expires-in", "never"]);
    console.does(&["token", "create", "short-lived", "--expires", "30d"]);
    console.does(&["rule", "create", "warn **", "--reason", "a test", "--yes"]);

    let token = console.json(&["token", "show", "ci"]);
    assert_eq!((&token["name"], &token["expires_at"]), (&json!("ci"), &json!(null)));
    assert_eq!(console.json(&["rule", "view", "warn **"])["reason"], "a test");
    assert_eq!(console.json(&["group", "show", "default"])["id"], 1);

    console.does(&["sign-in", "create", "gitlab-job", "project=shop/**", "--issuer", "https://gitlab.example.com"]);
    assert_eq!(console.json(&["sign-in", "show", "shop/**"])["role"], "reader");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_guess_is_answered_with_advice() {
    let console = Console::new().await;
    assert!(console.fails(64, &["token", "update", "ci", "--role", "admin"]).contains("token rotate"));
    assert!(console.fails(1, &["webhook", "show", "chat"]).contains("roadstead webhook list"));
    assert!(console.fails(1, &["webhook", "delete", "chat"]).contains("there is no webhook named `chat`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn who_accepts_the_short_digests_that_it_prints() {
    let console = Console::new().await;
    console.use_the_image().await;
    let digest = console.env.image.digest();
    console.until(|| console.json(&["image", "who", digest])["pullers"] != json!([])).await;

    let short = &digest["sha256:".len()..][..12];
    assert_eq!(console.json(&["image", "who", short])["pullers"][0]["digest"], digest);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_added_and_removed_without_touching_the_others() {
    let console = Console::new().await;
    console.does(&["team", "create", "shop", "a"]);

    assert_eq!(console.json(&["team", "add-member", "shop", "a", "b"])["teams"], json!({ "shop": ["a", "b"] }));
    assert_eq!(console.json(&["team", "remove-member", "shop", "a"])["teams"], json!({ "shop": ["b"] }));
    assert!(console.fails(1, &["team", "remove-member", "shop", "a"]).contains("has no member `a`"));
    assert!(console.fails(1, &["team", "remove-member", "shop", "b"]).contains("at least one member"));
}

#[tokio::test(flavor = "multi_thread")]
async fn whoami_shows_the_caller() {
    let console = Console::new().await;
    assert_eq!(console.json(&["whoami"])["role"], "admin");
    assert!(console.does(&["auth", "status"]).contains("ROLE     admin\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn create_never_connects_to_a_url_that_was_meant_for_the_new_object() {
    let console = Console::new().await;
    let stranger = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    stranger.set_nonblocking(true).unwrap();
    let url = format!("http://{}", stranger.local_addr().unwrap());
    let token_file = console.env.data("admin-token");

    for (noun, corrected) in [
        ("upstream", format!("roadstead upstream create quay {url}")),
        ("webhook", format!("echo {url} | roadstead webhook create quay")),
    ] {
        for options in [&[][..], &["--token-file", token_file.to_str().unwrap()]] {
            let refusal = console.fails(64, &[&[noun, "create", "quay", "--url", url.as_str()], options].concat());
            assert!(refusal.contains(&corrected) && !refusal.contains("ROADSTEAD_URL"), "{refusal}");
        }
    }
    assert_eq!(stranger.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_from_a_file_is_not_sent_to_a_url_that_was_meant_for_an_existing_object() {
    let console = Console::new().await;
    let stranger = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    stranger.set_nonblocking(true).unwrap();
    let url = format!("http://{}", stranger.local_addr().unwrap());

    for [noun, verb] in [["upstream", "update"], ["upstream", "test"], ["webhook", "update"]] {
        // Without the option, the token would come from the default data directory.
        for options in [&[][..], &["--token-file", "data/admin-token"]] {
            let mut command = console.command(&[&[noun, verb, "local", "--url", url.as_str()], options].concat());
            command.env_remove("ROADSTEAD_URL").env_remove("ROADSTEAD_TOKEN");
            let refusal = said(command);
            assert!(refusal.code == Some(64) && refusal.err.contains("set ROADSTEAD_URL instead"), "{refusal:?}");
        }
    }
    assert_eq!(stranger.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_rule_prints_the_command_that_restores_it() {
    let console = Console::new().await;
    console.does(&["rule", "create", "warn **", "--reason", "a test", "--yes"]);

    let printed = console.does(&["rule", "delete", "warn **"]);

    assert_eq!(printed, "Removed: warn **\nTo restore it, run: roadstead rule create 'warn **' --reason 'a test'\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn implied_changes_are_reported() {
    let console = Console::new().await;
    let created = console.does(&["upstream", "create", "second", "http://127.0.0.1:1", "--yes"]);
    assert!(!created.contains("--registry"), "there is no other registry: {created}");

    console.does(&["registry", "create", "k8s"]);
    let created = console.does(&["upstream", "create", "third", "http://127.0.0.1:2", "--yes"]);
    assert!(created.contains("in the default registry, `all`. Use --registry"), "{created}");
    assert!(console.does(&["rule", "create", "warn **", "--yes"]).contains("It applies to all registries"));

    let renamed = console.does(&["registry", "update", "k8s", "--name", "k9s"]);
    assert!(renamed.contains("The pull prefix changed from k8s/ to k9s/."), "{renamed}");
    assert!(!console.does(&["registry", "update", "k9s", "--description", "a"]).contains("prefix changed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_tag_or_digest_is_answered_with_a_command_that_works() {
    let console = Console::new().await;
    console.use_the_image().await;

    let shown = console.does(&["image", "show", "library/demo"]);
    assert!(shown.contains("run `roadstead image explain library/demo:1`"), "{shown}");

    let refusal = console.fails(1, &["image", "pin", "library/demo:1", "--reason", "stable"]);
    let (problem, command) = refusal.split_once("\n  roadstead ").unwrap();
    assert!(problem.contains("has no earlier digest"), "{refusal}");
    console.does(&command.split_whitespace().collect::<Vec<_>>());
}

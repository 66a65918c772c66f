//! Without a terminal, a command that deletes or publishes says what it would do, and needs `--yes`. `tests/e2e` answers
//! the question on a terminal.

use super::console::{Console, said};
use crate::test_env::TAG;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// The registry `ci` has the upstream `private`, with an account.
async fn with_a_private_upstream() -> Console {
    let console = Console::new().await;
    console.env.write("password", "secret");
    console.does(&words("registry create ci"));
    let account = "--username robot --password-file password --no-test --host-only";
    console.does(&words(&format!("upstream add private https://private.example --registry ci {account}")));
    console
}

/// The command is refused and changes nothing, until it is confirmed.
#[track_caller]
fn needs_yes(console: &Console, line: &str, consequence: &str) {
    let before = console.does(&["export"]);
    let refusal = console.fails(1, &words(line)).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(refusal.contains(consequence) && refusal.contains("--yes"), "{line}: {refusal}");
    assert_eq!(console.does(&["export"]), before, "{line}");
    console.does(&words(&format!("{line} --yes")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_names_all_that_goes_with_it() {
    let console = with_a_private_upstream().await;
    console.does(&words("upstream link local --registry ci"));
    console.env.pull(&console.roadstead, TAG).await;
    console.env.until_recorded(&console.roadstead).await;

    let new_account = "upstream update local --username other --password-file password";
    for (line, consequence) in [
        (new_account, "The cached images of `local` are deleted"),
        ("upstream purge local", "The cached images of `local` are deleted"),
        ("registry purge ci", "The cached images of `private` are deleted"),
        (
            "registry delete ci",
            "will fail. The upstream `private` will also be deleted, along with its password and cached images. To confirm",
        ),
        ("registry release-prefix ci", "get the images of its next owner"),
        ("upstream delete local", "These registries will lose its images: all."),
        ("cache take-over", "its images and backups will be deleted"),
    ] {
        needs_yes(&console, line, consequence);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_file_nor_a_name_without_a_tag_deletes_unasked() {
    let console = Console::new().await;
    let (env, url) = (&console.env, console.env.upstream.url());
    env.write("moved.toml", &format!("[[upstream]]\nname = 'local'\nurl = '{url}/other'"));
    env.write("rules.toml", "[[group]]\npath = 'default'\nrules = []");
    env.pull(&console.roadstead, TAG).await;
    console.does(&words(&format!("image pin library/demo:1 {} --reason broken", env.image.digest())));
    for (line, consequence) in [
        ("apply -f rules.toml --prune", "The pin `pin"),
        ("image delete library/demo", "All cached tags of library/demo"),
        ("apply -f moved.toml", "The cached images of `local` are deleted"),
    ] {
        env.pull(&console.roadstead, TAG).await;
        env.until_recorded(&console.roadstead).await;
        needs_yes(&console, line, consequence);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_is_not_opened_to_anonymous_clients_unasked() {
    let console = with_a_private_upstream().await;
    console.does(&words("registry update all --anonymous-pull"));
    let account = "--username robot --password-file password";
    let file = "[[registry]]\nname = 'open'\nanonymous_pull = true\nupstreams = ['private']";
    console.env.write("open.toml", file);

    assert!(console.fails(1, &words("apply -f open.toml --accept cache_lost")).contains("without a token"));

    for (line, registry, upstream) in [
        ("registry update ci --anonymous-pull --open-shared-upstreams", "ci", "private"),
        ("upstream link private", "all", "private"),
        (&format!("upstream add paid https://paid.example --host-only --no-test {account}"), "all", "paid"),
        (&format!("upstream update local {account}"), "all", "local"),
        (&format!("upstream update paid --upstream-url https://other.example {account}"), "all", "paid"),
        ("apply -f open.toml", "open", "private"),
    ] {
        let sentence =
            format!("`{registry}` could then pull, without a token, everything that the account of `{upstream}`");
        needs_yes(&console, line, &sentence);
    }

    console.does(&words(&format!("upstream update local {account}")));
    console.does(&words("apply -f open.toml"));

    let doctor = console.types(&["doctor"]).out;
    assert!(
        doctor.contains("Registry `open` allows anonymous pulls, so its clients can pull any image that"),
        "{doctor}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_with_a_step_that_the_server_refuses_changes_nothing() {
    let console = with_a_private_upstream().await;
    console.does(&words("registry update all --anonymous-pull"));
    let refused = "[[upstream]]\nname = 'refused'\nurl = 'http://10.0.0.1'";
    let url = console.env.upstream.url();
    let account =
        format!("[[upstream]]\nname = 'local'\nurl = '{url}'\nusername = 'robot'\npassword_file = 'password'");
    let before = console.does(&["export"]);
    for change in [
        "[[registry]]\nname = 'ci'\nanonymous_pull = true\nupstreams = ['refused']",
        &format!("{account}\n[[registry]]\nname = 'all'\nupstreams = ['refused']"),
    ] {
        console.env.write("change.toml", &format!("{refused}\n{change}"));
        let failure = console.fails(1, &words("apply -f change.toml --accept none"));
        assert!(failure.contains("Nothing was changed"), "{failure}");
        assert_eq!(console.does(&["export"]), before, "{change}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_command_makes_none_of_its_changes() {
    let console = with_a_private_upstream().await;
    let configuration = || [console.does(&["export"]), console.does(&words("group list"))];
    let before = configuration();

    for line in [
        "registry update ci --name all --anonymous-pull --yes",
        "registry update ci --name renamed --anonymous-pull",
        "registry create open --from ci --anonymous-pull",
        "registry create shop --group new --prefix Invalid!",
    ] {
        assert_ne!(console.types(&words(line)).code, Some(0), "{line}");
        assert_eq!(configuration(), before, "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_names_the_pinned_image_that_it_would_take() {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;
    console.env.until_recorded(&console.roadstead).await;
    console.does(&words(&format!("image pin library/demo:1 {} --reason certified", console.env.image.digest())));
    console.env.write("pruned.toml", "[[registry]]\nname = 'all'\nupstreams = []");

    for line in [
        "image delete library/demo:1",
        "image delete library/demo",
        "upstream purge local",
        "upstream delete local",
        "registry purge all",
        "registry delete all",
        "apply -f pruned.toml --prune",
    ] {
        let refusal = console.fails(1, &words(line)).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(refusal.contains("library/demo:1 is pinned to"), "{line}: {refusal}");
    }

    let deleted = console.json(&words("image delete library/demo:1 --accept pinned_image_lost"));
    assert_ne!(deleted["deleted"], serde_json::json!([]), "{deleted}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_list_of_rules_names_those_that_it_deletes() {
    let console = Console::new().await;
    console.env.write("group.toml", "[[group]]\npath = 'default'\nrules = []");
    console.does(&["rule", "add", "deny **/evil"]);
    needs_yes(&console, "apply -f group.toml", "The rule `deny **/evil` is deleted.");
}

#[tokio::test(flavor = "multi_thread")]
async fn owned_names_are_not_left_to_other_upstreams_unasked() {
    let console = Console::new().await;
    let upstream = "[[upstream]]\nname = 'inner'\nurl = 'https://inner.example'\nowns = ['platform/**', 'tools/**']";
    let registry = "[[registry]]\nname = 'all'\nupstreams = ['inner', 'local']";
    console.env.write("owning.toml", &format!("{upstream}\n{registry}"));
    console.env.write("fewer.toml", &upstream.replace("'platform/**', ", ""));
    console.env.write("unlinked.toml", &registry.replace("'inner', ", ""));

    for (line, names) in [
        ("upstream update inner --owns tools/**", "platform/**"),
        ("apply -f fewer.toml", "platform/**"),
        ("upstream unlink inner", "platform/**, tools/**"),
        ("apply -f unlinked.toml", "platform/**, tools/**"),
        ("upstream delete inner", "platform/**, tools/**"),
    ] {
        console.does(&words("apply -f owning.toml"));
        needs_yes(&console, line, &format!("could then serve the names {names}, which `inner` currently owns."));
    }

    console.does(&words("apply -f owning.toml"));
    console.does(&words("upstream update inner --owns platform/** --owns tools/** --owns more/**"));
    console.does(&words("upstream unlink local"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_could_not_be_tried_needs_yes_unless_its_registry_is_new() {
    let console = Console::new().await;
    let file = "[[registry]]\nname = 'new'\n[[group]]\npath = 'default'\n\
                rules = [{ effect = 'deny', image = '**/evil', registry = 'new' }]";
    console.env.write("new.toml", file);
    console.does(&words("apply -f new.toml"));

    // The trial refuses a pattern with the server's address and a pull prefix.
    console.env.write("untried.toml", &file.replace("}]", "}, { effect = 'deny', image = 'localhost/all/**' }]"));
    needs_yes(&console, "apply -f untried.toml", "This rule could not be checked");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_an_account_that_another_group_uses() {
    let console = with_a_private_upstream().await;
    console.does(&words("group create team"));
    console.does(&words("registry create theirs --group team"));
    let warns = || console.types(&["doctor"]).out.contains("can pull any image that the credentials of `private`");
    assert!(!warns());
    console.does(&words("upstream link private --registry theirs"));
    assert!(warns());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_does_not_become_admin_unasked() {
    let console = Console::new().await;
    console.does(&words("group create team"));
    needs_yes(&console, "token create lead --group team --role admin", "full control of all groups");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_is_not_sent_to_a_url_that_was_meant_for_the_upstream() {
    let console = Console::new().await;
    let mut command = console.command(&["upstream", "test", "local", "--url", &console.env.upstream.url()]);
    command.env_remove("ROADSTEAD_URL");
    assert!(said(command).err.contains("with --upstream-url"));
}

#[tokio::test(flavor = "multi_thread")]
async fn likely_mistakes_are_named() {
    let console = Console::new().await;
    let refusal = console.fails(64, &words("upstream add ecr https://ecr.example"));
    assert!(refusal.contains("the URL does not belong to"), "{refusal}");
    console.env.write("twice.toml", "[[registry]]\nname = 'a'\nname = 'b'");
    let refusal = console.fails(64, &words("apply -f twice.toml"));
    assert!(refusal.contains("line 3: the key `name` is already set"), "{refusal}");
    assert!(console.does(&words("registry create prod")).contains("Pull with the prefix above"));
    assert!(!console.does(&words("registry create k8s")).contains("Pull with the prefix above"));
}

//! The commands mention groups only if the installation has several.

use super::console::Console;
use crate::test_env::TAG;

/// Commands that only read, and that name the group once there are two.
const NAMING_THE_GROUP: &[&str] = &[
    "status",
    "whoami",
    "whoami --token-file reader.token",
    "registry list",
    "registry show all",
    "upstream list",
    "upstream show local",
    "token list",
    "token show ci",
    "sign-in list",
    "audit",
    "export",
    "apply --file rules.toml --dry-run",
];

const RULES: &str = "[[group]]\npath = 'default'\nrules = [{ effect = 'warn', image = '**' }]\nteams.web = ['web/*']";

/// Whether a text mentions Roadstead's groups. GitLab has groups too, and `[[group]]` is the syntax for rules in a file.
fn mentions_groups(text: &str) -> bool {
    let text = text.replace("GitLab group", "").replace("[[group]]", "").to_lowercase();
    text.contains("group") || text.contains("default/")
}

/// Runs a command that must end with `code`, and returns all that it prints.
fn printed(console: &Console, code: i32, line: &str) -> String {
    let said = console.types(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(said.code, Some(code), "{line}: {said:?}");
    said.out + &said.err
}

fn assert_no_groups(console: &Console, code: i32, lines: &[&str]) {
    for line in lines {
        let text = printed(console, code, line);
        assert!(!mentions_groups(&text), "{line}:\n{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn everyday_commands_mention_groups_only_once_there_are_two() {
    let console = Console::new().await;
    assert!(!mentions_groups(&console.roadstead.printed_so_far()));
    console.env.pull(&console.roadstead, TAG).await;
    console.env.until_recorded(&console.roadstead).await;
    console.env.write("rules.toml", RULES);
    let digest = console.env.image.digest();

    assert_no_groups(&console, 0, &["rule list", "team list", "webhook list", "check list", "image withheld"]);
    let added = console.does(&["rule", "create", "deny **/old", "--yes"]);
    assert!(!mentions_groups(&added), "{added}");

    let changes = [
        "registry create ci --from all",
        "token create ci --out reader.token",
        "team create shop token:ci",
        "sign-in create gitlab-job project=shop/** --issuer https://gitlab.example.com --yes",
        "cache cleanup-policy update --unused-for 30d",
        &format!("image pin library/demo:1 {digest} --reason works"),
        &format!("image recall {digest} --reason poisoned"),
    ];
    assert_no_groups(&console, 0, &changes);
    console.until(|| console.does(&["audit"]).contains("poisoned")).await;

    let reports = [
        "image list",
        "image explain library/demo:1",
        &format!("image who {digest}"),
        "cache du --by registry",
        "usage savings",
        "why",
    ];
    assert_no_groups(&console, 0, &reports);
    assert_no_groups(&console, 0, NAMING_THE_GROUP);
    assert_no_groups(&console, 1, &["webhook test absent", "token create other --token-file reader.token"]);
    assert!(!mentions_groups(&console.types(&["doctor"]).out));

    let url = console.env.upstream.url();
    console.does(&["upstream", "create", "second", &format!("{url}/second"), "--yes"]);
    assert_no_groups(&console, 1, &[&format!("upstream update second --upstream-url {url} --yes")]);
    assert_eq!(console.json(&["whoami"])["group_id"], 1);

    console.does(&["group", "create", "shop"]);
    console.until(|| console.json(&["whoami"])["is_only_group"] == false).await;
    for line in NAMING_THE_GROUP {
        let text = printed(&console, 0, line);
        assert!(mentions_groups(&text), "{line}:\n{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_that_creates_the_second_group_tells_the_groups_apart() {
    let console = Console::new().await;
    console.env.write("two.toml", "[[registry]]\nname = 'ci'\n[[registry]]\ngroup = 'shop'\nname = 'ci'");

    let plan = printed(&console, 0, "apply --file two.toml --dry-run");
    assert!(plan.starts_with("+ registry default/ci\n+ group shop\n+ registry shop/ci\n"), "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_long_help_has_the_options_for_groups() {
    let console = Console::new().await;

    for command in ["registry create", "upstream link", "rule create", "token create", "image recall", "apply"] {
        assert_no_groups(&console, 0, &[&format!("{command} -h")]);
        assert!(mentions_groups(&printed(&console, 0, &format!("{command} --help"))), "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suggested_command_names_the_registry() {
    let console = Console::new().await;

    console.does(&["registry", "update", "all", "--auto-upstreams", "false"]);

    let refused = printed(&console, 1, "image explain gcr.io/acme/app");
    assert!(refused.contains("`roadstead upstream create gcr.io --registry all`"), "{refused}");
}

//! `--output csv`.

use super::console::Console;
use crate::test_env::{REPOSITORY, TAG};

#[tokio::test(flavor = "multi_thread")]
async fn every_table_can_be_printed_as_csv() {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;
    console.env.get(&console.roadstead, "manifests/gone").await;
    console.does(&["team", "create", "shop", "shop/**"]);
    console.does(&["rule", "create", "warn **:old"]);
    let image = format!("{REPOSITORY}:{TAG}");

    for (command, column, value) in [
        (&["upstream", "list"][..], "ttl_seconds", "local"),
        (&["upstream", "show", "local"], "ttl_seconds", "local"),
        (&["status"], "pull_prefix", "all"),
        (&["team", "list"], "members", "shop/**"),
        (&["rule", "list"], "effect", "warn"),
        (&["image", "list"], "name", REPOSITORY),
        (&["image", "history", &image], "digest", "sha256:"),
        (&["cache", "du"], "bytes", ""),
        (&["usage", "savings"], "saved_bytes", ""),
        (&["why"], "cause", "not_found"),
    ] {
        let csv = || console.does(&[command, &["--output", "csv"]].concat());
        console.until(|| csv().lines().count() > 1).await;

        let csv = csv();
        let (head, rows) = csv.split_once("\r\n").unwrap();
        assert!(head.split(',').any(|name| name == column) && rows.contains(value), "{command:?}: {csv}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_list_has_the_header_that_it_would_have_with_rows() {
    let console = Console::new().await;
    let csv = |command: &str| console.does(&[command.split(' ').collect(), vec!["--output", "csv"]].concat());
    let growing = ["rule list", "team list", "image list", "cache list", "upstream filter list local"];
    let others = ["webhook list", "backup list", "sign-in list", "check list", "check status --all-groups", "why"];
    let reports = ["image withheld", "usage adoption", "usage pull-limit"];
    for command in growing.iter().chain(&others).chain(&reports) {
        let header = csv(command);
        assert!(header.lines().count() == 1 && header.contains(','), "{command}: {header}");
    }
    let headers = growing.map(csv);

    console.env.pull(&console.roadstead, TAG).await;
    console.does(&["team", "create", "shop", "shop/**"]);
    console.does(&["rule", "create", "cooldown ** 3d", "--yes"]);
    console.does(&["upstream", "filter", "create", "local", "deny internal/**"]);

    for (command, header) in growing.into_iter().zip(headers) {
        console.until(|| csv(command).lines().count() > 1).await;
        assert!(csv(command).starts_with(&header), "{command}: {header}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_options_of_single_commands_give_the_same_csv() {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;

    for (command, option) in
        [(&["image", "who", REPOSITORY][..], "--csv"), (&["audit", "--kind", "pull"], "--export=csv")]
    {
        let with = |option| console.does(&[command, &[option]].concat());
        console.until(|| with(option).contains(REPOSITORY) && with("--output=csv") == with(option)).await;
    }
    assert!(console.fails(64, &["audit", "--output", "csv", "--limit", "5"]).contains("--from"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_that_was_cut_says_so_outside_the_csv() {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;
    let list = || console.types(&["cache", "list", "--layers", "--limit", "1", "--output", "csv"]);
    console.until(|| !list().out.is_empty()).await;

    let listed = list();
    assert!(listed.out.lines().count() == 2 && listed.err.contains("--limit"), "{}{}", listed.out, listed.err);
}

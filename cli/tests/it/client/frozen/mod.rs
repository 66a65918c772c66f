//! What each release has written still works. `tests/formats/VERSION.tar.gz` has its data directory, whose `blobs/` has
//! the layout of a bucket and a backup in it, its exported configuration, and its OpenAPI document.
//!
//! The fixture gets older, so a server is asked only for what does not expire. That includes the audit log, which is kept
//! while no upstream confirms the clock. What does expire is read from the rows, at the time at which they were left.

mod api;
mod record;
mod rows;

use std::process::Command;

use roadstead_testkit::formats::{RecordedRelease, recorded_releases};
use roadstead_testkit::{Roadstead, run};
use serde_json::json;

use super::console::Console;
use crate::test_env::{TAG, TestEnv};

const RUNNER_TOKEN: &str = "rst_00000000000000000000000000000000000000000000000000000000000000f1";

/// Whether a release is `version` or a later one.
fn is_at_least(release: &RecordedRelease, version: &str) -> bool {
    let numbers = |version: &str| version.split('.').map(|part| part.parse().unwrap()).collect::<Vec<u32>>();
    numbers(&release.version) >= numbers(version)
}

async fn unpacked(release: &RecordedRelease) -> TestEnv {
    println!("the data of release {}", release.version);
    let env = record::small_env().await;
    run(Command::new("tar").arg("-xzf").arg(&release.archive).current_dir(env.path("")));
    env
}

/// The upstream of the fixture no longer exists, so all that is pulled comes from the stored data.
async fn serves_all_as_before(release: &RecordedRelease, env: TestEnv, options: &[&str]) {
    let roadstead = Roadstead::start(env.serve(options));
    env.pull(&roadstead, TAG).await;
    let large = env.get(&roadstead, &format!("blobs/{}", record::large_layer().digest())).await;
    assert!(large.bytes().await.unwrap() == record::large_layer().content().bytes());
    let recalled = env.get(&roadstead, &format!("manifests/{}", record::recalled().digest())).await;
    assert!(recalled.text().await.unwrap().contains("was recalled"));
    let checked = env.client.get(format!("{}/v2/all/checked/manifests/{TAG}", roadstead.url)).send().await.unwrap();
    assert_eq!(checked.status(), 200, "the stored pass is valid");

    let console = Console { env, roadstead };
    console.env.write("runner.token", RUNNER_TOKEN);
    console.does(&["registry", "list", "--token-file", "runner.token"]);
    assert_eq!(console.does(&["apply", "--file", "exported.toml", "--prune"]), "Nothing to do.\n");
    for (command, expected) in [
        ("cache scrub", "0 were damaged"),
        ("key reseal", "; 0 remain"),
        ("sign-in list", "repository=octo-org/*"),
        ("sign-in list", "project=shop/**"),
        ("webhook list", "chat"),
        ("cache cleanup-policy show --group team", "30 days"),
    ] {
        let printed = console.does(&command.split(' ').collect::<Vec<_>>());
        assert!(printed.contains(expected), "{command}: {printed}");
    }
    let unconfirmed = console.fails(1, &["image", "accept", "library/demo", "--group", "default"]);
    assert!(unconfirmed.contains("old.example/library/demo has been held since"), "{unconfirmed}");
    for report in ["image list", "check list", "usage savings", "cache du"] {
        console.does(&report.split(' ').collect::<Vec<_>>());
    }

    has_the_records(release, &console).await;

    if is_at_least(release, "0.3") {
        has_the_settings_of_0_3(&console);
        has_the_data_of_0_3(&console).await;
    }
}

/// The audit log and the records of who pulled. Only the recording has pulled the tag `recalled`.
async fn has_the_records(release: &RecordedRelease, console: &Console) {
    let since_2020 = |report: &str| {
        let words: Vec<_> = report.split(' ').chain(["--from", "2020-01-01"]).collect();
        console.types(&words)
    };

    // Release 0.1 had no auditors.
    let as_auditor = is_at_least(release, "0.2").then_some("audit --limit 1000 --token-file auditor.token");
    for report in ["audit --limit 1000", "image who library/demo"].into_iter().chain(as_auditor) {
        // The records of who pulled may still be waiting for their migration.
        console.until(|| since_2020(report).out.contains("old.example/library/demo:recalled")).await;
        let said = since_2020(report);
        assert!(said.code == Some(0) || said.err.contains("the result is incomplete"), "{said:?}");
    }

    // This gateway has a session, and never returns.
    let has_gap = || {
        let exported = since_2020("audit --export csv");
        exported.code == Some(1) && exported.out.contains("Records of gateway downloading in region")
    };
    console.until(has_gap).await;
}

/// The settings that release 0.3 has added to the configuration, and so to the export.
fn has_the_settings_of_0_3(console: &Console) {
    assert_eq!(console.json(&["registry", "show", "all"])["auto_upstreams"], true);
    for (upstream, falls_through) in [("old", false), ("later", true)] {
        assert_eq!(console.json(&["upstream", "show", upstream])["fall_through"], falls_through);
    }
}

/// What release 0.3 stores apart from those settings.
async fn has_the_data_of_0_3(console: &Console) {
    assert_eq!(console.json(&["registry", "show", "all"])["removed_hosts"], json!(["removed.example"]));
    assert_eq!(console.json(&["upstream", "show", "automatic.example"])["automatic"]["created_for"], "token:runner");

    let source = &console.json(&["image", "explain", "moved:1"])["source"];
    assert_eq!((&source["host"], &source["former_hosts"]), (&json!("old.example"), &json!(["later.example"])));

    let tokens = console.json(&["token", "list"]);
    let worker = tokens.as_array().unwrap().iter().find(|token| token["name"] == "worker").unwrap();
    assert_eq!(worker["all_groups"], true);

    let Console { env, roadstead } = console;
    let token = std::fs::read_to_string(env.path("team.token")).unwrap();
    let request = env.client.get(format!("{}/v2/team-ci/old.example/denied/manifests/{TAG}", roadstead.url));
    let denied = request.bearer_auth(token.trim()).send().await.unwrap();
    assert_eq!(denied.status(), 403, "the company's rule binds the other group");
    assert!(denied.text().await.unwrap().contains("old.example/denied"));

    // The day of the first pull has an index. The second pull had not been uploaded when the server was killed.
    for image in ["old.example/indexed", "old.example/spooled"] {
        let said = console.types(&["audit", "--image", image, "--from", "2020-01-01"]);
        assert_eq!(said.out.matches(&format!("pulled {image}:1")).count(), 1, "{said:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_directory_is_opened() {
    for release in recorded_releases() {
        serves_all_as_before(&release, unpacked(&release).await, &[]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backup_is_restored() {
    for release in recorded_releases() {
        let env = unpacked(&release).await;
        std::fs::remove_dir_all(env.data("node")).unwrap();
        serves_all_as_before(&release, env, &["--restore"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_exported_configuration_is_applied_to_a_new_server() {
    for release in recorded_releases() {
        apply_to_a_new_server(&release).await;
    }
}

async fn apply_to_a_new_server(release: &RecordedRelease) {
    let old = unpacked(release).await;
    let console = Console::new().await;
    let exported = std::fs::read_to_string(old.path("exported.toml")).unwrap();
    // An export has no passwords, and no addresses of webhooks.
    let password = console.env.write("password", "secret");
    let with_password = exported.replace("username = ", &format!("password_file = {password:?}\nusername = "));
    let address = console.env.write("address", "http://127.0.0.1:1/hook");
    let with_secrets = with_password.replace("[[webhook]]\n", &format!("[[webhook]]\naddress_file = {address:?}\n"));
    let file = console.env.write("exported.toml", &with_secrets);
    console.does(&["apply", "--file", &file]);
    assert_eq!(console.does(&["apply", "--file", &file]), "Nothing to do.\n");
    assert!(console.does(&["rule", "list"]).contains("require"));
    if is_at_least(release, "0.3") {
        has_the_settings_of_0_3(&console);
    }
}

//! What each release has written still works. `tests/formats/VERSION.tar.gz` has its data directory, whose `blobs/` has
//! the layout of a bucket and a backup in it, its exported configuration, and its OpenAPI document.
//!
//! The tests ask only for what does not expire, because the fixture gets older.

mod api;
mod pullers;
mod record;

use std::process::Command;

use roadstead_testkit::formats::{RecordedRelease, recorded_releases};
use roadstead_testkit::{Roadstead, run};

use super::console::Console;
use crate::test_env::{TAG, TestEnv};

const RUNNER_TOKEN: &str = "rst_00000000000000000000000000000000000000000000000000000000000000f1";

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

    // The data has a lost gateway, whose records may be missing. Release 0.1 had no auditors.
    let as_auditor = (release.version != "0.1").then_some("audit --limit 1000 --token-file auditor.token");
    for report in ["audit --limit 1000", "image who library/demo"].into_iter().chain(as_auditor) {
        let said = console.types(&report.split(' ').collect::<Vec<_>>());
        assert!(said.out.contains("old.example/library/demo"), "{said:?}");
        assert!(said.code == Some(0) || said.err.contains("records of the period may be missing"), "{said:?}");
    }
    let exported = console.types(&["audit", "--from", "2020-01-01", "--export", "csv"]);
    assert!(exported.code == Some(1) && exported.out.contains("Records of gateway lost in region"), "{exported:?}");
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
        apply_to_a_new_server(&unpacked(&release).await).await;
    }
}

async fn apply_to_a_new_server(old: &TestEnv) {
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
}

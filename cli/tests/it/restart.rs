//! Later starts keep all data and use the stored configuration.

use std::path::PathBuf;

use serde_json::Value;

use crate::test_env::{TAG, TestEnv};
use roadstead_testkit::{Roadstead, files, refused};

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_keeps_token_upstreams_and_images() {
    let env = TestEnv::new().await;
    let first = env.start();
    env.pull(&first, TAG).await;
    let token = env.admin_token();
    let upstreams = first.printed_line("  Upstreams");
    let gateway = std::fs::read(env.data("gateway-id")).unwrap();
    first.stop();
    env.upstream.stop().await;

    // Without arguments, the stored upstreams do not count as a conflict with the defaults.
    let second = Roadstead::start(env.serve(&[]));
    let printed = second.printed_so_far();
    assert!(!printed.contains("Warning"), "{printed}");
    assert!(!printed.contains(&token), "{printed}");
    assert_eq!(second.printed_line("  Upstreams"), upstreams);
    assert_eq!(env.admin_token(), token);
    assert_eq!(std::fs::read(env.data("gateway-id")).unwrap(), gateway);
    env.pull(&second, TAG).await;
    env.pull(&second, env.image.digest()).await;
    second.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_an_older_format_is_refused_and_left_untouched() {
    // The marker of node 1 with format 1, in protobuf.
    let older =
        [("", "node/marker", &[0x08, 1, 0x18, 1][..]), ("blobs", "blobs/roadstead-store", b"roadstead-store 1\n")];
    for (folder, marker, content) in older {
        let env = TestEnv::new().await;
        env.start().stop();
        std::fs::write(env.data(marker), content).unwrap();
        // A start removes what a killed process has left.
        for leftover in ["node/snapshot.0.part", "blobs/roadstead-store#1"] {
            std::fs::write(env.data(leftover), b"").unwrap();
        }
        let contents = || {
            let read =
                |path: PathBuf| (std::fs::read(&path).unwrap(), path.metadata().unwrap().modified().unwrap(), path);
            files(&env.data(folder)).into_iter().map(read).collect::<Vec<_>>()
        };
        let before = contents();

        let (status, error) = refused(env.serve(&[]));
        assert_eq!(status, Some(1), "{error}");
        assert!(error.contains("it has format 1") && error.contains("empty data directory"), "{error}");
        assert!(before == contents(), "the start with an older {marker} has changed files");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_loses_no_recorded_content() {
    let env = TestEnv::new().await;
    let first = env.start();
    env.pull(&first, TAG).await;
    // An answered pull may not be on disk yet.
    env.until_recorded(&first).await;
    first.kill();
    env.upstream.stop().await;

    let second = env.start();
    env.pull(&second, TAG).await;
    second.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn upstreams_that_differ_from_the_stored_ones_cause_a_warning() {
    let env = TestEnv::new().await;
    env.start().stop();

    let args = ["--upstream", "other=https://other.example", "--ttl", "1h"];
    let second = Roadstead::start(env.serve(&args));
    let warning = second.printed_line("Warning: ");
    assert!(warning.contains("apply on the first start only"), "{warning}");
    assert!(warning.contains("other is not stored"), "{warning}");
    env.pull(&second, TAG).await;
    second.stop();

    let third = env.start();
    assert!(!third.printed_so_far().contains("Warning"), "{}", third.printed_so_far());
    third.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_admin_token_replaces_the_stored_one_for_good() {
    let env = TestEnv::new().await;
    let given = "rst_0123456789abcdef0123456789abcdef";
    let serve = |token: Option<&str>| {
        let mut command = env.serve(&["--upstream", &env.upstream_arg()]);
        if let Some(token) = token {
            command.env("ROADSTEAD_ADMIN_TOKEN", token);
        }
        Roadstead::start(command)
    };
    // On loopback no token is required, but a token that is sent is checked.
    let accepted = |roadstead: &Roadstead, token: &str| {
        let request = env.client.get(format!("{}/v2/", roadstead.url)).bearer_auth(token);
        async move { request.send().await.unwrap().status() == 200 }
    };

    let first = serve(Some(given));
    assert!(first.printed_line("  Admin token").ends_with("from ROADSTEAD_ADMIN_TOKEN"));
    assert!(!env.data("admin-token").exists());
    assert!(accepted(&first, given).await);
    let sign_in = env.client.get(format!("{}/jwt/auth", first.url)).basic_auth("admin", Some(given));
    let issued: Value = serde_json::from_str(&sign_in.send().await.unwrap().text().await.unwrap()).unwrap();
    let issued = issued["token"].as_str().unwrap();
    assert!(accepted(&first, issued).await);
    assert!(!first.stop().printed.contains(given));

    let second = serve(None);
    let made = env.admin_token();
    assert!(accepted(&second, &made).await);
    assert!(!accepted(&second, given).await);
    assert!(!accepted(&second, issued).await, "it was issued for the replaced token");
    second.stop();

    let third = serve(Some(given));
    let line = third.printed_line("  Admin token");
    assert!(line.ends_with("admin-token is not used"), "{line}");
    assert!(!accepted(&third, given).await);
    assert!(accepted(&third, &made).await);
    assert!(third.printed_line("Warning: ").contains("was replaced or revoked"));
    assert_eq!(env.admin_token(), made);
    third.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn it_starts_again_after_the_last_registry_was_deleted() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let token = std::fs::read_to_string(env.data("admin-token")).unwrap();
    let delete = format!("{}/api/v4/virtual_registries/container/registries/1", roadstead.url);
    let deleted = env.client.delete(delete).header("private-token", token.trim()).send().await.unwrap();
    assert_eq!(deleted.status(), 204);
    roadstead.stop();
    let again = Roadstead::spawn(env.serve(&["--upstream", &env.upstream_arg()]));
    again.printed_line("  roadstead registry create NAME --url http://127.0.0.1:");
    again.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_token_that_a_person_made_up_is_not_accepted() {
    let env = TestEnv::new().await;
    for token in [
        "company-images-2026-admin",
        "00000000000000000000000000000000",
        "CompanyImagesAdministrator2026Production",
        "rst_the_admin_token_of_the_company_2026",
    ] {
        let mut command = env.serve(&["--upstream", &env.upstream_arg()]);
        command.env("ROADSTEAD_ADMIN_TOKEN", token);
        let roadstead = Roadstead::start(command);
        let request = env.client.get(format!("{}/api/v1/whoami", roadstead.url)).bearer_auth(token);
        assert_eq!(request.send().await.unwrap().status(), 401);
        assert!(roadstead.printed_line("Warning: ").contains("openssl rand -hex 32"));
        roadstead.stop();
    }
}

//! The commands of a first day, their defaults, and the width of their output.

use roadstead_synthetic::registry::{Auth, Config, Credentials, Upstream};

use super::console::Console;
use crate::test_env::{REPOSITORY, TAG};

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_shows_in_the_status_and_in_lists_that_fit_the_terminal() {
    let console = Console::new().await;
    console.does(&["registry", "create", "empty", "--description", &"a long text ".repeat(30)]);
    console.env.pull(&console.roadstead, TAG).await;
    console.env.until_recorded(&console.roadstead).await;
    console.until(|| console.does(&["status"]).contains("1 successful pull, 0 % from the cache")).await;
    assert!(console.does(&["status"]).contains(&console.roadstead.prefix));
    assert_eq!(console.json(&["image", "list", "demo"])[0]["image"], REPOSITORY);
    assert!(!console.does(&["cache", "list", "--search", "demo"]).contains("blob"));

    for command in ["status", "image list", "upstream list", "cache list --layers", "--help", "help serve"] {
        let text = console.does(&command.split(' ').collect::<Vec<_>>());
        assert!(text.lines().all(|line| line.chars().count() <= 120), "{text}");
    }
    assert!(console.fails(1, &["image", "delete", REPOSITORY, "--registry", "empty", "--yes"]).contains("not cached"));
    console.does(&["image", "delete", REPOSITORY, "--registry", "all", "--yes"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_is_only_added_if_its_password_works() {
    let console = Console::new().await;
    let auth = Auth::Basic(Credentials::new("me", "right"));
    let private = Upstream::start(Config { auth, ..Config::default() }).await.unwrap();
    let add = |url: &str, password: &str| {
        let file = console.env.write("password", password);
        console.types(&["upstream", "add", "dhi", url, "--hardened", "--username", "me", "--password-file", &file])
    };

    for (url, cause) in [
        (private.url(), "rejected the credentials"),
        (private.url().replace("http:", "https:"), "responded without TLS"),
    ] {
        let refused = add(&url, "wrong");
        assert!(refused.code == Some(1) && refused.err.contains(cause), "{refused:?}");
        assert!(!console.does(&["upstream", "list"]).contains("dhi"));
    }

    assert!(add(&private.url(), "right").out.contains("The connection test succeeded."));

    console.does(&["upstream", "update", "1", "--stands-for", "docker.io", "--yes"]);
    console.does(&["upstream", "update", "dhi", "--host-only", "false"]);
    console.does(&["upstream", "move", "dhi", "1"]);
    assert!(console.types(&["doctor"]).out.contains("--owns '*'"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_expires_unless_it_is_to_last() {
    let console = Console::new().await;
    let usual = console.does(&["token", "create", "usual"]);
    assert!(usual.contains("EXPIRES  2") && usual.contains("docker login --username ci 127.0.0.1:"), "{usual}");
    assert!(console.json(&["token", "create", "lasting", "--expires-in", "never"])["expires_at"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn status_wraps_its_advice() {
    let console = Console::new().await;
    console.does(&["image", "recall", console.env.image.digest(), "--reason", "malware"]);

    let status = console.does(&["status"]);

    assert!(status.contains("malware"), "{status}");
    assert!(status.lines().all(|line| line.chars().count() <= 120), "{status}");
}

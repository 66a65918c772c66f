//! `roadstead token create` and `rotate`.

use std::os::unix::fs::PermissionsExt as _;

use super::console::{Console, said};

impl Console {
    /// Runs a `token` command that prints a secret, and returns the secret.
    pub(super) fn secret(&self, args: &[&str]) -> String {
        self.json(&[&["token"], args].concat())["token"].as_str().unwrap().to_owned()
    }

    fn accepts(&self, secret: &str) -> bool {
        let mut command = self.command(&["registry", "list"]);
        command.env("ROADSTEAD_TOKEN", secret);
        said(command).code == Some(0)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotated_token_keeps_its_identity_and_accepts_all_secrets_during_the_overlap() {
    let console = Console::new().await;
    let first = console.secret(&["create", "shop", "--expires-in", "never"]);
    let before = console.json(&["token", "list"]);

    // The second rotation repeats one whose output was lost, while the clients still use the first secret.
    let lost = console.secret(&["rotate", "shop"]);
    let latest = console.secret(&["rotate", "shop"]);

    assert!([&first, &lost, &latest].iter().all(|secret| console.accepts(secret)));
    let after = console.json(&["token", "list"]);
    for field in ["id", "name", "role", "expires_at"] {
        assert_eq!(after[1][field], before[1][field], "{field}");
    }
    assert!(after[1]["previous_expires_at"].is_string(), "{after}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_without_an_overlap_ends_all_earlier_secrets() {
    let console = Console::new().await;
    let first = console.secret(&["create", "shop"]);
    let second = console.secret(&["rotate", "shop"]);

    let latest = console.secret(&["rotate", "shop", "--overlap", "0s"]);

    assert_eq!([&first, &second, &latest].map(|secret| console.accepts(secret)), [false, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_a_token_also_ends_its_previous_secret() {
    let console = Console::new().await;
    let first = console.secret(&["create", "shop"]);
    console.secret(&["rotate", "shop"]);

    console.does(&["token", "revoke", "shop"]);

    assert!(!console.accepts(&first));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_token_has_no_overlap() {
    let console = Console::new().await;
    assert!(console.fails(64, &["token", "rotate", "admin", "--overlap", "1h"]).contains("no overlap"));
    assert!(console.fails(1, &["token", "rotate", "1"]).contains("roadstead token rotate admin"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_token_is_written_to_a_private_file() {
    let console = Console::new().await;
    let path = console.env.path("shop.token");
    assert!(console.fails(1, &["token", "create", "shop", "--out", "absent/shop.token"]).contains("no token was"));

    let printed = console.does(&["token", "create", "shop", "--out", "shop.token"]);

    let secret = std::fs::read_to_string(&path).unwrap();
    assert!(console.accepts(secret.trim()) && !printed.contains(secret.trim()), "{printed}");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    // Repeating the command fails because the name is taken, and must not destroy the only copy of the secret.
    console.fails(1, &["token", "create", "shop", "--out", "shop.token"]);
    assert_eq!(std::fs::read_to_string(&path).unwrap(), secret);

    console.fails(1, &["token", "create", "shop", "--out", "other.token"]);
    assert!(!console.env.path("other.token").exists());

    let replaced = console.does(&["token", "create", "other", "--out", "shop.token"]);
    assert!(replaced.contains("Replaced the existing file") && !printed.contains("Replaced"), "{replaced}");
}

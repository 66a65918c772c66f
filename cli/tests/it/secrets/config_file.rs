//! Passwords that the configuration file refers to are sent to the upstream and appear nowhere else.

use super::search::Search;
use super::{PASSWORD, USER, guarded};
use crate::test_env::{TAG, TestEnv};
use roadstead_testkit::{Roadstead, refused};

/// Writes a configuration file that gets the password from `source`.
fn configured(env: &TestEnv, source: &str) -> String {
    let text =
        format!("[[upstream]]\nname = 'guarded'\nurl = '{}'\nusername = '{USER}'\n{source}\n", env.upstream.url());
    env.write("serve.toml", &format!("anonymous_pull = true\n{text}"))
}

fn with_password_file(env: &TestEnv) -> String {
    let path = env.write("password", &format!("{PASSWORD}\n"));
    configured(env, &format!("password_file = '{path}'"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_from_a_file_is_used_and_does_not_leak() {
    let env = guarded().await;
    let file = with_password_file(&env);
    let mut command = env.serve(&["--config", &file]);
    command.env("RUST_LOG", "trace");
    let roadstead = Roadstead::start(command);
    env.pull(&roadstead, TAG).await;
    let first = roadstead.stop();
    // The second start reads the password again and compares it.
    let second = Roadstead::start(env.serve(&["--config", &file])).stop();
    assert!(!second.printed.contains("Warning"), "{}", second.printed);

    let mut search = Search::default();
    for (what, said) in [("printed", first.printed + &second.printed), ("logged", first.logged + &second.logged)] {
        search.text(what, said);
    }
    search.files_below(&env.data(""));
    search.finds_nothing_of([PASSWORD]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_from_the_environment_is_used() {
    let env = guarded().await;
    let file = configured(&env, "password_env = 'GUARDED_PASSWORD'");
    let mut command = env.serve(&["--config", &file]);
    command.env("GUARDED_PASSWORD", PASSWORD);
    let roadstead = Roadstead::start(command);
    env.pull(&roadstead, TAG).await;
    roadstead.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_password_causes_a_warning() {
    let env = guarded().await;
    let file = with_password_file(&env);
    Roadstead::start(env.serve(&["--config", &file])).stop();
    env.write("password", "another");
    let roadstead = Roadstead::start(env.serve(&["--config", &file]));
    let warning = roadstead.printed_line("Warning: ");
    assert!(warning.contains("a different username or password"), "{warning}");
    env.pull(&roadstead, TAG).await;
    roadstead.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_secret_key_prevents_the_start() {
    let env = guarded().await;
    let file = with_password_file(&env);
    Roadstead::start(env.serve(&["--config", &file])).stop();

    let mut command = env.serve(&[]);
    command.env("ROADSTEAD_SECRET_KEY", "00".repeat(32));
    let (code, said) = refused(command);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("upstream `guarded` cannot be decrypted with the key from ROADSTEAD_SECRET_KEY"), "{said}");

    let key = std::fs::read_to_string(env.data("secret-key")).unwrap();
    std::fs::remove_file(env.data("secret-key")).unwrap();
    let (code, said) = refused(env.serve(&[]));
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("encrypted with a key that is missing"), "{said}");
    assert!(!env.data("secret-key").exists(), "a new key would hide that the old one is lost");

    // The key may also come from the environment.
    let mut command = env.serve(&["--anonymous-pull", "true"]);
    command.env("ROADSTEAD_SECRET_KEY", key.trim());
    let roadstead = Roadstead::start(command);
    env.pull(&roadstead, TAG).await;
    roadstead.stop();
    assert!(!env.data("secret-key").exists());
}

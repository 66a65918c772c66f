//! A wrong password does not replace one that works.

use roadstead_synthetic::registry::{Auth, Credentials};

use super::console::Console;

const UPDATE: &[&str] = &["upstream", "update", "local", "--username", "robot", "--password-file", "password", "--yes"];
const TEST: &[&str] = &["upstream", "test", "local"];

/// The server has the right password, and the file `password` a wrong one.
async fn with_a_mistyped_password() -> Console {
    let console = Console::new().await;
    console.env.upstream.set_auth(Auth::Basic(Credentials::new("robot", "right")));
    console.env.write("password", "right");
    assert!(console.does(UPDATE).contains("The upstream accepted the new credentials."));

    console.env.write("password", "wrong");
    console
}

#[tokio::test(flavor = "multi_thread")]
async fn update_stores_a_rejected_password_only_on_request() {
    let console = with_a_mistyped_password().await;

    assert!(console.fails(1, UPDATE).contains("rejected the new credentials"));
    assert!(console.json(&["upstream", "show", "local"])["failure"].is_null());
    console.does(TEST);

    console.does(&[UPDATE, &["--no-test"]].concat());
    console.fails(1, TEST);
}

#[tokio::test(flavor = "multi_thread")]
async fn update_stores_the_password_of_an_unreachable_upstream() {
    let console = with_a_mistyped_password().await;

    let output = console.does(&[UPDATE, &["--upstream-url", "http://127.0.0.1:1"]].concat());

    assert!(output.contains("The new credentials could not be tested"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_stops_at_a_rejected_password_only_if_the_stored_one_works() {
    let console = with_a_mistyped_password().await;
    let url = console.env.upstream.url();
    let table = format!("[[upstream]]\nname = 'local'\nurl = '{url}'\nusername = 'robot'\npassword_file = 'password'");
    let file = console.env.write("upstream.toml", &table);
    let apply = ["apply", "--file", &file, "--rotate-passwords", "--yes"];

    assert!(console.fails(1, &apply).contains("nothing was changed"));
    console.does(TEST);

    console.env.upstream.set_auth(Auth::Basic(Credentials::new("robot", "another")));
    let applied = console.types(&apply);
    assert!(applied.code == Some(0) && applied.err.contains("rejected the credentials"), "{applied:?}");
}

//! Logins, and the passwords that docker gets for them.

use std::net::TcpListener;
use std::process::Command;

use serde_json::{Value, json};

use super::console::{CommandOutput, Console, run_with_input, said};
use roadstead_testkit::command;

/// The program that docker starts.
const HELPER: &str = "docker-credential-roadstead";

/// A command of a user who has set nothing but `PATH` and the URL of the server.
fn by_user(console: &Console, args: &[&str]) -> Command {
    let mut command = command(&console.env.path(""), args);
    command.env("PATH", console.env.path("bin")).env("ROADSTEAD_URL", &console.roadstead.url);
    command
}

/// What docker does.
fn ask_helper(console: &Console, action: &str, input: &str) -> CommandOutput {
    let mut helper = Command::new(console.env.path("bin").join(HELPER));
    helper.arg(action).env("HOME", console.env.path(""));
    run_with_input(helper, input)
}

/// Checks that the answer to `get` lets a client continue, and returns what the user sees.
fn reason_without_credentials(answer: &CommandOutput) -> String {
    assert_eq!((answer.code, &*answer.out), (Some(1), "credentials not found in native keychain"), "{answer:?}");
    answer.err.clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_gives_docker_a_new_password_for_each_pull() {
    let console = Console::new().await;
    let created = console.json(&["token", "create", "laptop"]);
    let token = created["token"].as_str().unwrap();
    let host = console.roadstead.url.strip_prefix("http://").unwrap();

    // Docker could not use the login.
    let refused = run_with_input(by_user(&console, &["login"]), token);
    assert!(refused.err.contains("sudo ln -s") && refused.err.contains(HELPER), "{refused:?}");
    std::fs::create_dir(console.env.path("bin")).unwrap();
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_roadstead"), console.env.path("bin").join(HELPER)).unwrap();
    let wrong = run_with_input(by_user(&console, &["login"]), "rst_wrong");
    assert!(wrong.err.contains("the saved one is unknown or has expired"), "{wrong:?}");
    let signed_in = run_with_input(by_user(&console, &["login"]), &format!("{token}\n"));
    assert!(signed_in.out.starts_with(&format!("Signed in to {host} as `laptop` (reader)")), "{signed_in:?}");

    let docker = std::fs::read(console.env.path(".docker/config.json")).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&docker).unwrap(), json!({"credHelpers": {host: "roadstead"}}));
    let answer = ask_helper(&console, "get", host);
    let credentials: Value = serde_json::from_str(&answer.out).unwrap_or_else(|_| panic!("{answer:?}"));
    let user = credentials["Username"].as_str().unwrap();
    let password = credentials["Secret"].as_str().unwrap();
    let pulls = console.env.client.get(format!("{}/jwt/auth", console.roadstead.url));
    assert_eq!(pulls.basic_auth(user, Some(password)).send().await.unwrap().status(), 200);
    // `docker login` without a password returns what it got.
    assert_eq!(ask_helper(&console, "store", &answer.out).code, Some(0));
    assert_eq!(ask_helper(&console, "list", "").out, json!({host: user}).to_string());
    // The commands use the login too.
    let listed = said(by_user(&console, &["registry", "list"]));
    assert!(listed.out.contains("/all/"), "{listed:?}");

    assert_eq!(said(by_user(&console, &["logout"])).out, format!("Removed the login for {host}.\n"));
    let after = ask_helper(&console, "get", host);
    assert_eq!(reason_without_credentials(&after), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_docker_stores_or_a_file_renews_is_used() {
    let console = Console::new().await;
    let host = console.roadstead.url.strip_prefix("http://").unwrap();
    std::fs::create_dir(console.env.path("bin")).unwrap();
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_roadstead"), console.env.path("bin").join(HELPER)).unwrap();
    let token = |name| console.json(&["token", "create", name])["token"].as_str().unwrap().to_owned();
    let file = console.env.write("token", &token("first"));
    assert_eq!(said(by_user(&console, &["login", "--token-file", &file])).code, Some(0));
    console.does(&["token", "revoke", "first"]);
    console.until(|| ask_helper(&console, "get", host).code == Some(1)).await;
    let refused = reason_without_credentials(&ask_helper(&console, "get", host));
    assert!(refused.contains("requires a token") && refused.contains(&file), "{refused}");
    console.env.write("token", &token("second"));
    assert_eq!(ask_helper(&console, "get", host).code, Some(0));

    // As `docker login` with a user name and a password does.
    assert_eq!(ask_helper(&console, "erase", host).code, Some(0));
    let stored = json!({"ServerURL": host, "Username": "me", "Secret": token("third")}).to_string();
    assert_eq!(ask_helper(&console, "store", &stored).code, Some(0));
    assert_eq!(ask_helper(&console, "get", &format!("http://{host}/v2/")).code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_remember_the_server_of_a_login_but_only_for_its_token() {
    let console = Console::new().await;
    std::fs::create_dir(console.env.path("bin")).unwrap();
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_roadstead"), console.env.path("bin").join(HELPER)).unwrap();
    let signed_in = run_with_input(by_user(&console, &["login"]), &console.env.admin_token());
    assert_eq!(signed_in.code, Some(0), "{signed_in:?}");
    let url = &console.roadstead.url;
    let without_url = |args: &[&str]| {
        let mut command = by_user(&console, args);
        command.env_remove("ROADSTEAD_URL").current_dir(console.env.path("bin"));
        said(command)
    };

    let read = without_url(&["whoami"]);
    assert!(read.code == Some(0) && read.err.is_empty(), "{read:?}");
    for change in [&["token", "create", "ci"][..], &["registry", "delete", "all"]] {
        let changed = without_url(change);
        assert!(changed.err.starts_with(&format!("Server: {url}\n")), "{changed:?}");
    }

    // This token is valid there, but the command must not guess that.
    let file = console.env.write("token", &console.env.admin_token());
    assert_eq!(without_url(&["whoami", "--token-file", &file]).code, Some(1));

    assert!(without_url(&["logout"]).out.starts_with("Removed"));
    assert_eq!(without_url(&["whoami"]).code, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_of_a_login_is_sent_to_its_own_url_only() {
    let console = Console::new().await;
    console.env.write("token", &console.env.admin_token());
    std::fs::create_dir(console.env.path("bin")).unwrap();
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_roadstead"), console.env.path("bin").join(HELPER)).unwrap();
    assert_eq!(said(by_user(&console, &["login", "--token-file", "token"])).code, Some(0));
    let other_scheme = console.roadstead.url.replace("http://", "https://");
    let refused = said(by_user(&console, &["registry", "list", "--url", &other_scheme]));
    assert!(refused.err.contains(&other_scheme), "{refused:?}");
    std::fs::remove_file(console.env.path("token")).unwrap();
    assert_eq!(said(by_user(&console, &["logout"])).code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_continue_without_credentials_whatever_is_wrong_with_a_login() {
    let console = Console::new().await;
    let helper = |action| command(&console.env.path(""), &["credential-helper", action]);
    let logins = console.env.path(".config/roadstead/logins");
    std::fs::create_dir_all(&logins).unwrap();
    // It accepts connections, and never answers.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = listener.local_addr().unwrap().to_string();
    let running = console.roadstead.url.strip_prefix("http://").unwrap();

    for (host, mut login, reason) in [
        (running, json!({"token": "rst_revoked"}), "run `roadstead login --url"),
        (running, json!({"token_file": "/absent"}), "cannot read the token from /absent"),
        (running, json!({"token": "rst_x", "ca": "/absent"}), "cannot read the CA certificates"),
        (running, json!({"ca": 7}), "run `roadstead login` again"),
        ("127.0.0.1:1", json!({"token": "rst_x"}), "is unreachable"),
        (&silent, json!({"token": "rst_x"}), "did not return a password within 5 s"),
    ] {
        login["url"] = format!("http://{host}").into();
        std::fs::write(logins.join(format!("{host}.json")), login.to_string()).unwrap();
        let shown = reason_without_credentials(&run_with_input(helper("get"), host));
        assert!(shown.contains(reason) && !shown.contains("rst_"), "{login}: {shown}");
        assert_eq!(said(helper("list")).code, Some(0), "{login}");
        assert_eq!(run_with_input(helper("erase"), host).code, Some(0), "{login}");
        assert_eq!(said(helper("list")).out, "{}", "{login}");
    }

    std::fs::remove_dir_all(&logins).unwrap();
    std::fs::write(&logins, "no directory").unwrap();
    let listed = said(helper("list"));
    assert!((listed.code, &*listed.out) == (Some(0), "{}") && listed.err.contains("cannot read"), "{listed:?}");
    let credentials = json!({"ServerURL": running, "Username": "me", "Secret": "rst_x"}).to_string();
    let stored = run_with_input(helper("store"), &credentials);
    assert!(stored.code == Some(1) && stored.out.contains("cannot read or write the saved login"), "{stored:?}");

    let without_home = |action| {
        let mut helper = helper(action);
        helper.env_remove("HOME");
        said(helper)
    };
    assert!(reason_without_credentials(&without_home("get")).contains("set HOME"));
    assert_eq!((without_home("list").code, without_home("erase").code), (Some(0), Some(0)));
}

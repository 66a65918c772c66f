//! Error messages: they state what happened, to what, and what to do next.

use std::net::TcpListener;

use axum::Router;
use axum::http::StatusCode;

use super::console::{Console, said};
use crate::test_env::TestEnv;
use roadstead_testkit::command;

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_server_is_reported_with_a_hint() {
    let env = TestEnv::new().await;
    // A port that was free a moment ago and has no listener.
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let url = format!("http://127.0.0.1:{port}");
    let said = said(command(&env.path(""), &["registry", "list", "--url", &url]));
    assert_eq!((said.code, &*said.out), (Some(1), ""));
    assert!(
        said.err.starts_with(&format!("roadstead: cannot list registries: {url} is unreachable: ")),
        "{}",
        said.err
    );
    assert!(
        said.err.contains("check that `roadstead serve` is running there") && said.err.contains("ROADSTEAD_URL"),
        "{}",
        said.err
    );
    assert_eq!(said.err.lines().count(), 1, "{}", said.err);
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_and_unknown_tokens_are_reported() {
    let console = Console::new().await;

    for (token, part) in [
        (None, "set ROADSTEAD_TOKEN or --token-file"),
        (Some("rst_unknown"), "the one in ROADSTEAD_TOKEN is unknown or has expired"),
    ] {
        let mut command = console.command(&["registry", "list"]);
        match token {
            None => command.env_remove("ROADSTEAD_TOKEN"),
            Some(token) => command.env("ROADSTEAD_TOKEN", token),
        };
        let said = said(command);
        assert_eq!(said.code, Some(1), "{said:?}");
        assert!(said.err.contains("requires a token") && said.err.contains(part), "{}", said.err);
        assert!(!said.err.contains("rst_"), "{}", said.err);
    }

    console.env.write("token", "rst_unknown");
    let refused = console.fails(1, &["registry", "list", "--token-file", "token"]);
    assert!(refused.contains("the one in token is unknown or has expired"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_listener_is_detected() {
    let console = Console::new().await;
    // The admin listener serves probes and metrics, but not the API.
    let refused = console.fails(1, &["registry", "list", "--url", &console.roadstead.admin_url]);
    assert!(refused.contains("check that this is Roadstead's address"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_arguments_are_refused_without_a_request() {
    let console = Console::new().await;

    for (args, part) in [
        (&["registry", "update", "1"][..], "nothing to change"),
        (&["registry", "list", "--url", "https://me:hunter2@a.example"], "--url is not a valid server URL"),
        (
            &["upstream", "add", "a", "https://a.example", "--registry", "1", "--username", "me"],
            "only --username was given",
        ),
        (
            &["upstream", "add", "a", "https://a.example", "--registry", "1", "--password", "hunter2"],
            "unexpected argument",
        ),
        (&["upstream", "filter", "create", "1", "block a"], "`block a` is not a filter"),
        (&["upstream", "test", "1", "--url", "http://127.0.0.1:9"], "with --upstream-url"),
        (&["upstream", "add", "quay", "--url", "http://127.0.0.1:9"], "after its name"),
        (&["status", "--token-file", "absent"], "absent: there is no such file"),
        (&["image", "list", "--limit", "30d"], "expected a whole number"),
        (&["usage", "adoption", "--from", "0s"], "it must be in the past"),
        (&["why", "--limit", "101"], "expected 1 to 100"),
        (&["apply", "-f", "absent.toml"], "cannot read absent.toml"),
        (&["token", "revoke"], "<TOKEN>"),
    ] {
        let refused = console.fails(64, args);
        assert!(refused.contains(part) && !refused.contains("hunter2"), "{args:?}: {refused}");
    }
}

/// Only Linux has a device that is always full.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_write_to_stdout_is_an_error() {
    let console = Console::new().await;
    for args in [&["export"][..], &["token", "create", "x", "--role", "reader"], &["completion", "bash"], &["--help"]] {
        let mut command = console.command(args);
        command.stdout(std::fs::File::options().write(true).open("/dev/full").unwrap());
        let output = command.stderr(std::process::Stdio::piped()).spawn().unwrap().wait_with_output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{args:?}: {said}");
        assert!(said.contains("cannot write the result to standard output: No space left"), "{args:?}: {said}");
    }
    // A reader such as `head` closes its end of the pipe early.
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = console.command(&["export"]);
    command.stdout(writer);
    let output = command.stderr(std::process::Stdio::piped()).spawn().unwrap().wait_with_output().unwrap();
    assert_eq!((output.status.code(), output.stderr), (Some(0), Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_endpoint_is_not_taken_for_a_deleted_object() {
    let env = TestEnv::new().await;
    let body = r#"{"code": "unknown_endpoint", "reason": "in any words"}"#;
    let without_endpoints: Router = Router::new().fallback((StatusCode::NOT_FOUND, body));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, without_endpoints).await });

    let said = said(command(&env.path(""), &["cache", "cleanup-policy", "delete", "--group", "1", "--url", &url]));
    assert_eq!(said.code, Some(1), "{said:?}");
    assert!(said.err.contains("runs an older version"), "{said:?}");
}

//! `roadstead audit`.

use serde_json::json;

use super::console::Console;
use crate::test_env::TAG;

#[tokio::test(flavor = "multi_thread")]
async fn a_change_shows_only_the_values_that_differ_and_no_password() {
    let console = Console::new().await;

    for (password, hardened) in [("hunter2", "false"), ("hunter3", "false"), ("hunter3", "true")] {
        let file = console.env.write("password", password);
        console.does(&[
            "upstream",
            "update",
            "local",
            "--username",
            "me",
            "--password-file",
            &file,
            "--no-test",
            "--hardened",
            hardened,
        ]);
    }
    console.until(|| console.does(&["audit"]).contains("hardened: false → true")).await;

    let events = console.json(&["audit", "--limit", "2"]);
    let fields: Vec<_> = events.as_array().unwrap().iter().map(|event| &event["records"][0]["fields"]).collect();
    assert_eq!(json!(fields), json!([["hardened"], ["password"]]));
    assert!(console.does(&["audit"]).contains("password: replaced"));
    assert!(!console.json(&["audit"]).to_string().contains("hunter"));
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_keep_their_names_after_they_are_gone() {
    let console = Console::new().await;
    console.does(&["group", "create", "shop"]);
    console.does(&["upstream", "link", "local", "--registry", "shop"]);
    console.does(&["upstream", "unlink", "local", "--registry", "shop"]);
    console.does(&["token", "create", "laptop"]);
    console.does(&["token", "revoke", "laptop"]);
    console.env.pull(&console.roadstead, TAG).await;
    let pulled = format!("pulled {}", console.env.full_name("library/demo:1"));
    console.until(|| console.does(&["audit"]).contains(&pulled)).await;

    assert!(console.does(&["audit"]).contains("revoked token laptop"));
    let shared = console.does(&["audit", "--kind", "change", "--upstream", "local"]);
    assert!(shared.contains("added upstream default/local to registry shop"), "{shared}");
    assert!(shared.contains("removed upstream default/local from registry shop"), "{shared}");
    assert!(!shared.contains("laptop") && !shared.contains("pulled"), "{shared}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_continues_until_it_has_every_record_once() {
    let console = Console::new().await;
    // More records than fit into one response.
    for number in 0..110 {
        console.env.get(&console.roadstead, &format!("manifests/gone-{number}")).await;
    }
    let failed = || console.json(&["audit", "--failed", "--limit", "1000"]).as_array().unwrap().clone();
    console.until(|| failed().iter().any(|event| event["records"][0]["reference"] == "gone-109")).await;

    let mut references: Vec<_> = failed().iter().map(|event| event["records"][0]["reference"].to_string()).collect();
    references.sort_unstable();
    let mut expected: Vec<_> = (0..110).map(|number| json!(format!("gone-{number}")).to_string()).collect();
    expected.sort_unstable();
    assert_eq!(references, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_pulls_are_counted_once_with_their_time_and_address_across_pages() {
    let console = Console::new().await;
    for _ in 0..30 {
        console.env.pull(&console.roadstead, TAG).await;
    }

    let mut pulls = 0;
    let mut cursor = Vec::new();
    loop {
        let mut arguments = vec!["audit", "--client", "127.0.0.1", "--limit", "5"];
        arguments.extend(cursor.iter().map(String::as_str));
        let said = console.types(&arguments);
        for line in said.out.lines() {
            let (time, event) = line.split_once("  ").unwrap();
            assert!(time.ends_with('Z') && roadstead_api::Time::parse(time).is_some(), "{line}");
            assert!(event.starts_with("anonymous (127.0.0.1) pulled "), "{line}");
            pulls += event.strip_suffix(" times").map_or(1, |rest| rest.rsplit(' ').next().unwrap().parse().unwrap());
        }

        let Some(flag) = said.err.split('`').nth(1) else { break };
        cursor = flag.split(' ').map(str::to_owned).collect();
    }
    assert_eq!(pulls, 30);
}

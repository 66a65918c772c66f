//! The overview, `status` and `doctor` print the same list of what needs attention.

use roadstead_testkit::command;

use super::browser::Browser;
use crate::test_env::TestEnv;

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_status_and_doctor_show_the_same_items_and_warnings_fail_neither_command() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let run = |args: &[&str]| {
        let mut process = command(&env.path(""), args);
        process.env("ROADSTEAD_URL", &roadstead.url).env("ROADSTEAD_TOKEN", env.admin_token()).env("PATH", "");
        let output = process.output().unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(admin.open("/ui/").await.headline(), "Overview Nothing needs attention");
    assert!(run(&["status"]).contains("Nothing needs attention."));

    let digest = format!("sha256:{}", "ab".repeat(32));
    run(&["image", "recall", &digest, "--reason", "steals credentials", "--yes"]);
    run(&["token", "create", "ci", "--role", "reader", "--expires-in", "20d"]);

    let status: serde_json::Value = serde_json::from_str(&run(&["status", "--output", "json"])).unwrap();
    let items = status["attention"]["items"].as_array().unwrap();
    let kinds: Vec<_> = items.iter().map(|item| item["kind"].as_str().unwrap()).collect();
    assert_eq!(kinds, ["recent_recall", "token_expiring"]);

    let overview = admin.open("/ui/").await;
    assert_eq!(overview.headline(), "Overview Needs attention");
    assert!(!overview.html.contains("need attention"), "the badge says it once: {}", overview.html);

    let page = overview.html.replace("<code>", "`").replace("</code>", "`");
    for text in [page, run(&["status"]), run(&["doctor"])] {
        for item in items {
            assert!(text.contains(item["summary"].as_str().unwrap()), "{item}: {text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_gives_no_all_clear_while_most_of_a_few_pulls_fail() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;

    let link = r#"<a href="/ui/why#failures">"#;
    assert!(!admin.open("/ui/").await.html.contains(link));

    env.get(&roadstead, "manifests/missing").await;

    let overview = admin.open("/ui/").await;
    assert_eq!(overview.headline(), "Overview Most pulls failed");
    assert!(overview.html.contains(&format!("{link}1 of 1 pull failed")), "{}", overview.html);

    let list = admin.open("/ui/why").await.html;
    let (_, failures) = list.split_once(r#"id="failures""#).unwrap();
    assert!(failures.contains("missing") && failures.contains(r#"<td class="n">1</td>"#), "{failures}");
}

//! `usage adoption` and `rule try`, after a real pull.

use roadstead_synthetic::registry::{Config, Upstream};
use serde_json::json;

use super::console::Console;
use crate::test_env::TAG;

#[tokio::test(flavor = "multi_thread")]
async fn a_pulled_image_with_a_counterpart_is_reported_and_a_rule_is_tried_on_it() {
    let console = Console::new().await;
    assert!(console.does(&["usage", "adoption"]).contains("`roadstead upstream update UPSTREAM --hardened`"));

    let hardened = Upstream::start(Config::default()).await.unwrap();
    hardened.push("demo", "1-debian13", &console.env.image);
    let file = console.env.write("counterparts", "# Builds need a shell.\n\ngolang:*=golang:1.25-dev # until 1.26\n");
    let url = hardened.url();
    console.does(&["upstream", "add", "dhi", &url, "--registry", "1", "--hardened", "true", "--counterparts", &file]);
    let shown = console.json(&["upstream", "show", "dhi"]);
    assert_eq!((&shown["hardened"], &shown["counterparts"]), (&json!(true), &json!(["golang:* = golang:1.25-dev"])));
    let invalid = console.env.write("invalid", "\ngolang\n");
    let refused = console.fails(64, &["upstream", "update", "dhi", "--counterparts", &invalid]);
    assert!(refused.contains("line 2 is not a valid mapping"), "{refused}");

    console.env.pull(&console.roadstead, TAG).await;
    console.until(|| console.json(&["usage", "adoption"])["total"]["replaceable_pulls"] == 1).await;
    let report = console.does(&["usage", "adoption"]);
    let answer = "0 % of pulls use hardened images. Another 100 % could.\n\
                  1 image has a hardened counterpart and is still requested, by 1 of 1 team.\n";
    let row = format!("{}  {}/demo:1-debian13", console.env.full_name("library/demo:1"), &url["http://".len()..]);
    assert!(report.starts_with(answer) && report.contains(&row), "{report}");

    let trial = console.does(&["upstream", "filter", "try", "local", "deny library/demo"]);
    assert!(trial.starts_with("It would have refused 1 pull by 1 team in the last 28 days.\n"), "{trial}");
    assert_eq!(console.json(&["upstream", "filter", "try", "local", "deny library/other"])["pulls"], 0);
    assert!(console.fails(64, &["upstream", "filter", "try", "local", "library/demo"]).contains("is not a filter"));
}

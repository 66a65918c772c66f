//! The tabs of the Policy page: held images, checks and recalls.

use roadstead_testkit::{Roadstead, eventually};
use serde_json::{Value, json};

use super::browser::Browser;
use crate::test_env::{REPOSITORY, TAG, TestEnv};

const WITHHELD: &str = "/ui/policy/withheld";
const CHECKS: &str = "/ui/policy/checks";
const RECALLS: &str = "/ui/policy/recalls";

/// Sends a request to `/api/v1` with a token, and returns the response. It is null if there is no body.
pub(super) async fn post(env: &TestEnv, roadstead: &Roadstead, token: &str, path: &str, body: Value) -> Value {
    let request = env.client.post(format!("{}/api/v1/{path}", roadstead.url)).bearer_auth(token);
    let response = request.header("content-type", "application/json").body(body.to_string()).send().await.unwrap();
    serde_json::from_str(&response.error_for_status().unwrap().text().await.unwrap()).unwrap_or_default()
}

pub(super) async fn until_it_shows(browser: &Browser, target: &str, text: &str) {
    eventually(&format!("{target} shows {text}"), async || browser.open(target).await.html.contains(text)).await;
}

/// Requires the check `signed` for all images, and accepts that this affects the images in use.
async fn require_check(admin: &Browser) {
    let rule = [("effect", "require"), ("image", "**"), ("check", "signed"), ("add", "require ** passes signed")];
    assert_eq!(admin.send("/ui/policy/rule", &rule).await.location, CHECKS);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_empty_tab_explains_itself_and_offers_changes_only_to_maintainers() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let maintainer = Browser::with_role(&env, &roadstead, "maintainer").await;
    let reader = Browser::with_role(&env, &roadstead, "reader").await;

    for (tab, text) in [
        ("/ui/policy", "No rules yet"),
        (WITHHELD, "No images are withheld"),
        (CHECKS, "No checks are required"),
        (RECALLS, "No recalls or releases"),
    ] {
        for (browser, may_change) in [(&maintainer, true), (&reader, false)] {
            let page = browser.open(tab).await;
            assert_eq!(page.headline(), "Policy");
            assert!(page.html.contains(text), "{}", page.html);
            assert_eq!(page.html.contains(">Require a check</a>"), may_change, "{tab}");
            let main_button = r#"class="button main" href="/ui/policy/rule?effect=warn">Add a rule<"#;
            assert_eq!(page.html.contains(main_button), may_change, "{tab}");
        }
    }
    assert_eq!(maintainer.open("/ui/policy?group=2").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_that_waits_for_a_check_is_listed_and_released() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;
    require_check(&admin).await;
    assert!(admin.open(CHECKS).await.html.contains("roadstead check run signed"));

    until_it_shows(&admin, WITHHELD, "Must pass “signed”.").await;
    assert!(admin.open(&format!("{WITHHELD}?state=recalled")).await.html.contains("No withheld images match"));
    let reader = Browser::with_role(&env, &roadstead, "reader").await;
    assert!(!reader.open(WITHHELD).await.html.contains("/ui/policy/withheld/release"));

    let release = format!("{WITHHELD}/release?image={}@{}", env.full_name(REPOSITORY), env.image.digest());
    assert_eq!(reader.send(&release, &[]).await.status, 403);
    let blocks_a_pull = async || admin.open(CHECKS).await.html.contains("oldest: ");
    assert!(env.get(&roadstead, "manifests/1").await.error_for_status().is_err());
    eventually("the check blocks a pull", blocks_a_pull).await;
    assert_eq!(admin.send(&release, &[("reason", "verified by hand")]).await.location, WITHHELD);
    assert!(admin.open(WITHHELD).await.html.contains("No images are withheld"));
    assert!(admin.open(RECALLS).await.html.contains("verified by hand"));
    assert!(!blocks_a_pull().await);
    env.pull(&roadstead, TAG).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pass_is_listed_with_its_worker_and_voided() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;
    require_check(&admin).await;

    let spec = json!({ "name": "signer", "check": "signed", "role": "reader", "group_id": 1 });
    let created = post(&env, &roadstead, &env.admin_token(), "tokens", spec).await;
    let as_worker =
        async |path: &str, body: Value| post(&env, &roadstead, created["token"].as_str().unwrap(), path, body).await;
    eventually("the worker gets a digest", async || {
        !as_worker("checks/claim", json!({ "check": "signed" })).await.is_null()
    })
    .await;
    let report = json!({ "name": env.full_name(REPOSITORY), "digest": env.image.digest(), "has_passed": true });
    as_worker("checks/report", report).await;
    until_it_shows(&admin, CHECKS, "Passed by signer").await;

    let void = format!("{CHECKS}/void");
    assert_eq!(admin.send(&void, &[("worker", "signer")]).await.headline(), "Void the results of “signer”?");
    assert_eq!(admin.send(&void, &[("worker", "signer"), ("confirmed", "yes")]).await.location, CHECKS);
    assert!(!admin.open(CHECKS).await.html.contains("Passed by signer"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_is_listed_with_its_reason_and_undone() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let reader = Browser::with_role(&env, &roadstead, "reader").await;
    env.pull(&roadstead, TAG).await;
    let digest = env.image.digest();
    let recall = json!({ "digests": [digest], "reason": "steals credentials" });
    post(&env, &roadstead, &env.admin_token(), "groups/1/decisions/recall", recall).await;

    for (browser, may_act) in [(&admin, true), (&reader, false)] {
        let html = browser.open(RECALLS).await.html;
        assert!(html.contains("steals credentials"), "{html}");
        assert_eq!([html.contains("Who pulled it"), html.contains(">Undo<")], [may_act; 2]);
    }

    let undo = [("kind", "recalled"), ("digest", digest), ("confirmed", "yes")];
    let target = format!("{RECALLS}/undo");

    // A page from before the recall may still offer to undo a release.
    admin.send(&target, &[("kind", "released"), ("digest", digest), ("confirmed", "yes")]).await;
    assert!(admin.open(RECALLS).await.html.contains("steals credentials"));

    assert!(admin.send(&target, &undo[..2]).await.headline().starts_with("Undo the recall of"));
    assert_eq!(admin.send(&target, &undo).await.location, RECALLS);
    env.pull(&roadstead, TAG).await;
}

//! The adoption page, after a real pull.

use reqwest::Method;
use reqwest::header::CONTENT_DISPOSITION;
use roadstead_synthetic::registry::{Config, Fault, Upstream};

use super::browser::Browser;
use crate::test_env::{TAG, TestEnv};
use roadstead_testkit::TIMEOUT;

#[tokio::test(flavor = "multi_thread")]
async fn a_pulled_image_with_a_counterpart_is_shown_and_a_rule_is_tried_on_it() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    assert_eq!(admin.open("/ui/adoption").await.headline(), "Adoption Not set up");

    let hardened = Upstream::start(Config::default()).await.unwrap();
    hardened.push("demo", "1-debian13", &env.image);
    let add = format!("{}/api/v1/registries/1/upstreams?name=dhi&hardened=true&url={}", roadstead.url, hardened.url());
    env.client
        .post(add)
        .header("x-accept-hazards", "all")
        .bearer_auth(env.admin_token())
        .send()
        .await
        .unwrap()
        .error_for_status()
        .unwrap();
    env.pull(&roadstead, TAG).await;
    let counted =
        async { while !admin.open("/ui/adoption").await.html.contains("100\u{a0}% of pulls in the last 4 weeks") {} };
    tokio::time::timeout(TIMEOUT, counted).await.expect("the pull is counted");

    let html = admin.open("/ui/adoption?weeks=1").await.html;
    assert!(html.contains("in the last 7 days") && html.contains("/ui/adoption/team?name=anonymous"), "{html}");
    assert!(html.contains("Sorted by the share of pulls that could switch"), "{html}");
    let team = admin.open("/ui/adoption/team?name=anonymous").await;
    assert_eq!(team.headline(), "anonymous 1 image to replace");
    assert!(team.html.contains("/ui/policy/rule?effect=replace&#38;"), "{}", team.html);
    for name in [env.full_name("library/demo:1"), format!("{}/demo:1-debian13", &hardened.url()["http://".len()..])] {
        assert!(team.html.contains(&format!("/ui/images/{name}?registry=1")), "{}", team.html);
    }

    let csv = admin.request(Method::GET, "/ui/adoption/csv").send().await.unwrap();
    assert_eq!(csv.headers()[CONTENT_DISPOSITION], "attachment; filename=\"adoption.csv\"");
    assert!(csv.text().await.unwrap().contains("library/demo,'1,2,demo,1-debian13"));

    let trial = format!("/ui/policy/rule?effect=deny&image={}", env.full_name("library/demo"));
    let reader = Browser::with_role(&env, &roadstead, "reader").await;
    for (browser, may_add) in [(&admin, true), (&reader, false)] {
        let html = browser.open(&trial).await.html.replace('\u{a0}', " ");
        assert!(html.contains("It would have refused 1 pull by 1 team"), "{html}");
        assert_eq!(html.contains("Save rule"), may_add);
    }

    // The tags of the hardened upstream are forgotten at a restart.
    hardened.set_faults([Fault::bare_status(503, "down")]);
    roadstead.stop();
    let roadstead = env.start();
    let team = Browser::admin(&env, &roadstead).await.open("/ui/adoption/team?name=anonymous").await;
    assert_eq!(team.headline(), "anonymous Not fully checked");
}

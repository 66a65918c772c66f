//! The savings and the upstreams on the overview page.

use reqwest::header::SET_COOKIE;
use roadstead_testkit::eventually;

use super::browser::Browser;
use crate::test_env::{TAG, TestEnv};

#[tokio::test(flavor = "multi_thread")]
async fn money_is_shown_once_the_visitor_has_set_a_price() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let mut browser = Browser::admin(&env, &roadstead).await;
    env.pull(&roadstead, TAG).await;
    eventually("the pull is counted", async || browser.open("/ui/").await.html.contains("Downloads saved")).await;
    assert!(!browser.open("/ui/").await.html.contains("Money saved"));

    let response = browser.form("/ui/price", &[("price", "0.09"), ("currency", "$")]).send().await.unwrap();
    let (price, _attributes) = response.headers()[SET_COOKIE].to_str().unwrap().split_once(';').unwrap();
    browser.cookie = format!("{}; {price}", browser.cookie);

    assert!(browser.open("/ui/").await.html.contains("Money saved"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_pull_is_enough_for_a_chart() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let browser = Browser::admin(&env, &roadstead).await;
    env.pull(&roadstead, TAG).await;
    eventually("the pull is counted", async || browser.open("/ui/").await.html.contains("Downloads saved")).await;

    let html = browser.open("/ui/").await.html;
    assert!(html.contains("Cache savings") && html.contains(r#"class="chart""#), "{html}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_has_bars_only_for_the_half_hours_with_requests() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let browser = Browser::admin(&env, &roadstead).await;
    let bars = async || browser.open("/ui/upstreams").await.html.matches(r#"width="2" height="16""#).count();
    assert_eq!(bars().await, 0);

    env.pull(&roadstead, TAG).await;

    // The pull may span the start of a half hour.
    eventually("the pull has a bar", async || matches!(bars().await, 1 | 2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pages_that_count_pulls_name_the_gap_of_a_crash() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    env.pull(&roadstead, TAG).await;
    let browser = Browser::admin(&env, &roadstead).await;
    eventually("the pull is counted", async || browser.open("/ui/").await.html.contains("Downloads saved")).await;
    let preview = format!("/ui/policy/rule?effect=deny&image={}", env.full_name("library/unused"));
    let pages = ["/ui/", "/ui/adoption", preview.as_str()];
    for page in pages {
        assert!(!browser.open(page).await.html.contains("may be missing, because"), "{page}");
    }

    roadstead.kill();
    let roadstead = env.start();

    let browser = Browser::admin(&env, &roadstead).await;
    let pullers = format!("/ui/who?image={}", env.image.digest());
    for page in pages.into_iter().chain(["/ui/audit", &pullers]) {
        eventually(page, async || browser.open(page).await.html.contains("may be missing, because")).await;

        let html = browser.open(page).await.html;
        assert!(html.contains(" UTC may be missing") && !html.contains("Z may be missing"), "{page}: {html}");
    }
}

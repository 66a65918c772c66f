//! Forms that are refused, outdated or sent twice change nothing.

use reqwest::Method;
use roadstead_testkit::eventually;
use serde_json::json;

use super::browser::{Browser, Page};
use super::policy::post;
use crate::test_env::{REPOSITORY, TAG, TestEnv};

/// The secret that a page shows.
fn secret<'a>(page: &'a Page, prefix: &str) -> &'a str {
    let start = page.html.find(prefix).unwrap_or_else(|| panic!("no secret: {}", page.html));
    page.html[start..].split(['<', '"', ' ']).next().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_form_saves_none_of_its_fields() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    post(&env, &roadstead, &env.admin_token(), "groups/1/registries", json!({ "name": "taken" })).await;
    let configuration = async || {
        let mut lists = Vec::new();
        for name in ["groups", "registries"] {
            let request = env.client.get(format!("{}/api/v1/{name}", roadstead.url)).bearer_auth(env.admin_token());
            lists.push(request.send().await.unwrap().text().await.unwrap());
        }
        lists
    };
    let before = configuration().await;

    let too_long = "a".repeat(300);
    let forms: [(&str, &[(&str, &str)]); 3] = [
        ("/ui/registries/1/edit", &[("name", "taken"), ("anonymous_pull", "true"), ("accept_hazards", "all")]),
        ("/ui/settings/groups", &[("path", "shop"), ("registry", &too_long)]),
        ("/ui/settings/groups", &[("path", "default"), ("registry", "another")]),
    ];
    for (target, fields) in forms {
        let refused = admin.send(target, fields).await;
        assert!(refused.html.contains("aria-invalid"), "{target}: {} {}", refused.status, refused.html);
        assert_eq!(configuration().await, before, "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_clicks_of_a_double_click_show_the_new_secret() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;

    let forms = [
        ("/ui/settings/tokens", "rst_", vec![("name", "ci"), ("role", "reader"), ("group_id", "1")]),
        ("/ui/settings/webhooks/form", "whsec_", vec![("name", "chat"), ("address", "http://127.0.0.1:1/hook")]),
    ];
    for (target, prefix, typed) in forms {
        let page = admin.open(target).await;
        let fields = [page.hidden_fields("submission"), typed].concat();

        let (first, second) = tokio::join!(admin.send(target, &fields), admin.send(target, &fields));
        assert_eq!(secret(&first, prefix), secret(&second, prefix));
    }
}

/// A restart stands for another gateway, which has not seen the first submission.
#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_that_is_sent_again_keeps_the_secret_that_was_shown() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let token = json!({ "name": "ci", "group_id": 1, "role": "reader" });
    let token = post(&env, &roadstead, &env.admin_token(), "tokens", token).await;
    let target = format!("/ui/settings/tokens/{}/rotate", token["id"]);
    let page = admin.open(&target).await;
    let fields = [page.hidden_fields("Rotate token"), vec![("overlap_seconds", "0")]].concat();
    let rotated = admin.send(&target, &fields).await;

    roadstead.stop();
    let roadstead = env.start();
    let refused = Browser::admin(&env, &roadstead).await.send(&target, &fields).await;

    assert!(refused.html.contains("has been rotated in the meantime"), "{}", refused.html);
    Browser::sign_in(&env, &roadstead, secret(&rotated, "rst_")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_question_of_a_purge_names_the_pin_and_an_earlier_answer_does_not_cover_it() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;

    let image = format!("1/{REPOSITORY}");
    let forms: [(&str, &[(&str, &str)]); 3] = [
        ("/ui/images", &[("change", "purge"), ("image", &image)]),
        ("/ui/upstreams/1/purge", &[]),
        ("/ui/registries/1/purge", &[]),
    ];
    let mut questions = Vec::new();
    for (target, fields) in forms {
        questions.push(admin.send(target, fields).await);
    }

    let pin = json!({ "effect": "pin", "image": env.full_name(REPOSITORY), "tag": TAG, "digest": env.image.digest() });
    let request = env.client.patch(format!("{}/api/v1/groups/1/rules", roadstead.url)).bearer_auth(env.admin_token());
    let request = request.header("content-type", "application/json").body(json!({ "add": [pin] }).to_string());
    request.send().await.unwrap().error_for_status().unwrap();

    for ((target, fields), earlier) in forms.into_iter().zip(&questions) {
        for page in [admin.send(target, &earlier.hidden_fields("confirmed")).await, admin.send(target, fields).await] {
            assert!(page.html.contains("is pinned to"), "{target}: {} {}", page.status, page.html);
        }
    }

    let (target, fields) = forms[0];
    let question = admin.send(target, fields).await;
    assert_eq!(admin.send(target, &question.hidden_fields("confirmed")).await.status, 303);
    let is_purged = async || !admin.send("/ui/upstreams/1/purge", &[]).await.html.contains("is pinned to");
    eventually("the pinned image is purged", is_purged).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_between_a_question_and_its_answer_does_not_void_the_answer() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let token = json!({ "name": "ci", "group_id": 1, "role": "reader" });
    let token = post(&env, &roadstead, &env.admin_token(), "tokens", token).await;
    let revoke = format!("/ui/settings/tokens/{}/revoke", token["id"]);
    let filter = [("filter", "deny library/demo"), ("accept_hazards", "pulls_refused")];
    let revocation = admin.send(&revoke, &[]).await;
    let addition = admin.send("/ui/upstreams/1/filters", &filter).await;

    let pull = env.request(Method::GET, &roadstead, "manifests/1").bearer_auth(token["token"].as_str().unwrap());
    assert_eq!(pull.send().await.unwrap().status(), 200);
    eventually("both questions count the pull", async || {
        admin.send(&revoke, &[]).await.html.contains("was last used")
            && admin.send("/ui/upstreams/1/filters", &filter).await.html.contains("would have refused 1")
    })
    .await;

    assert_eq!(admin.send("/ui/upstreams/1/filters", &addition.hidden_fields("confirmed")).await.status, 303);
    let answer = [revocation.hidden_fields("confirmed"), vec![("confirmed", "ci")]].concat();
    assert_eq!(admin.send(&revoke, &answer).await.status, 303);
}

//! The hold of a repository after a recall: the recall form, the pages that show the hold, and the form that ends it.

use roadstead_synthetic::image::Image;
use roadstead_testkit::{Roadstead, eventually};
use serde_json::json;

use super::browser::Browser;
use super::policy::{post, until_it_shows};
use crate::test_env::{REPOSITORY, TAG, TestEnv};

const TAG_PAGE: &str = "/ui/images/library/demo:1?registry=1";
const RECALLS: &str = "/ui/policy/recalls";
const RECALL: [(&str, &str); 2] = [("change", "recall"), ("reason", "steals credentials")];

/// Moves the tag to a new image, and waits until the tag's page shows that image.
async fn publish(env: &TestEnv, browser: &Browser, seed: u64) -> Image {
    let image = Image::builder(seed).layers(&[100]).build();
    env.upstream.push(REPOSITORY, TAG, &image);
    browser.send(TAG_PAGE, &[]).await;
    until_it_shows(browser, TAG_PAGE, image.digest()).await;
    image
}

/// Pulls the good image, and then publishes the one that will be recalled.
async fn compromise(env: &TestEnv, roadstead: &Roadstead, browser: &Browser) -> Image {
    env.pull(roadstead, TAG).await;
    env.until_recorded(roadstead).await;
    publish(env, browser, 2).await
}

async fn until_served(env: &TestEnv, roadstead: &Roadstead, image: &Image) {
    let is_served = async || {
        let response = env.get(roadstead, "manifests/1").await;
        response.headers().get("docker-content-digest").is_some_and(|digest| digest == image.digest())
    };
    eventually("the tag serves the image", is_served).await;
}

fn digest_page(env: &TestEnv, image: &Image) -> String {
    format!("/ui/who?group=1&image={}@{}", env.full_name(REPOSITORY), image.digest())
}

fn accept_form(env: &TestEnv) -> String {
    format!("{RECALLS}/accept?repository={}&group=1", env.full_name(REPOSITORY))
}

fn links_to(html: &str, address: &str) -> bool {
    html.contains(&format!("href=\"{}", address.replace('&', "&#38;")))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_page_about_a_hold_leads_to_the_form_that_ends_it() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let maintainer = Browser::with_role(&env, &roadstead, "maintainer").await;
    let reader = Browser::with_role(&env, &roadstead, "reader").await;
    let compromised = compromise(&env, &roadstead, &maintainer).await;
    let form = accept_form(&env);

    let result = maintainer.send(&digest_page(&env, &compromised), &RECALL).await.html;
    assert!(links_to(&result, &form), "{result}");

    let corrected = publish(&env, &maintainer, 3).await;
    for page in ["/ui/", RECALLS, TAG_PAGE, &digest_page(&env, &corrected)] {
        eventually(&format!("{page} links to the form"), async || links_to(&maintainer.open(page).await.html, &form))
            .await;
        assert!(!links_to(&reader.open(page).await.html, &form), "{page}");
    }
    assert_eq!([reader.open(&form).await.status, reader.send(&form, &[]).await.status], [403; 2]);

    let page = maintainer.open(&form).await;
    assert_eq!(page.headline(), format!("Accept {}", env.full_name(REPOSITORY)));
    for text in [compromised.digest(), "steals credentials", corrected.digest(), "Checked 1 tag"] {
        assert!(page.html.contains(text), "{text} is missing from {}", page.html);
    }
    env.pull(&roadstead, TAG).await;

    assert_eq!(maintainer.send(&form, &[]).await.location, RECALLS);
    until_served(&env, &roadstead, &corrected).await;
    assert!(maintainer.open(&form).await.headline().ends_with("is not held"));
    let html = maintainer.open(RECALLS).await.html;
    let (_, recalls) = html.split_once("<tbody>").unwrap();
    assert!(recalls.contains("demo"), "the recall does not name its image: {recalls}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_a_held_tag_releases_the_waiting_image_and_does_not_offer_to_recall_the_good_one() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let compromised = compromise(&env, &roadstead, &admin).await;
    assert!(admin.open(TAG_PAGE).await.html.contains(">Recall…</a>"));

    admin.send(&digest_page(&env, &compromised), &RECALL).await;
    assert!(!admin.open(TAG_PAGE).await.html.contains(">Recall…</a>"));

    let corrected = publish(&env, &admin, 3).await;
    let release = digest_page(&env, &corrected) + "&release=yes";
    let html = admin.open(TAG_PAGE).await.html;
    assert!(links_to(&html, &release) && !html.contains(">Recall…</a>"), "{html}");

    let result = admin.send(&release, &[("change", "release")]).await.html;
    assert!(links_to(&result, &accept_form(&env)), "the hold stays: {result}");
    until_served(&env, &roadstead, &corrected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_result_of_a_recall_lists_the_later_images() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let compromised = compromise(&env, &roadstead, &admin).await;
    let later = publish(&env, &admin, 3).await;

    let result = admin.send(&digest_page(&env, &compromised), &RECALL).await.html;
    assert!(links_to(&result, &digest_page(&env, &later)), "{result}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_holds_the_named_repository_unless_the_visitor_declines() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let [broken, compromised] = [2, 3].map(|seed| digest_page(&env, &Image::builder(seed).layers(&[100]).build()));
    assert!(admin.open(&broken).await.html.contains("name=\"no_hold\""));

    let result = admin.send(&broken, &[RECALL[0], RECALL[1], ("no_hold", "true")]).await.html;
    assert!(result.contains("This recall holds no repository"), "{result}");
    assert!(!admin.open(RECALLS).await.html.contains("Held repositories"));

    // Roadstead has never seen this digest, so only the page can tell it the repository.
    admin.send(&compromised, &RECALL).await;
    assert!(links_to(&admin.open(RECALLS).await.html, &accept_form(&env)));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_admin_accepts_a_repository_that_is_held_in_all_groups() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let maintainer = Browser::with_role(&env, &roadstead, "maintainer").await;
    let image = format!("{}@{}", env.full_name(REPOSITORY), env.image.digest());
    let recall = json!({ "digests": [image], "reason": "steals credentials", "all_groups": true });
    post(&env, &roadstead, &env.admin_token(), "groups/1/decisions/recall", recall).await;
    let form = accept_form(&env);
    let all_groups = [("all_groups", "true")];

    let html = maintainer.open(&form).await.html;
    assert!(html.contains("only an admin can accept it") && !html.contains(">Accept repository"), "{html}");
    assert_eq!(maintainer.send(&form, &all_groups).await.status, 403);

    assert!(admin.open(&form).await.html.contains("name=\"all_groups\""));
    assert_eq!(admin.send(&form, &all_groups).await.location, RECALLS);
    assert!(admin.open(&form).await.headline().ends_with("is not held"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_recall_of_a_pinned_digest_mentions_the_pin_and_the_hold() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    compromise(&env, &roadstead, &admin).await;
    let image = env.full_name("library/demo:1");
    let pin =
        [("effect", "pin"), ("image", image.as_str()), ("digest", env.image.digest()), ("reason", "x"), ("add", "new")];
    assert_eq!(admin.send("/ui/policy/rule", &pin).await.status, 303);

    let page = digest_page(&env, &env.image);
    assert!(admin.open(&page).await.html.contains("A recall would overrule the pin"));
    assert!(admin.send(&page, &RECALL).await.html.contains("The recall overrules the pin"));

    let html = admin.open(TAG_PAGE).await.html;
    for expected in ["the pin has no effect", "is held after a recall", "Unpin…"] {
        assert!(html.contains(expected), "{expected}: {html}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_a_replaced_image_shows_and_recalls_the_original() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;
    let replacement = Image::builder(5).layers(&[100]).build();
    env.upstream.push("acme/demo", TAG, &replacement);
    let [from, to] = [REPOSITORY, "acme/demo"].map(|name| env.full_name(name));
    let text = format!("replace {from} with {to}");
    let rule = [("effect", "replace"), ("image", &*from), ("instead", &*to), ("add", &*text)];
    assert_eq!(admin.send("/ui/policy/rule", &rule).await.status, 303);
    until_served(&env, &roadstead, &replacement).await;
    env.until_recorded(&roadstead).await;

    let html = admin.open(TAG_PAGE).await.html;

    assert!(links_to(&html, &digest_page(&env, &env.image)), "{html}");
    assert!(!html.contains(&format!("@{}", replacement.digest())), "{html}");
    assert!(html.contains(&format!("effect=deny&#38;image={from}")), "{html}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_review_from_before_another_recall_does_not_end_the_hold() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let first = compromise(&env, &roadstead, &admin).await;
    admin.send(&digest_page(&env, &first), &RECALL).await;
    let form = accept_form(&env);
    let review = admin.open(&form).await;

    let second = publish(&env, &admin, 3).await;
    admin.send(&digest_page(&env, &second), &RECALL).await;
    let refused = admin.send(&form, &review.hidden_fields("Accept repository")).await;

    assert!(refused.html.contains("still held") && refused.html.contains(second.digest()), "{}", refused.html);
    assert_eq!(admin.send(&form, &refused.hidden_fields("Accept repository")).await.location, RECALLS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_from_before_a_newer_recall_does_not_undo_it() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let target = digest_page(&env, &compromise(&env, &roadstead, &admin).await);
    admin.send(&target, &RECALL).await;
    let pages = [admin.open(&target).await, admin.open(&target).await];
    let [sent, left_open] =
        pages.each_ref().map(|page| [page.hidden_fields("Undo recall"), vec![("change", "undo")]].concat());
    admin.send(&target, &sent).await;
    assert!(!admin.open(&target).await.html.contains("Undo recall"));

    admin.send(&target, &RECALL).await;
    admin.send(&target, &sent).await;
    let refused = admin.send(&target, &left_open).await.html;

    assert!(refused.contains("has been recalled again"), "{refused}");
    assert!(admin.open(&target).await.html.contains("Undo recall"));
}

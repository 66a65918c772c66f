//! The pages about images say what pulls really get.

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::Fault;
use roadstead_testkit::{Roadstead, eventually};

use super::browser::Browser;
use super::policy::until_it_shows;
use crate::test_env::{REPOSITORY, TAG, TestEnv};

const PAGE: &str = "/ui/images/library/demo:1?registry=1";
const RULE_FORM: &str = "/ui/policy/rule";
const RECALL: [(&str, &str); 2] = [("change", "recall"), ("reason", "bad build")];

fn short(digest: &str) -> &str {
    &digest["sha256:".len()..][..12]
}

/// A server through which the tag has been pulled, and an admin's browser.
async fn after_a_pull() -> (TestEnv, Roadstead, Browser) {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;
    let admin = Browser::admin(&env, &roadstead).await;
    (env, roadstead, admin)
}

/// Moves the tag to a new image, and waits until its page shows that.
async fn publish(env: &TestEnv, admin: &Browser) -> Image {
    let image = Image::builder(2).layers(&[100]).build();
    env.upstream.push(REPOSITORY, TAG, &image);
    admin.send(PAGE, &[]).await;
    until_it_shows(admin, PAGE, image.digest()).await;
    image
}

/// Saves a rule, and confirms it if the form has doubts.
async fn save_rule(admin: &Browser, fields: &[(&str, &str)]) {
    let mut page = admin.send(RULE_FORM, &[fields, &[("add", "new")]].concat()).await;
    if let Some((before, _)) = page.html.split_once("\">Save anyway") {
        let rule = before.rsplit('"').next().unwrap().replace("&#34;", "\"");
        page = admin.send(RULE_FORM, &[fields, &[("add", rule.as_str())]].concat()).await;
    }
    assert_eq!(page.status, 303, "{}", page.html);
}

async fn pin(env: &TestEnv, admin: &Browser, digest: &str) {
    let image = env.full_name("library/demo:1");
    save_rule(admin, &[("effect", "pin"), ("image", &image), ("digest", digest), ("reason", "x")]).await;
}

fn digest_page(env: &TestEnv, image: &Image) -> String {
    format!("/ui/who?group=1&image={}@{}", env.full_name(REPOSITORY), image.digest())
}

/// The target of the link on the tag's page that has this label.
async fn link(admin: &Browser, label: &str) -> String {
    let html = admin.open(PAGE).await.html;
    let (before, _) = html.split_once(&format!(">{label}</a>")).unwrap_or_else(|| panic!("{label}: {html}"));
    let (_, target) = before.rsplit_once("href=\"").unwrap();
    target.split('"').next().unwrap().replace("&#38;", "&")
}

/// The text of the recall form, from the heading `after` on.
async fn outlook(admin: &Browser, page: &str, after: &str) -> String {
    let html = admin.open(page).await.html;
    let (_, rest) = html.split_once(after).unwrap_or_else(|| panic!("{after}: {html}"));
    rest.split("<h3>").next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_form_of_a_rollback_is_named_like_its_link() {
    let (env, _roadstead, admin) = after_a_pull().await;
    publish(&env, &admin).await;

    let form = admin.open(&link(&admin, "Roll back…").await).await;
    let preview = admin.send(RULE_FORM, &form.hidden_fields("Preview impact")).await;

    for page in [form, preview] {
        assert_eq!(page.headline(), "Roll back a tag");
        assert!(page.html.contains(">Roll back</button>"), "{}", page.html);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_rollback_the_bad_image_is_offered_for_a_recall() {
    let (env, _roadstead, admin) = after_a_pull().await;
    let bad = publish(&env, &admin).await;
    pin(&env, &admin, env.image.digest()).await;

    let html = admin.open(PAGE).await.html;

    assert!(html.contains(&format!("@{}\">Recall newest image…", bad.digest())), "{html}");
    assert!(!html.contains(">Recall…</a>"), "{html}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_recall_form_says_what_the_tag_will_serve_with_and_without_a_hold() {
    let (env, roadstead, admin) = after_a_pull().await;
    let bad = publish(&env, &admin).await;
    let of_bad = outlook(&admin, &digest_page(&env, &bad), "Recall this digest").await;
    assert!(of_bad.contains(&format!("will serve <code>{}</code>", short(env.image.digest()))), "{of_bad}");

    pin(&env, &admin, env.image.digest()).await;
    let of_good = digest_page(&env, &env.image);
    assert!(outlook(&admin, &of_good, "<h3>With a hold").await.contains("will be refused"));
    let without_hold = outlook(&admin, &of_good, "<h3>Without a hold").await;
    assert!(without_hold.contains(&format!("will serve <code>{}</code>", short(bad.digest()))), "{without_hold}");
    env.pull(&roadstead, TAG).await;

    admin.send(&of_good, &[RECALL[0], RECALL[1], ("no_hold", "true")]).await;
    assert_eq!(env.get(&roadstead, "manifests/1").await.headers()["docker-content-digest"], bad.digest());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_that_is_pinned_to_an_unavailable_digest_is_not_shown_as_served() {
    let (env, roadstead, admin) = after_a_pull().await;
    let missing = Image::builder(9).layers(&[100]).build();
    pin(&env, &admin, missing.digest()).await;
    let html = admin.open(PAGE).await.html;
    assert!(html.contains("pulls fail unless an upstream has it") && !html.contains("Serving "), "{html}");
    assert!(!html.contains("Recall newest image"), "this pin is no rollback: {html}");
    assert!(!html.contains(">Recall…</a>"), "the digest may not exist: {html}");
    assert!(html.contains("but most clients, including Docker, do not show it"), "{html}");

    assert_eq!(env.get(&roadstead, "manifests/1").await.status(), 403);
    until_it_shows(&admin, PAGE, "the last pull did not find it at any upstream").await;
    assert_eq!(admin.open(PAGE).await.headline(), format!("{}:1 Pulls fail", env.full_name(REPOSITORY)));
    until_it_shows(&admin, "/ui/images", "1 tag unavailable, pulls fail").await;
    until_it_shows(&admin, "/ui/policy/withheld", "Pulls fail. The newest digest is").await;

    let uncached = Image::builder(8).layers(&[100]).build();
    env.upstream.push(REPOSITORY, "other", &uncached);
    pin(&env, &admin, uncached.digest()).await;
    env.upstream.set_faults([Fault::status(503, "UNAVAILABLE")]);
    assert!(env.get(&roadstead, "manifests/1").await.status().is_server_error());
    until_it_shows(&admin, PAGE, "is not cached, and “local” is failing").await;
    until_it_shows(&admin, "/ui/images", "1 tag unavailable, pulls fail").await;

    pin(&env, &admin, env.image.digest()).await;
    until_it_shows(&admin, "/ui/images", "1 tag pinned<").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pin_of_a_denied_or_replaced_tag_is_shown_with_a_warning() {
    for (effect, verb, state) in [("deny", "denies", "refused"), ("replace", "replaces", "replaced")] {
        let (env, _roadstead, admin) = after_a_pull().await;
        env.upstream.push("acme/demo", TAG, &env.image);
        let [image, instead] = ["library/demo:1", "acme/demo:1"].map(|name| env.full_name(name));
        save_rule(&admin, &[("effect", effect), ("image", &image), ("instead", &instead)]).await;

        let form = admin.open(&format!("{RULE_FORM}?effect=pin&image={image}&digest={}", env.image.digest())).await;
        assert!(form.html.contains(&format!("{verb} this tag. The pin takes effect only when")), "{}", form.html);
        pin(&env, &admin, env.image.digest()).await;

        let html = admin.open(PAGE).await.html;
        assert!(html.contains(&format!("The pin takes effect as soon as pulls are no longer {state}")), "{html}");
        assert!(html.contains("Unpin…"), "{html}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_release_of_a_recalled_digest_is_refused() {
    let (env, roadstead, admin) = after_a_pull().await;
    let colleague = Browser::named(&env, &roadstead, "alice", "maintainer").await;
    let page = digest_page(&env, &env.image);
    colleague.send(&page, &RECALL).await;

    let image = format!("{}@{}", env.full_name(REPOSITORY), env.image.digest());
    for form in [format!("{page}&release=yes"), format!("/ui/policy/withheld/release?image={image}")] {
        let html = admin.send(&form, &[("change", "release")]).await.html;
        assert!(html.contains("cannot be released, because alice (token) has recalled"), "{html}");
        assert!(html.contains("bad build"), "{html}");
    }
    assert!(!admin.open("/ui/policy/recalls").await.html.contains("Released</span>"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_shows_that_pulls_of_a_deleted_tag_fail() {
    let (env, roadstead, admin) = after_a_pull().await;
    env.upstream.remove(REPOSITORY, TAG);

    eventually("pulls fail", async || env.get(&roadstead, "manifests/1").await.status() == 404).await;

    until_it_shows(&admin, "/ui/images", "1 deleted tag, pulls fail").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_a_deleted_tag_offers_a_pin_that_serves_it_again() {
    let (env, roadstead, admin) = after_a_pull().await;
    env.upstream.clear();
    eventually("pulls fail", async || env.get(&roadstead, "manifests/1").await.status() == 404).await;
    let summary = "the tag is no longer available at “local”. Pin it to serve the cached image again.";
    until_it_shows(&admin, PAGE, summary).await;

    let form = admin.open(&link(&admin, "Pin…").await).await.html;
    assert!(form.contains(env.image.digest()) && !form.contains("does not exist"), "{form}");

    pin(&env, &admin, env.image.digest()).await;
    env.pull(&roadstead, TAG).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn under_a_cooldown_the_pages_say_until_when_a_deleted_tag_is_served() {
    let (env, roadstead, admin) = after_a_pull().await;
    save_rule(&admin, &[("effect", "cooldown"), ("image", "**"), ("delay", "3d")]).await;
    env.upstream.remove(REPOSITORY, TAG);

    eventually("the list shows the deletion", async || {
        assert_eq!(env.get(&roadstead, "manifests/1").await.status(), 200);
        admin.open("/ui/images").await.html.contains("1 deleted tag, served until")
    })
    .await;

    let page = admin.open(PAGE).await;
    assert_eq!(page.headline(), format!("{}:1 Deleted at the upstream", env.full_name(REPOSITORY)));
    assert!(page.html.contains("tomorrow, and fail after that."), "{}", page.html);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_digest_that_is_older_than_a_released_one_blocks_no_pull() {
    let (env, roadstead, admin) = after_a_pull().await;
    let newer = publish(&env, &admin).await;
    save_rule(&admin, &[("effect", "require"), ("image", "**"), ("check", "signed")]).await;
    let checks = "/ui/policy/checks";
    assert!(env.get(&roadstead, "manifests/1").await.error_for_status().is_err());
    until_it_shows(&admin, checks, "2<span class=\"under\">oldest: ").await;

    admin.send(&format!("{}&release=yes", digest_page(&env, &newer)), &[("change", "release")]).await;

    assert!(!admin.open(checks).await.html.contains("oldest: "));
}

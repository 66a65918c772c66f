//! What protects the pages: sessions, origins, roles, escaping and headers.

use reqwest::Method;
use reqwest::header::{ACCEPT, CONTENT_SECURITY_POLICY, COOKIE, ORIGIN};
use roadstead_synthetic::registry::{Config, Effect, Fault, Upstream};
use tokio::task::JoinSet;

use super::browser::{Browser, Page};
use crate::test_env::{TAG, TestEnv};

const PAGES: [&str; 22] = [
    "/ui/",
    "/ui/registries/1",
    "/ui/registries/1/add",
    "/ui/registries/1/edit",
    "/ui/upstreams",
    "/ui/upstreams/1",
    "/ui/images",
    "/ui/policy",
    "/ui/policy/withheld",
    "/ui/policy/checks",
    "/ui/policy/recalls",
    "/ui/policy/rule",
    "/ui/adoption",
    "/ui/cluster",
    "/ui/audit",
    "/ui/why",
    "/ui/settings/tokens",
    "/ui/settings/tokens/worker",
    "/ui/settings/teams",
    "/ui/settings/teams/form",
    "/ui/settings/webhooks",
    "/ui/settings/webhooks/form",
];

#[tokio::test(flavor = "multi_thread")]
async fn only_a_browser_is_led_from_the_root_to_the_pages() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let browser = Page::of(env.client.get(&roadstead.url).header(ACCEPT, "text/html,*/*")).await;
    assert_eq!(browser.location, "/ui/");
    let client = Page::of(env.client.get(&roadstead.url)).await;
    assert_eq!(client.status, 404);
    assert!(client.html.starts_with(r#"{"errors":"#), "{}", client.html);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_page_needs_a_session_and_the_api_ignores_it() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    for page in PAGES {
        let answer = Page::of(env.client.get(format!("{}{page}", roadstead.url))).await;
        assert!(answer.location.starts_with("/ui/sign-in"), "{page}: {}", answer.status);
    }
    let admin = Browser::admin(&env, &roadstead).await;
    assert_eq!(admin.open("/api/v1/whoami").await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_of_another_site_changes_nothing() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let forged = env.client.post(format!("{}/ui/upstreams/1/delete", roadstead.url)).body("confirmed=local");
    let forged = forged.header(COOKIE, &admin.cookie).header(ORIGIN, "https://attacker.example");
    assert_eq!(Page::of(forged).await.status, 403);
    assert_eq!(admin.open("/ui/upstreams/1").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_cannot_send_the_forms_that_its_pages_lack() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let reader = Browser::with_role(&env, &roadstead, "reader").await;
    for (target, fields) in [
        ("/ui/upstreams/1/delete", &[("confirmed", "local")][..]),
        ("/ui/upstreams/1/filters", &[("filter", "deny **"), ("confirmed", "yes")]),
        ("/ui/registries/1/move", &[("link", "1"), ("position", "1")]),
        ("/ui/registries/1/warm-up", &[("images", "demo:1")]),
        ("/ui/policy/rule/delete", &[("rule", "deny **"), ("confirmed", "yes")]),
        ("/ui/policy/recalls/undo", &[("digest", "sha256:0"), ("confirmed", "yes")]),
        ("/ui/policy/checks/void", &[("worker", "signer"), ("confirmed", "yes")]),
        ("/ui/registries/new", &[("name", "mine")]),
    ] {
        assert_eq!(reader.send(target, fields).await.status, 403, "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn markup_in_names_is_shown_as_text_under_a_strict_policy() {
    const MARKUP: &str = r#""'><marquee>"#;
    let env = TestEnv::new().await;
    let roadstead = env.start();
    env.pull(&roadstead, TAG).await;
    let admin = Browser::admin(&env, &roadstead).await;
    let registry = [("name", MARKUP), ("description", MARKUP), ("official_images", "on")];
    assert_eq!(admin.send("/ui/registries/1/edit", &registry).await.status, 303);
    let url = env.upstream.url();
    let upstream = [("name", MARKUP), ("url", &url), ("ttl_seconds", "60"), ("stale_if_error_seconds", "60")];
    assert_eq!(admin.send("/ui/upstreams/1", &upstream).await.status, 303);

    for page in PAGES {
        let response = admin.request(Method::GET, &format!("{page}?q=%22%3E%3Cmarquee%3E")).send().await.unwrap();
        assert_eq!(response.status(), 200, "{page}");
        let policy = response.headers()[CONTENT_SECURITY_POLICY].to_str().unwrap();
        assert!(policy.contains("script-src 'self';") && policy.contains("frame-ancestors 'none'"), "{page}: {policy}");
        assert!(!response.text().await.unwrap().contains("<marquee"), "{page}");
    }
    assert!(admin.open("/ui/registries/1").await.html.contains("marquee"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_runs_at_most_four_downloads_from_pages() {
    const IMAGE: &str = "/ui/images/library/demo:1?registry=1";
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let maintainer = Browser::with_role(&env, &roadstead, "maintainer").await;
    env.upstream.set_faults([Fault::new(Effect::Hold)]);

    let mut downloads: JoinSet<Page> = (0..5).map(|_| Page::of(maintainer.form(IMAGE, &[]))).collect();
    let refused = downloads.join_next().await.unwrap().unwrap();
    assert!(refused.status == 503 && refused.html.contains("Too many downloads"), "{}", refused.html);

    env.upstream.set_faults([]);
    env.upstream.release();
    assert!(downloads.join_all().await.iter().all(|page| page.status == 303));
    assert_eq!(maintainer.send(IMAGE, &[]).await.status, 303);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_password_is_not_sent_to_a_changed_address() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let send = async |url: &str, password: &str, action: &str| {
        let times = [("ttl_seconds", "60"), ("stale_if_error_seconds", "60")];
        let fields = [("name", "local"), ("url", url), ("username", "me"), ("password", password), ("action", action)];
        admin.send("/ui/upstreams/1", &[&fields[..], &times[..]].concat()).await
    };
    assert_eq!(send(&env.upstream.url(), "hunter2", "force").await.status, 303);

    let other = Upstream::start(Config::default()).await.unwrap();
    for action in ["test", "save", "force"] {
        let page = send(&other.url(), "", action).await;
        assert!(page.html.contains("be blank"), "{action}: {}", page.html);
    }
    assert_eq!(other.counters().total(), 0);
}

//! The pages below `/ui/settings`.

use reqwest::header::SET_COOKIE;

use super::{Page, Visitor};
use crate::world::{ServerFixture, TAG};

const TOKENS: &str = "/ui/settings/tokens";

fn shown_token(html: &str) -> String {
    let start = html.find("rst_").expect("the page shows a token");
    html[start..].split('<').next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_shown_once_and_its_revocation_ends_its_session() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    let admin = Visitor::admin(&world, &roadstead).await;
    let fields = [("name", "ci"), ("role", "reader"), ("group_id", "1"), ("days", "7")];

    let created = admin.send(TOKENS, &fields).await;
    let token = shown_token(&created.html);
    assert!(created.html.contains(&format!("echo {token} | docker login")));
    let list = admin.open(TOKENS).await;
    assert_eq!(list.headline(), "The token “ci” expires within 14 days.");
    assert!(!list.html.contains(&token));
    let again = admin.send(TOKENS, &fields).await;
    assert!(again.status == 400 && again.html.contains("already been taken"), "{}", again.html);

    let reader = Visitor::sign_in(&world, &roadstead, &token).await;
    assert_eq!(admin.send("/ui/settings/tokens/2/revoke", &[]).await.headline(), "Revoke “ci”?");
    assert_eq!(reader.open(TOKENS).await.status, 200);
    let confirmed = admin.send("/ui/settings/tokens/2/revoke", &[("confirmed", "ci")]).await;
    assert_eq!(confirmed.location, TOKENS);
    assert!(reader.open(TOKENS).await.location.starts_with("/ui/sign-in"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_visitor_who_replaces_the_admin_token_stays_signed_in() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    let mut admin = Visitor::admin(&world, &roadstead).await;

    let response = admin.form("/ui/settings/tokens/admin", &[("confirmed", "admin")]).send().await.unwrap();
    let cookie = response.headers()[SET_COOKIE].to_str().unwrap().split(';').next().unwrap().to_owned();
    assert_ne!(shown_token(&response.text().await.unwrap()), world.admin_token());
    assert!(admin.open(TOKENS).await.location.starts_with("/ui/sign-in"));
    admin.cookie = cookie;
    assert_eq!(
        admin.open(TOKENS).await.headline(),
        "Only the admin token exists. Create others for pulls and colleagues."
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_are_accepted_once_their_provider_or_instance_has_a_rule() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    let admin = Visitor::admin(&world, &roadstead).await;
    let grant = |name, value| [(name, value), ("group_id", "shop"), ("role", "reader")];
    admin.send("/ui/settings/groups", &[("path", "shop")]).await;

    let fields = [("name", "CI"), ("kind", "github"), ("issuer", "http://127.0.0.1:1"), ("audience", "cache")];
    let provider = admin.send("/ui/settings/providers", &fields).await.location;
    assert_eq!(admin.open(&provider).await.headline(), "“CI” has no claim rule, so its tokens are refused.");
    admin.send(&format!("{provider}/rules"), &grant("claims", "repository = shop/*")).await;
    assert_eq!(admin.open(&provider).await.headline(), "Tokens of “CI” are accepted by 1 claim rule.");

    admin.send("/ui/settings/gitlab", &[("url", "http://127.0.0.1:1")]).await;
    admin.send("/ui/settings/gitlab/rules", &grant("project", "shop/**")).await;
    admin.send("/ui/settings/gitlab", &[("url", "http://127.0.0.1:2")]).await;
    assert_eq!(admin.open("/ui/settings/gitlab").await.headline(), "Jobs of 127.0.0.1:2 are accepted by 1 rule.");

    admin.send("/ui/registries/2/delete", &[("confirmed", "shop")]).await;
    let refused = admin.send("/ui/settings/groups/2/delete", &[("confirmed", "yes")]).await;
    assert!(refused.html.contains("The group “shop” is still used by a claim rule"), "{}", refused.html);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_may_admit_strangers_is_saved_only_after_a_question() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    let admin = Visitor::admin(&world, &roadstead).await;
    let fields = [("name", "SSO"), ("kind", "generic"), ("issuer", "http://127.0.0.1:1"), ("audience", "cache")];
    let provider = admin.send("/ui/settings/providers", &fields).await.location;
    admin.send("/ui/settings/gitlab", &[("url", "http://127.0.0.1:1")]).await;

    for (page, field, consequence) in [
        (provider.as_str(), ("claims", "email = *@example.com"), "email_verified=true"),
        ("/ui/settings/gitlab", ("project", "**"), "Every account at the provider"),
    ] {
        let rules = format!("{page}/rules");
        assert!(admin.send(&rules, &[field]).await.html.contains(consequence), "{page}");
        assert!(admin.open(page).await.headline().contains("are refused"));
        admin.send(&rules, &[field, ("confirmed", "yes")]).await;
        assert!(admin.open(page).await.headline().contains("are accepted by 1"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maintainer_sets_the_cleanup_policy_and_reads_which_role_the_rest_takes() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    let maintainer = Visitor::with_role(&world, &roadstead, "maintainer").await;
    let reader = Visitor::with_role(&world, &roadstead, "reader").await;
    let policy = [("enabled", "true"), ("keep_n_days_after_download", "14"), ("cadence", "7")];

    assert_eq!(reader.send("/ui/settings/cleanup", &policy).await.status, 403);
    assert_eq!(maintainer.send("/ui/settings/cleanup", &policy).await.status, 303);
    let page = reader.open("/ui/settings/cleanup").await;
    assert_eq!(page.headline(), "“default” deletes images that were not pulled for 14 days.");
    assert!(!page.html.contains("Save the policy"));

    for topic in ["providers", "gitlab", "maintenance"] {
        let page = maintainer.open(&format!("/ui/settings/{topic}")).await;
        assert!(page.status == 403 && page.html.contains("take the role admin."), "{topic}");
    }
    assert_eq!(maintainer.send(TOKENS, &[("name", "more"), ("role", "admin")]).await.status, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_work_on_the_store_ends_with_its_result() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    world.pull(&roadstead, TAG).await;
    world.until_recorded(&roadstead).await;
    let admin = Visitor::admin(&world, &roadstead).await;

    for (work, result) in [("scrub", "No stored object is damaged."), ("gc", "The store has no garbage to delete.")] {
        let Page { html, .. } = admin.send(&format!("/ui/settings/maintenance/{work}"), &[]).await;
        let (_, last_report) = html.rsplit_once("<h1>").unwrap();
        assert!(last_report.starts_with(result) && last_report.ends_with("</html>"), "{last_report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_written_at_the_press_of_a_button() {
    let world = ServerFixture::new().await;
    let roadstead = world.start();
    let admin = Visitor::admin(&world, &roadstead).await;
    assert_eq!(admin.send("/ui/settings/maintenance/backup", &[]).await.status, 303);
    assert!(admin.open("/ui/settings/maintenance").await.html.contains("The newest is of"));
}

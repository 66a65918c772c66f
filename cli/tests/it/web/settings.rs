//! The pages below `/ui/settings`.

use std::time::{SystemTime, UNIX_EPOCH};

use reqwest::header::SET_COOKIE;
use roadstead_proto::day::Day;
use roadstead_testkit::eventually;

use super::browser::{Browser, Page};
use crate::test_env::{TAG, TestEnv};

const TOKENS: &str = "/ui/settings/tokens";

fn shown_token(html: &str) -> String {
    let start = html.find("rst_").expect("the page shows a token");
    html[start..].split('<').next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_shown_once_and_its_revocation_ends_its_session() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let today = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() / 86_400;
    let next_week = Day(u32::try_from(today).unwrap() + 7).to_string();
    let fields = [("name", "ci"), ("role", "reader"), ("group_id", "1"), ("expires_at", next_week.as_str())];

    let created = admin.send(TOKENS, &fields).await;
    let token = shown_token(&created.html);
    assert!(created.html.contains(&format!("echo {token} | docker login")));
    let list = admin.open(TOKENS).await;
    assert_eq!(list.headline(), "Tokens 1 token expiring soon");
    assert!(!list.html.contains(&token));
    let again = admin.send(TOKENS, &fields).await;
    assert!(again.status == 400 && again.html.contains("already been taken"), "{}", again.html);

    let reader = Browser::sign_in(&env, &roadstead, &token).await;
    assert_eq!(admin.send("/ui/settings/tokens/2/revoke", &[]).await.headline(), "Revoke “ci”?");
    assert_eq!(reader.open(TOKENS).await.status, 200);
    let confirmed = admin.send("/ui/settings/tokens/2/revoke", &[("confirmed", "ci")]).await;
    assert_eq!(confirmed.location, TOKENS);
    assert!(reader.open(TOKENS).await.location.starts_with("/ui/sign-in"));
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_are_found_by_name_and_role() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let tokens = [("shop-ci", "reader"), ("shop-deploy", "maintainer"), ("data-ci", "reader")];
    for (name, role) in tokens {
        admin.send(TOKENS, &[("name", name), ("role", role), ("group_id", "1")]).await;
    }

    for (search, expected) in [("SHOP", "shop-ci shop-deploy"), ("shop+reader", "shop-ci"), ("payments", "")] {
        let html = admin.open(&format!("{TOKENS}?q={search}")).await.html;
        let names = tokens.iter().map(|(name, _)| *name);
        let listed: Vec<_> = names.filter(|name| html.contains(&format!("Revoke {name}"))).collect();
        assert_eq!(listed.join(" "), expected, "{search}");
        assert_eq!(html.contains("No tokens match"), expected.is_empty(), "{search}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_visitor_who_replaces_the_admin_token_stays_signed_in() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let mut admin = Browser::admin(&env, &roadstead).await;

    let response = admin.form("/ui/settings/tokens/admin", &[("confirmed", "admin")]).send().await.unwrap();
    let cookie = response.headers()[SET_COOKIE].to_str().unwrap().split(';').next().unwrap().to_owned();
    assert_ne!(shown_token(&response.text().await.unwrap()), env.admin_token());
    assert!(admin.open(TOKENS).await.location.starts_with("/ui/sign-in"));
    admin.cookie = cookie;
    assert_eq!(admin.open(TOKENS).await.headline(), "Tokens");
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_are_accepted_once_their_provider_or_instance_has_a_rule() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let grant = |name, value| [(name, value), ("group_id", "shop"), ("role", "reader")];
    admin.send("/ui/settings/groups", &[("path", "shop")]).await;

    let fields = [("name", "CI"), ("kind", "github"), ("issuer", "http://127.0.0.1:1"), ("audience", "cache")];
    let provider = admin.send("/ui/settings/providers", &fields).await.location;
    assert_eq!(admin.open(&provider).await.headline(), "CI No rules");
    admin.send(&format!("{provider}/rules"), &grant("claims", "repository = shop/*")).await;
    assert_eq!(admin.open(&provider).await.headline(), "CI 1 rule");

    admin.send("/ui/settings/gitlab", &[("url", "http://127.0.0.1:1")]).await;
    admin.send("/ui/settings/gitlab/rules", &grant("project", "shop/**")).await;
    admin.send("/ui/settings/gitlab", &[("url", "http://127.0.0.1:2"), ("accept_hazards", "access_widened")]).await;
    let gitlab = admin.open("/ui/settings/gitlab").await;
    assert_eq!(gitlab.headline(), "GitLab 1 rule");
    assert!(gitlab.html.contains("Jobs from http://127.0.0.1:2"), "{}", gitlab.html);

    admin.send("/ui/registries/2/delete", &[("confirmed", "shop")]).await;
    let refused = admin.send("/ui/settings/groups/2/delete", &[("confirmed", "yes")]).await;
    assert!(refused.html.contains("The group “shop” is still used by a sign-in rule"), "{}", refused.html);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_may_admit_strangers_is_saved_only_after_a_question() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let fields = [("name", "SSO"), ("kind", "generic"), ("issuer", "http://127.0.0.1:1"), ("audience", "cache")];
    let provider = admin.send("/ui/settings/providers", &fields).await.location;
    admin.send("/ui/settings/gitlab", &[("url", "http://127.0.0.1:1")]).await;

    for (page, field, consequence) in [
        (provider.as_str(), ("claims", "email = *@example.com"), "email_verified=true"),
        ("/ui/settings/gitlab", ("project", "**"), "Everyone at the provider"),
    ] {
        let rules = format!("{page}/rules");
        assert!(admin.send(&rules, &[field]).await.html.contains(consequence), "{page}");
        assert!(admin.open(page).await.headline().ends_with("No rules"));
        admin.send(&rules, &[field, ("accept_hazards", "access_widened")]).await;
        assert!(admin.open(page).await.headline().ends_with("1 rule"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maintainer_sets_the_cleanup_policy_and_reads_which_role_the_rest_takes() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let maintainer = Browser::with_role(&env, &roadstead, "maintainer").await;
    let reader = Browser::with_role(&env, &roadstead, "reader").await;
    let policy = [("enabled", "true"), ("keep_n_days_after_download", "14"), ("cadence", "7")];

    assert_eq!(reader.send("/ui/settings/cleanup", &policy).await.status, 403);
    assert_eq!(maintainer.send("/ui/settings/cleanup", &policy).await.status, 303);
    let page = reader.open("/ui/settings/cleanup").await;
    assert_eq!(page.headline(), "Cleanup On");
    assert!(page.html.replace('\u{a0}', " ").contains("have not been pulled for 14 days"), "{}", page.html);
    assert!(!page.html.contains("Save policy") && !page.html.contains("Turn on cleanup"));

    for topic in ["providers", "gitlab", "maintenance"] {
        let page = maintainer.open(&format!("/ui/settings/{topic}")).await;
        assert!(page.status == 403 && page.html.contains("You need the admin role"), "{topic}");
    }
    assert_eq!(maintainer.send(TOKENS, &[("name", "more"), ("role", "admin")]).await.status, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_work_on_the_store_ends_with_its_result() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    env.pull(&roadstead, TAG).await;
    env.until_recorded(&roadstead).await;
    let admin = Browser::admin(&env, &roadstead).await;

    for (work, result) in [("scrub", "No damaged objects were found."), ("gc", "No garbage was found.")] {
        let Page { html, .. } = admin.send(&format!("/ui/settings/maintenance/{work}"), &[]).await;
        let (_, last_report) = html.rsplit_once("<h1>").unwrap();
        assert!(last_report.contains(result) && last_report.ends_with("</html>"), "{last_report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_written_at_the_press_of_a_button() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    assert_eq!(admin.send("/ui/settings/maintenance/backup", &[]).await.status, 303);
    assert!(admin.open("/ui/settings/maintenance").await.html.contains("Last backup: "));

    // Backups are named after the second in which they begin.
    eventually("an earlier backup is listed too", async || {
        admin.send("/ui/settings/maintenance/backup", &[]).await;
        admin.open("/ui/settings/maintenance").await.html.matches("-manual</code>").count() > 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_help_explains_every_role() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let html = Browser::admin(&env, &roadstead).await.open("/ui/help").await.html;

    for role in ["Reader", "Auditor", "Maintainer", "Admin"] {
        assert!(html.contains(&format!("<dt>{role}</dt>")), "{role}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_says_when_the_token_now_expires() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    admin.send(TOKENS, &[("name", "ci")]).await;
    let rotate = "/ui/settings/tokens/2/rotate";

    assert!(admin.open(rotate).await.html.contains("Its lifetime starts again."));
    assert!(admin.send(rotate, &[]).await.html.contains("It expires on "));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotated_secret_works_only_during_the_chosen_overlap() {
    const ROTATE: &str = "/ui/settings/tokens/2/rotate";
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    let first = Browser::with_role(&env, &roadstead, "reader").await;
    assert!(admin.open(ROTATE).await.html.contains(r#"<option value="604800" selected>"#));

    let rotated = admin.send(ROTATE, &[("overlap_seconds", "3600")]).await;
    assert_eq!(rotated.headline(), "Token “reader” Rotated");
    let second = Browser::sign_in(&env, &roadstead, &shown_token(&rotated.html)).await;
    assert_eq!(first.open(TOKENS).await.status, 200);
    assert!(admin.open(TOKENS).await.html.contains("The previous secret works until"));

    let rotated = admin.send(ROTATE, &[("overlap_seconds", "0")]).await;
    assert!(rotated.html.contains("The previous secret no longer works."), "{}", rotated.html);
    assert!(second.open(TOKENS).await.location.starts_with("/ui/sign-in"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_token_comes_with_the_command_that_starts_its_worker() {
    const WORKER: &str = "/ui/settings/tokens/worker";
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;

    let form = admin.open(&format!("{TOKENS}?check=scanned")).await;
    assert_eq!(form.headline(), "New worker token");
    assert!(form.html.contains(r#"value="scanned""#), "{}", form.html);
    assert_eq!(admin.send(WORKER, &[("name", "no-check")]).await.status, 400);

    let created = admin.send(WORKER, &[("check", "scanned")]).await;
    assert_eq!(created.headline(), "Token “scanned-worker” Created");
    assert!(created.html.contains("roadstead check run scanned --url"), "{}", created.html);
    assert!(admin.open(TOKENS).await.html.contains("worker for “scanned”"));

    admin.send(WORKER, &[("check", "signed"), ("all_groups", "on")]).await;
    assert!(admin.open(TOKENS).await.html.contains("worker for “signed” in all groups"));

    let maintainer = Browser::with_role(&env, &roadstead, "maintainer").await;
    assert_eq!(maintainer.send(WORKER, &[("check", "signed")]).await.status, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_offered_only_once_there_are_several() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    admin.send("/ui/settings/gitlab", &[("url", "http://127.0.0.1:1")]).await;

    for has_groups in [false, true] {
        if has_groups {
            admin.send("/ui/settings/groups", &[("path", "shop")]).await;
        }
        for topic in ["tokens", "tokens/worker", "teams", "webhooks", "gitlab"] {
            let html = admin.open(&format!("/ui/settings/{topic}")).await.html;
            assert_eq!([html.contains(">Groups<"), html.contains(">Group<")], [has_groups; 2], "{topic}");
        }
    }
}

//! The settings pages for teams and webhooks.

use axum::Router;
use axum::routing::post;
use serde_json::json;
use tokio::net::TcpListener;

use super::browser::Browser;
use crate::test_env::TestEnv;

const TEAMS: &str = "/ui/settings/teams";
const TEAM_FORM: &str = "/ui/settings/teams/form";
const WEBHOOKS: &str = "/ui/settings/webhooks";
const WEBHOOK_FORM: &str = "/ui/settings/webhooks/form";

/// Starts a receiver that accepts messages only at the returned URL.
async fn start_receiver() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}/hunter2", listener.local_addr().unwrap());
    let router = Router::new().route("/hunter2", post(|_message: String| async { "ok" }));
    tokio::spawn(async { axum::serve(listener, router).await });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_is_created_and_edited_but_never_replaced_or_emptied_by_mistake() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    assert!(admin.open(TEAMS).await.html.contains("No teams yet"));
    assert!(admin.open(TEAM_FORM).await.html.contains(r#"value="token:admin">"#));

    let team = [("name", "shop"), ("token", "token:admin"), ("members", "acme/web\nacme/cart")];
    assert_eq!(admin.send(TEAM_FORM, &team).await.location, TEAMS);
    let again = admin.send(TEAM_FORM, &[("name", "shop"), ("members", "other")]).await;
    assert!(again.status == 400 && again.html.contains("already exists"), "{}", again.html);

    let edit = format!("{TEAM_FORM}?name=shop");
    assert_eq!(admin.send(&edit, &[("members", "")]).await.status, 400);
    assert!(admin.open(TEAMS).await.html.contains("acme/cart, acme/web and token:admin"));
    assert!(admin.open(&edit).await.html.contains(r#"value="token:admin" checked"#));

    assert_eq!(admin.send(&edit, &[("members", "acme/web")]).await.location, TEAMS);
    assert!(admin.open(TEAMS).await.html.contains(">acme/web<"));
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_team_warns_about_the_webhooks_and_rules_that_name_it() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let maintainer = Browser::with_role(&env, &roadstead, "maintainer").await;
    maintainer.send(TEAM_FORM, &[("name", "shop"), ("members", "acme/web")]).await;
    for (name, team) in [("shop-chat", "shop"), ("data-chat", "data")] {
        let webhook = [("name", name), ("address", "http://127.0.0.1:1/"), ("team", team), ("confirmed", "yes")];
        maintainer.send(WEBHOOK_FORM, &webhook).await;
    }
    let rule = [("effect", "deny"), ("image", "**"), ("team", "shop"), ("add", "deny ** for shop")];
    assert_eq!(maintainer.send("/ui/policy/rule", &rule).await.status, 303);

    let delete = format!("{TEAMS}/delete?name=shop");
    let question = maintainer.send(&delete, &[]).await;
    assert_eq!(question.headline(), "Delete team “shop”?");
    for (name, is_listed) in [("“shop-chat”", true), ("“deny ** for shop”", true), ("data-chat", false)] {
        assert_eq!(question.html.contains(name), is_listed, "{name}: {}", question.html);
    }

    assert_eq!(maintainer.send(&delete, &[("confirmed", "yes")]).await.location, TEAMS);
    assert!(maintainer.open(TEAMS).await.html.contains("No teams yet"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_keeps_its_secret_url_when_it_is_edited() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let maintainer = Browser::with_role(&env, &roadstead, "maintainer").await;
    let address = start_receiver().await;
    let [edit, test, delete] = ["form", "test", "delete"].map(|action| format!("{WEBHOOKS}/{action}?name=chat"));

    let webhook = [("name", "chat"), ("address", address.as_str()), ("teams", "shop"), ("confirmed", "yes")];
    assert!(maintainer.send(WEBHOOK_FORM, &webhook).await.html.contains("whsec_"));
    assert_eq!(maintainer.send(WEBHOOK_FORM, &webhook).await.status, 400, "the name is taken");
    for page in [WEBHOOKS, edit.as_str()] {
        let html = maintainer.open(page).await.html;
        assert!(html.contains("shop") && !html.contains("hunter2") && !html.contains("whsec_"), "{html}");
    }

    assert_eq!(maintainer.send(&edit, &[("address", ""), ("teams", "")]).await.location, WEBHOOKS);
    assert!(maintainer.open(WEBHOOKS).await.html.contains("All teams"));
    assert_eq!(maintainer.send(&test, &[]).await.location, WEBHOOKS);

    let wrong = address.replace("hunter2", "gone");
    maintainer.send(&edit, &[("address", wrong.as_str())]).await;
    let failed = maintainer.send(&test, &[]).await;
    assert!(failed.status == 400 && failed.html.contains("was not delivered"), "{}", failed.html);

    assert_eq!(maintainer.send(&delete, &[]).await.headline(), "Delete webhook “chat”?");
    maintainer.send(&delete, &[("confirmed", "yes")]).await;
    assert!(maintainer.open(WEBHOOKS).await.html.contains("No webhooks yet"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_sees_teams_but_no_webhooks_and_changes_neither() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let reader = Browser::with_role(&env, &roadstead, "reader").await;

    let teams = reader.open(TEAMS).await;
    assert_eq!(teams.headline(), "Teams");
    assert!(!teams.html.contains(TEAM_FORM) && !teams.html.contains(WEBHOOKS), "{}", teams.html);
    assert_eq!(reader.open(WEBHOOKS).await.status, 403);
    for form in [TEAM_FORM, WEBHOOK_FORM] {
        let fields = [("name", "mine"), ("members", "acme"), ("address", "http://127.0.0.1:1/")];
        assert_eq!(reader.send(form, &fields).await.status, 403, "{form}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_saves_into_the_group_of_its_path_and_the_deletion_of_that_group_lists_what_is_lost() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let admin = Browser::admin(&env, &roadstead).await;
    super::policy::post(&env, &roadstead, &env.admin_token(), "groups", json!({ "path": "retail" })).await;
    let [team_form, webhook_form] = [TEAM_FORM, WEBHOOK_FORM].map(|form| format!("{form}?group=retail"));
    assert_eq!(admin.open(&team_form).await.headline(), "New team in “retail”");
    assert_eq!(admin.open(&webhook_form).await.headline(), "New webhook in “retail”");
    assert_eq!(admin.open(&format!("{TEAM_FORM}?group=misspelt")).await.status, 404);
    assert_eq!(admin.open("/ui/who?group=retail&image=a").await.location, "/ui/who?image=a&group=2");

    admin.send(&team_form, &[("name", "shop"), ("members", "acme/web")]).await;
    admin.send(&webhook_form, &[("name", "chat"), ("address", "http://127.0.0.1:1/")]).await;

    assert!(admin.open(TEAMS).await.html.contains("No teams yet"));
    let groups = admin.open("/ui/settings/groups").await.html;
    assert!(groups.contains("1 team and 1 webhook") && !groups.contains(">Empty<"), "{groups}");
    let question = admin.send("/ui/settings/groups/2/delete", &[]).await.html;
    assert!(question.contains("This also deletes its 1 team, 1 webhook and cleanup policy."), "{question}");
}

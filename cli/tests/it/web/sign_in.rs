//! Sign-in by token, by the link of the first start and by OpenID Connect, and sign-out.

use std::net::IpAddr;
use std::sync::Arc;

use reqwest::header::{CONTENT_TYPE, LOCATION, SET_COOKIE};
use reqwest::redirect::Policy;
use reqwest::{Client, Method, RequestBuilder};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::browser::{Browser, Page};
use super::issuer::{CLIENT_ID, CLIENT_SECRET, Issuer, UNANSWERED_CODE};
use crate::test_env::TestEnv;
use roadstead_testkit::Roadstead;

/// A page that needs a session and no data.
const PAGE: &str = "/ui/help";

fn stranger(env: &TestEnv, roadstead: &Roadstead) -> Browser {
    Browser { client: env.client.clone(), url: roadstead.url.clone(), cookie: String::new() }
}

/// Sends a request that is answered with a redirect, and keeps the first cookie. Returns where the redirect leads.
async fn follow(request: RequestBuilder, browser: &mut Browser) -> String {
    let response = request.send().await.unwrap();
    assert_eq!(response.status(), 303, "{}", response.text().await.unwrap());
    browser.cookie = response.headers()[SET_COOKIE].to_str().unwrap().split(';').next().unwrap().to_owned();
    response.headers()[LOCATION].to_str().unwrap().to_owned()
}

/// Returns the address at the provider.
async fn begin(browser: &mut Browser) -> String {
    follow(browser.request(Method::GET, &format!("/ui/sign-in/oidc?next={PAGE}")), browser).await
}

async fn api(env: &TestEnv, roadstead: &Roadstead, method: Method, path: &str, body: Value) -> Value {
    let request = env.client.request(method, format!("{}/api/v1/{path}", roadstead.url));
    let request = request.bearer_auth(env.admin_token()).header(CONTENT_TYPE, "application/json");
    let request = request.header("x-accept-hazards", "all");
    let response = request.body(body.to_string()).send().await.unwrap().error_for_status().unwrap();
    serde_json::from_str(&response.text().await.unwrap()).unwrap_or_default()
}

fn start_with(env: &TestEnv, issuer: &Issuer) -> Roadstead {
    let secret = env.write("oidc.secret", CLIENT_SECRET);
    let args = ["--oidc-issuer", &issuer.url, "--oidc-client-id", CLIENT_ID, "--oidc-client-secret-file", &secret];
    Roadstead::start(env.serve(&args))
}

fn rule(group: &str, role: &str) -> Value {
    json!({"provider_id": 1, "group_id": 1, "role": role, "claims": {"groups": group}})
}

/// A server at which members of `platform` are maintainers.
async fn with_provider() -> (TestEnv, Arc<Issuer>, Roadstead) {
    let (env, issuer) = (TestEnv::new().await, Issuer::start().await);
    let roadstead = start_with(&env, &issuer);
    let provider = json!({"name": "Company", "kind": "generic", "issuer": issuer.url, "audience": CLIENT_ID});
    api(&env, &roadstead, Method::POST, "identity_providers", provider).await;
    api(&env, &roadstead, Method::POST, "sign_in_rules", rule("platform", "maintainer")).await;
    (env, issuer, roadstead)
}

fn ada() -> Value {
    json!({"email": "ada@example.com", "groups": ["guild", "platform"]})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_has_the_role_of_the_sign_in_rule_until_its_claims_change() {
    let (env, issuer, roadstead) = with_provider().await;
    let mut browser = stranger(&env, &roadstead);
    assert!(browser.open("/ui/sign-in").await.html.contains("Continue with Company"));
    let callback = issuer.authorize(&begin(&mut browser).await, ada());

    // Another process finishes the sign-in, as another gateway behind a load balancer does.
    roadstead.stop();
    let roadstead = start_with(&env, &issuer);
    browser.url.clone_from(&roadstead.url);
    assert_eq!(follow(browser.request(Method::GET, &callback), &mut browser).await, PAGE);
    assert!(browser.open(PAGE).await.html.contains("ada@example.com (maintainer)"));

    api(&env, &roadstead, Method::PUT, "sign_in_rules/1", rule("platform", "reader")).await;
    assert!(browser.open(PAGE).await.html.contains("ada@example.com (reader)"));
    api(&env, &roadstead, Method::PUT, "sign_in_rules/1", rule("security", "admin")).await;
    assert!(browser.open(PAGE).await.location.starts_with("/ui/sign-in"));
    api(&env, &roadstead, Method::PUT, "sign_in_rules/1", rule("platform", "reader")).await;
    assert!(browser.open(PAGE).await.location.starts_with("/ui/sign-in"), "the session stays ended");
}

async fn person(env: &TestEnv, issuer: &Issuer, roadstead: &Roadstead, sub: &str) -> Browser {
    let mut browser = stranger(env, roadstead);
    let claims = json!({"sub": sub, "preferred_username": "ada", "groups": ["platform"]});
    let callback = issuer.authorize(&begin(&mut browser).await, claims);
    follow(browser.request(Method::GET, &callback), &mut browser).await;
    browser
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_stays_ended_when_the_change_of_its_provider_is_undone() {
    let (env, issuer, roadstead) = with_provider().await;
    let browser = person(&env, &issuer, &roadstead, "1").await;
    for (audience, status) in [(CLIENT_ID, 200), ("other", 303), (CLIENT_ID, 303)] {
        let provider = json!({"name": "Renamed", "kind": "generic", "issuer": issuer.url, "audience": audience});
        api(&env, &roadstead, Method::PUT, "identity_providers/1", provider).await;
        assert_eq!(browser.open(PAGE).await.status, status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_with_the_name_of_another_ends_no_session_of_that_one() {
    let (env, issuer, roadstead) = with_provider().await;
    let ada = person(&env, &issuer, &roadstead, "1").await;
    for _ in 0..33 {
        person(&env, &issuer, &roadstead, "2").await.send("/ui/sign-out", &[]).await;
    }
    assert_eq!(ada.open(PAGE).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_has_each_sign_in_and_tells_people_of_one_name_apart() {
    let (env, issuer, roadstead) = with_provider().await;
    person(&env, &issuer, &roadstead, "1").await;
    person(&env, &issuer, &roadstead, "2").await;
    Browser::admin(&env, &roadstead).await;
    // The stop writes all records.
    roadstead.stop();
    let page = api(&env, &start_with(&env, &issuer), Method::GET, "audit/events?kind=sign_in", json!({})).await;
    let records: Value = page["events"].as_array().unwrap().iter().map(|event| event["records"][0].clone()).collect();
    let sign_ins = records.as_array().unwrap().iter().filter(|record| record["action"] == "sign_in");
    let principals: Vec<_> = sign_ins.map(|record| &record["principal"]).collect();
    let ada = |sub| json!({"kind": "person", "id": null, "name": "ada", "subject": format!("{sub} at {}", issuer.url)});
    assert_eq!(principals, [&json!({"kind": "token", "id": 1, "name": "admin"}), &ada(2), &ada(1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_when_its_token_is_revoked() {
    const TOKEN: &str = "rst_0123456789abcdef0123456789abcdef";
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let token = json!({"name": "ci", "group_id": 1, "role": "reader", "token": TOKEN});
    let created = api(&env, &roadstead, Method::POST, "tokens", token).await;
    let browser = Browser::sign_in(&env, &roadstead, TOKEN).await;
    api(&env, &roadstead, Method::DELETE, &format!("tokens/{}", created["id"]), json!({})).await;
    assert_eq!(browser.open(PAGE).await.status, 303);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_sign_in_says_why() {
    let (env, issuer, roadstead) = with_provider().await;
    let mut browser = stranger(&env, &roadstead);
    for (claims, headline) in [
        (json!({"groups": ["sales"]}), "Access denied"),
        (json!({"groups": ["platform"], "nonce": "other"}), "Invalid ID token"),
        (json!({"groups": ["platform"], "aud": "other"}), "Invalid ID token"),
    ] {
        let callback = issuer.authorize(&begin(&mut browser).await, claims);
        assert_eq!(browser.open(&callback).await.headline(), headline);
        assert_eq!(browser.open(&callback).await.headline(), "Sign-in rejected");
    }

    let callback = issuer.authorize(&begin(&mut browser).await, ada());
    let denied = format!("{}&error=access_denied", callback.split_once("&code=").unwrap().0);
    assert!(browser.open(&denied).await.html.contains("“access_denied”"));

    let mut victim = stranger(&env, &roadstead);
    assert_eq!(victim.open(&callback).await.headline(), "Expired sign-in");
    begin(&mut victim).await;
    assert_eq!(victim.open(&callback).await.headline(), "Expired sign-in");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the loopback address 127.0.0.2")]
async fn many_sign_ins_of_one_client_do_not_delay_that_of_another() {
    let (env, issuer, roadstead) = with_provider().await;
    let mut attacker = stranger(&env, &roadstead);
    let callback = issuer.authorize(&begin(&mut attacker).await, ada());
    let invented = format!("{}&code={UNANSWERED_CODE}", callback.split_once("&code=").unwrap().0);
    let _running: JoinSet<_> = (0..20).map(|_| attacker.request(Method::GET, &invented).send()).collect();
    issuer.unanswered.subscribe().wait_for(|count| *count >= 2).await.unwrap();

    let elsewhere = Client::builder().no_proxy().redirect(Policy::none()).local_address(IpAddr::from([127, 0, 0, 2]));
    let mut browser = Browser { client: elsewhere.build().unwrap(), ..stranger(&env, &roadstead) };
    let callback = issuer.authorize(&begin(&mut browser).await, ada());
    assert_eq!(follow(browser.request(Method::GET, &callback), &mut browser).await, PAGE);
    assert_eq!(*issuer.unanswered.borrow(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn id_tokens_and_tokens_for_pulls_begin_no_session() {
    let (env, issuer, roadstead) = with_provider().await;
    let login = api(&env, &roadstead, Method::POST, "login_tokens", json!({})).await;
    let request = env.client.get(format!("{}/jwt/auth?service=dependency_proxy", roadstead.url));
    let issued = request.basic_auth("admin", Some(env.admin_token())).send().await.unwrap().text().await.unwrap();
    let issued: Value = serde_json::from_str(&issued).unwrap();
    // A CI job can choose the audience of its ID token.
    let of_a_job = issuer.id_token(&ada());

    for token in [login["token"].as_str().unwrap(), issued["token"].as_str().unwrap(), &of_a_job] {
        assert_eq!(stranger(&env, &roadstead).send("/ui/sign-in", &[("token", token)]).await.status, 403);
        let whoami = env.client.get(format!("{}/api/v1/whoami", roadstead.url)).bearer_auth(token);
        assert_eq!(whoami.send().await.unwrap().status(), 401);
    }
    roadstead.logged("sign-ins with wrong credentials were refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_link_of_the_first_start_signs_in_once() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    assert_eq!(roadstead.field("Web UI"), format!("{}/ui/", roadstead.url));
    let line = roadstead.printed_line(&format!("  {}/ui/sign-in/once?code=", roadstead.url));
    let link = line.trim().strip_prefix(&roadstead.url).unwrap();
    let mut browser = stranger(&env, &roadstead);
    let opened = |browser: &Browser, site: &str| browser.request(Method::GET, link).header("sec-fetch-site", site);

    assert_eq!(Page::of(opened(&browser, "cross-site")).await.status, 200, "another site only gets the form");
    assert_eq!(follow(opened(&browser, "none"), &mut browser).await, "/ui/");
    assert_eq!(browser.open(PAGE).await.status, 200);
    assert_eq!(stranger(&env, &roadstead).send(link, &[]).await.headline(), "Expired sign-in link");

    assert!(!roadstead.stop().logged.contains(link.split_once('=').unwrap().1));
    assert!(!env.start().stop().printed.contains("code="));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_the_cookie_is_refused_after_sign_out() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let (browser, colleague) = (Browser::admin(&env, &roadstead).await, Browser::admin(&env, &roadstead).await);

    assert_eq!(browser.send("/ui/sign-out", &[]).await.location, "/ui/sign-in");
    assert!(browser.open(PAGE).await.location.starts_with("/ui/sign-in"));
    assert_eq!(colleague.open(PAGE).await.status, 200);

    roadstead.stop();
    let roadstead = env.start();
    for (browser, status) in [(browser, 303), (colleague, 200)] {
        assert_eq!(
            Browser { url: roadstead.url.clone(), ..browser }.open(PAGE).await.status,
            status,
            "after a restart"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_link_of_the_command_line_signs_in_once_also_at_another_process() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let mut command = roadstead_testkit::command(&env.path(""), &["ui", "--url", &roadstead.url]);
    let printed =
        String::from_utf8(command.env("ROADSTEAD_TOKEN", env.admin_token()).output().unwrap().stdout).unwrap();
    let link = printed.trim().strip_prefix(&roadstead.url).unwrap();
    let with_session = Browser::admin(&env, &roadstead).await;
    assert_eq!(with_session.open("/ui/sign-in/link").await.status, 404, "a session cannot prolong itself");
    roadstead.stop();

    let roadstead = env.start();
    let browser = stranger(&env, &roadstead);
    assert!(browser.open(link).await.html.contains("Sign in as admin"), "a preview does not use the link up");
    assert_eq!(browser.send(link, &[]).await.location, "/ui/");
    assert_eq!(browser.send(link, &[]).await.headline(), "Expired sign-in link");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_replaces_the_session_of_another_token_only_after_a_question() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let link_of = async |token: &str| {
        let request = env.client.get(format!("{}/ui/sign-in/link", roadstead.url)).header("private-token", token);
        request.send().await.unwrap().text().await.unwrap().trim_matches('"').to_owned()
    };
    let other = json!({ "name": "mallory", "role": "maintainer", "group_id": 1 });
    let other = api(&env, &roadstead, Method::POST, "tokens", other).await;
    let admin = Browser::admin(&env, &roadstead).await;
    let open = async |link: String| Page::of(admin.request(Method::GET, &link).header("sec-fetch-site", "none")).await;

    let question = open(link_of(other["token"].as_str().unwrap()).await).await;
    assert!(question.html.contains("Sign in as mallory") && question.html.contains("ends your session as admin"));
    assert_eq!(open(link_of(&env.admin_token()).await).await.location, "/ui/");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_link_of_a_revoked_token_leads_to_a_sign_in_that_works() {
    let env = TestEnv::new().await;
    let roadstead = env.start();
    let token = json!({ "name": "former", "role": "reader", "group_id": 1 });
    let token = api(&env, &roadstead, Method::POST, "tokens", token).await;
    let request = env.client.get(format!("{}/ui/sign-in/link", roadstead.url));
    let link = request.header("private-token", token["token"].as_str().unwrap()).send().await.unwrap();
    let link = link.text().await.unwrap();
    api(&env, &roadstead, Method::DELETE, &format!("tokens/{}", token["id"]), json!({})).await;

    let page = stranger(&env, &roadstead).open(link.trim_matches('"')).await;

    assert_eq!(page.headline(), "Expired sign-in link");
    assert!(page.html.contains(r#"href="/ui/sign-in">Sign in with a token"#), "{}", page.html);
}

//! A remembered answer of an upstream ends with its time, or when it is disproved.

use std::time::Duration;

use reqwest::Method;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Command, PutToken};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Effect, Fault, Kind};

use crate::support::gateway::{GatewayFixture, OtherGateway, eventually, manifest, pause_time};
use crate::support::scripted_proxy::{Reply, Script, ScriptedProxy, To};

const SECOND: Duration = Duration::from_secs(1);
const UPSTREAM: &str = "api/v4/virtual_registries/container/upstreams/1";

/// An upstream with stored credentials that has `a:x` and `b:x`.
async fn start_gateway() -> GatewayFixture {
    let credentials = Some(GatewayFixture::credentials("robot", "secret"));
    let gateway = GatewayFixture::with(vec![Config::default()], |settings| settings[0].credentials = credentials).await;
    for (seed, repository) in [(1, "a"), (2, "b")] {
        gateway.upstream().push(repository, "x", &Image::builder(seed).layers(&[10]).build());
    }
    let hash = TokenHash::of("rst_admin");
    let put = PutToken { name: "admin".into(), hash, group: GroupId(1), role: Role::Admin, expires_at: None };
    gateway.meta.propose(Command::PutToken(put)).await.unwrap();
    gateway
}

async fn pull(gateway: &GatewayFixture, proxied: &OtherGateway, repository: &str) -> u16 {
    gateway.get_url(&proxied.url(&manifest(repository, "x"))).await.status.as_u16()
}

async fn manage(gateway: &GatewayFixture, method: Method, path: &str, body: &str) {
    let headers = [("private-token", "rst_admin"), ("content-type", "application/json"), ("x-accept-hazards", "all")];
    let url = format!("{}/{UPSTREAM}{path}", gateway.base());
    gateway.send_body(method, &url, &headers, body.into()).await.unwrap().error_for_status().unwrap();
}

/// A second gateway that pauses because the registry refused the password a second ago.
async fn paused() -> (GatewayFixture, OtherGateway) {
    let gateway = start_gateway().await;
    let second = gateway.second_gateway().await;
    gateway.upstream().set_auth(Auth::Basic(Credentials::new("robot", "other")));
    assert_eq!(pull(&gateway, &second, "a").await, 502);
    gateway.upstream().set_auth(Auth::Basic(Credentials::new("robot", "secret")));
    gateway.clock.advance(SECOND);
    assert_eq!(pull(&gateway, &second, "a").await, 502);
    (gateway, second)
}

async fn until_pulled(gateway: &GatewayFixture, proxied: &OtherGateway) {
    eventually("the pause ends", async || {
        tokio::time::sleep(SECOND / 20).await;
        pull(gateway, proxied, "a").await == 200
    })
    .await;
    assert!(!proxied.counted("roadstead_upstream_credentials_refused", "} 1").await);
}

#[tokio::test]
async fn a_sign_in_at_one_gateway_ends_the_pause_of_another() {
    let (gateway, second) = paused().await;
    assert_eq!(gateway.get(&manifest("b", "x")).await.status.as_u16(), 200);
    until_pulled(&gateway, &second).await;
}

#[tokio::test]
async fn a_connection_test_at_one_gateway_ends_the_pause_of_another() {
    let (gateway, second) = paused().await;
    manage(&gateway, Method::POST, "/test", "{}").await;
    until_pulled(&gateway, &second).await;
}

#[tokio::test]
async fn saving_the_same_password_ends_the_pause() {
    let (gateway, second) = paused().await;
    manage(&gateway, Method::PATCH, "", r#"{"username":"robot","password":"secret"}"#).await;
    until_pulled(&gateway, &second).await;
}

#[tokio::test]
async fn an_earlier_token_does_not_hide_granted_access() {
    fn registry<const STATUS: u16, const IS_GRANTED: bool>(to: To, sent: &str) -> Reply {
        match (to, sent) {
            (To::Token, _) => Reply::Issue(if IS_GRANTED { "pull" } else { "nothing" }),
            (_, "") => Reply::AskForToken,
            (To::Repository, "Bearer nothing") => Reply::Code(STATUS, "DENIED"),
            _ => Reply::Pass,
        }
    }

    // A repeated 404 is doubted only once a minute, because that costs a sign-in and a GET.
    let scripts: [(Script, Script, u32); 2] =
        [(registry::<403, false>, registry::<403, true>, 11), (registry::<404, false>, registry::<404, true>, 60)];
    for (before, after, seconds) in scripts {
        let gateway = start_gateway().await;
        let (proxy, proxied) = ScriptedProxy::start(&gateway, before).await;
        assert_eq!(pull(&gateway, &proxied, "a").await, 404);
        proxy.set(after);
        gateway.clock.advance(seconds * SECOND);
        assert_eq!(pull(&gateway, &proxied, "a").await, 200);
    }
}

#[tokio::test]
async fn a_registry_that_begins_to_hide_its_images_gets_the_password_at_once() {
    let gateway = start_gateway().await;
    let (proxy, proxied) = ScriptedProxy::start(&gateway, |_, _| Reply::Pass).await;
    assert_eq!(pull(&gateway, &proxied, "missing").await, 404);
    proxy.set(|to, sent| match (to, sent) {
        (To::Root, "") => Reply::AskForPassword,
        (_, "") => Reply::Code(404, "NAME_UNKNOWN"),
        _ => Reply::Pass,
    });
    assert_eq!(pull(&gateway, &proxied, "a").await, 200);
}

#[tokio::test]
async fn a_remembered_challenge_does_not_turn_a_blocked_address_into_a_missing_image() {
    let gateway = GatewayFixture::start().await;
    let (proxy, proxied) =
        ScriptedProxy::start(&gateway, |to, _| if to == To::Token { Reply::Issue("a") } else { Reply::AskForToken })
            .await;
    assert_eq!(pull(&gateway, &proxied, "a").await, 404);
    proxy.set(|_, _| Reply::Code(403, "DENIED"));
    gateway.clock.advance(3600 * SECOND);
    assert_eq!(pull(&gateway, &proxied, "a").await, 502);
}

#[tokio::test]
async fn a_remembered_token_does_not_turn_a_blocked_address_into_a_missing_image() {
    let gateway = GatewayFixture::start().await;
    let (proxy, proxied) =
        ScriptedProxy::start(&gateway, |to, _| if to == To::Token { Reply::Issue("a") } else { Reply::AskForToken })
            .await;
    assert_eq!(pull(&gateway, &proxied, "a").await, 404);
    proxy.set(|_, _| Reply::Code(403, "DENIED"));
    gateway.clock.advance(60 * SECOND);
    assert_eq!(pull(&gateway, &proxied, "a").await, 502);
}

#[tokio::test]
async fn a_list_is_requested_again_when_a_short_retry_after_is_over() {
    let gateway = start_gateway().await;
    gateway.upstream().set_faults([Fault::status(429, "TOOMANYREQUESTS"), Fault::header("retry-after", "2")]);
    assert_eq!(gateway.get("a/tags/list").await.status.as_u16(), 429);
    gateway.upstream().set_faults([]);
    gateway.clock.advance(2 * SECOND);
    assert_eq!(gateway.get("a/tags/list").await.status.as_u16(), 200);
}

#[tokio::test]
async fn a_refusal_ends_the_cached_list() {
    let gateway = start_gateway().await;
    assert_eq!(gateway.get("a/tags/list").await.status.as_u16(), 200);
    for (status, expected) in [(451, 403), (503, 502)] {
        gateway.upstream().set_faults([Fault::status(status, "DENIED").on(Kind::Tags)]);
        gateway.clock.advance(60 * SECOND);
        assert_eq!(gateway.get("a/tags/list").await.status.as_u16(), expected);
    }
}

#[tokio::test]
async fn a_slow_answer_replaces_the_stale_list() {
    pause_time();
    let gateway = start_gateway().await;
    let old = gateway.get("a/tags/list").await.body;
    gateway.upstream().push("a", "y", &Image::builder(3).layers(&[10]).build());
    gateway.upstream().set_faults([Fault::new(Effect::Hold)]);
    gateway.clock.advance(60 * SECOND);
    assert_eq!(gateway.get("a/tags/list").await.body, old);
    gateway.upstream().release();
    eventually("the new list is served", async || gateway.get("a/tags/list").await.body != old).await;
}

#[tokio::test]
async fn an_invented_name_pauses_no_account_where_only_repositories_check_the_password() {
    let script: Script = |to, sent| match (to, sent) {
        (To::Invented, _) | (To::Repository, "") => Reply::AskForPassword,
        _ => Reply::Pass,
    };
    let with_tokens: Script = |to, sent| match (to, sent) {
        (_, "") => Reply::AskForToken,
        (To::Invented | To::Login, _) => Reply::Code(403, "DENIED"),
        (To::Token, _) => Reply::Issue("pull"),
        _ => Reply::Pass,
    };
    for script in [script, with_tokens] {
        let gateway = start_gateway().await;
        let (_proxy, proxied) = ScriptedProxy::start(&gateway, script).await;
        for (repository, status) in [("a", 200), ("invented", 404), ("b", 200)] {
            assert_eq!(pull(&gateway, &proxied, repository).await, status, "{repository}");
        }
    }
}

/// Responds as Gitea does: it issues tokens, and its `/v2/` accepts no password.
fn gitea(to: To, sent: &str) -> Reply {
    match (to, sent) {
        (_, "") => Reply::AskForToken,
        (To::Token | To::Login, _) => Reply::Issue("a"),
        (To::Root, "Bearer a") => Reply::Pass,
        (To::Root, _) => Reply::Text(401, "Failed to authenticate user"),
        _ => Reply::Pass,
    }
}

/// Like [`gitea`], but the account may not read the requested repository.
fn gitea_without_access(to: To, sent: &str) -> Reply {
    if to == To::Repository && !sent.is_empty() { Reply::AskForPassword } else { gitea(to, sent) }
}

#[tokio::test]
async fn an_unreadable_repository_does_not_pause_the_upstream_but_a_wrong_password_does() {
    let gateway = start_gateway().await;
    let (proxy, proxied) = ScriptedProxy::start(&gateway, gitea_without_access).await;

    // The second request starts with the remembered challenge and the cached token.
    for tag in ["x", "y"] {
        assert_eq!(gateway.get_url(&proxied.url(&manifest("private", tag))).await.status, 404, "{tag}");
    }
    proxy.set(gitea);
    assert_eq!(pull(&gateway, &proxied, "a").await, 200);

    proxy.set(|to, sent| match to {
        To::Token | To::Login => Reply::Text(401, "Failed to authenticate user"),
        _ => gitea_without_access(to, sent),
    });
    assert_eq!(pull(&gateway, &proxied, "other").await, 502);
    proxy.set(gitea);
    assert_eq!(pull(&gateway, &proxied, "b").await, 502, "sign-ins are paused");
}

#[tokio::test]
async fn a_registry_that_switches_from_tokens_to_basic_authentication_gets_the_password_at_once() {
    let gateway = start_gateway().await;
    let (proxy, proxied) = ScriptedProxy::start(&gateway, gitea).await;
    assert_eq!(pull(&gateway, &proxied, "a").await, 200);

    proxy.set(|to, sent| match to {
        To::Token => Reply::Issue("a"),
        _ if sent.starts_with("Basic ") => Reply::Pass,
        _ => Reply::AskForPassword,
    });
    assert_eq!(gateway.get_url(&proxied.url("a/tags/list")).await.status, 200);
}

#[tokio::test]
async fn a_refused_repository_does_not_renew_the_pause_of_the_password() {
    let gateway = start_gateway().await;
    let (proxy, proxied) = ScriptedProxy::start(&gateway, |_, _| Reply::AskForPassword).await;
    assert_eq!(pull(&gateway, &proxied, "a").await, 502);
    proxy.set(|to, sent| if to == To::Invented || sent.is_empty() { Reply::AskForPassword } else { Reply::Pass });
    gateway.clock.advance(61 * SECOND);
    for (repository, status) in [("invented", 404), ("a", 200)] {
        assert_eq!(pull(&gateway, &proxied, repository).await, status, "{repository}");
    }
}

#[tokio::test]
async fn losing_the_last_repository_pauses_no_account_where_only_repositories_check_the_password() {
    let gateway = start_gateway().await;
    gateway.upstream().push("invented", "x", &Image::builder(3).layers(&[10]).build());
    let open_root: Script =
        |to, sent| if to != To::Root && sent.is_empty() { Reply::AskForPassword } else { Reply::Pass };
    let (proxy, proxied) = ScriptedProxy::start(&gateway, open_root).await;
    for repository in ["a", "invented"] {
        assert_eq!(pull(&gateway, &proxied, repository).await, 200, "{repository}");
    }
    proxy.set(|to, sent| match (to, sent) {
        (To::Invented, _) | (To::Repository, "") => Reply::AskForPassword,
        _ => Reply::Pass,
    });
    assert_eq!(gateway.get_url(&proxied.url(&manifest("invented", "y"))).await.status, 404);
    assert_eq!(pull(&gateway, &proxied, "b").await, 200);
}

#[tokio::test]
async fn a_page_of_a_proxy_is_not_remembered_as_a_missing_referrers_api() {
    let gateway = start_gateway().await;
    let (proxy, proxied) =
        ScriptedProxy::start(&gateway, |to, _| if to == To::Root { Reply::Pass } else { Reply::Page(200) }).await;
    let referrers = proxied.url(&format!("a/referrers/{}", Image::builder(1).layers(&[10]).build().digest()));
    assert_eq!(gateway.get_url(&referrers).await.status, 502);
    proxy.set(|_, _| Reply::Pass);
    gateway.clock.advance(SECOND);
    assert_eq!(gateway.get_url(&referrers).await.status, 200);
    assert_eq!(gateway.upstream().counters().of(Kind::Referrers), 1);
}

#[tokio::test]
async fn an_invented_name_pauses_no_account_after_a_restart() {
    let gateway = start_gateway().await;
    gateway.get(&manifest("a", "x")).await;
    gateway.tag_recorded("a", "x").await;
    let script: Script = |to, sent| match (to, sent) {
        (To::Invented, _) | (To::Repository, "") => Reply::AskForPassword,
        _ => Reply::Pass,
    };
    let (_proxy, proxied) = ScriptedProxy::start(&gateway, script).await;
    for (repository, status) in [("invented", 404), ("b", 200)] {
        assert_eq!(pull(&gateway, &proxied, repository).await, status, "{repository}");
    }
}

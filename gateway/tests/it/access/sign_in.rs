//! Authentication at upstreams and at the gateway.

use reqwest::Method;
use roadstead_base::config::AnonymousPull;
use roadstead_base::telemetry::Telemetry;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Command, PutToken};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{self, Auth, Credentials, Fault, Kind, TokenAuth, TokenField};

use crate::support::gateway::{GatewayFixture, OtherGateway, blob, eventually, manifest};

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[200_000]).build()
}

async fn pull(gateway: &GatewayFixture, image: &Image) {
    gateway.upstream().push("team/app", "x", image);
    assert_eq!(gateway.get(&manifest("team/app", "x")).await.digest(), image.digest());
    for part in image.blobs() {
        assert_eq!(gateway.get(&blob("team/app", part.digest())).await.digest(), part.digest());
    }
}

#[tokio::test]
async fn a_token_is_fetched_once_and_used_for_the_whole_repository() {
    for field in [TokenField::Both, TokenField::Token, TokenField::AccessToken] {
        let auth =
            TokenAuth { field, challenge_scope: Some("repository:user/image:pull".into()), ..TokenAuth::default() };
        let config = registry::Config { auth: Auth::Token(auth), ..registry::Config::default() };
        let gateway = GatewayFixture::with(vec![config], |_| {}).await;
        pull(&gateway, &image(1)).await;
        let counters = gateway.upstream().counters();
        assert_eq!(counters.of(Kind::Token), 1, "{field:?}");
        assert_eq!(counters.status(401), 1, "one challenge, then tokens are sent ahead");
    }
}

#[tokio::test]
async fn stored_credentials_work_with_tokens_and_basic_authentication() {
    let credentials = Credentials::new("robot", "pass:word");
    let token = TokenAuth { credentials: Some(credentials.clone()), anonymous: false, ..TokenAuth::default() };
    for auth in [Auth::Token(token), Auth::Basic(credentials)] {
        let config = registry::Config { auth, ..registry::Config::default() };
        let gateway = GatewayFixture::with(vec![config], |settings| {
            settings[0].credentials = Some(GatewayFixture::credentials("robot", "pass:word"));
        })
        .await;
        pull(&gateway, &image(2)).await;
    }
}

#[tokio::test]
async fn a_revoked_token_is_replaced() {
    let config = registry::Config { auth: Auth::Token(TokenAuth::default()), ..registry::Config::default() };
    let gateway = GatewayFixture::with(vec![config], |_| {}).await;
    pull(&gateway, &image(3)).await;
    gateway.upstream().revoke_tokens();
    let next = image(4);
    gateway.upstream().push("team/app", "y", &next);
    assert_eq!(gateway.get(&manifest("team/app", "y")).await.digest(), next.digest());
    assert_eq!(gateway.upstream().counters().of(Kind::Token), 2);
}

/// Such a registry sends its challenge at `/v2/` only, and answers anonymous clients with "not found".
#[tokio::test]
async fn a_404_for_an_anonymous_request_is_retried_with_credentials() {
    let credentials = Credentials::new("robot", "right");
    let auth = Auth::Token(TokenAuth { credentials: Some(credentials), anonymous: false, ..TokenAuth::default() });
    let gateway = GatewayFixture::with(vec![registry::Config { auth, ..registry::Config::default() }], |settings| {
        settings[0].credentials = Some(GatewayFixture::credentials("robot", "right"));
    })
    .await;
    let hidden = [Fault::status(403, "DENIED"), Fault::status(404, "NAME_UNKNOWN"), Fault::bare_status(401, "")];
    for (seed, refusal) in (31..).zip(hidden) {
        let image = image(seed);
        let repository = format!("team/app{seed}");
        gateway.upstream().push(&repository, "x", &image);
        gateway.upstream().set_faults([refusal.on(Kind::ManifestGet).times(1)]);
        assert_eq!(gateway.get(&manifest(&repository, "x")).await.digest(), image.digest());
    }
    assert_eq!(gateway.upstream().counters().of(Kind::Ping), 3, "once for each repository");
}

#[tokio::test]
async fn a_token_endpoint_may_redirect() {
    let credentials = Credentials::new("robot", "right");
    let auth = Auth::Token(TokenAuth { credentials: Some(credentials), anonymous: false, ..TokenAuth::default() });
    let gateway = GatewayFixture::with(vec![registry::Config { auth, ..registry::Config::default() }], |settings| {
        settings[0].credentials = Some(GatewayFixture::credentials("robot", "right"));
    })
    .await;
    let to_itself = Fault::redirect_to("{registry}{target}").on(Kind::Token).times(2);
    gateway.upstream().set_faults([to_itself]);
    pull(&gateway, &image(41)).await;
    assert_eq!(gateway.upstream().counters().of(Kind::Token), 3);
    // A server on another domain requires the password, but does not receive it.
    let elsewhere = gateway.upstream().url().replace("127.0.0.1", "localhost");
    gateway.upstream().set_faults([Fault::redirect_to(&format!("{elsewhere}{{target}}")).on(Kind::Token).times(1)]);
    gateway.upstream().push("team/other", "x", &image(42));
    assert_eq!(gateway.get(&manifest("team/other", "x")).await.status.as_u16(), 502);
    assert_eq!(gateway.upstream().counters().of(Kind::Token), 5);
}

async fn token(gateway: &GatewayFixture, group: u64, role: Role, text: &str) {
    let put = PutToken { name: text.into(), hash: TokenHash::of(text), group: GroupId(group), role, expires_at: None };
    gateway.meta.propose(Command::PutToken(put)).await.unwrap();
}

#[tokio::test]
async fn a_gateway_without_anonymous_access_requires_a_token() {
    let gateway = GatewayFixture::closed().await;
    let image = image(7);
    gateway.upstream().push("a", "x", &image);
    for url in [gateway.url(&manifest("a", "x")), format!("{}/v2/", gateway.base())] {
        for headers in [&[][..], &[("authorization", "Bearer rst_wrong")][..], &[("authorization", "Nonsense")][..]] {
            let refused = gateway.send(Method::GET, &url, headers).await.unwrap();
            assert_eq!(refused.status().as_u16(), 401, "{url} {headers:?}");
            assert!(refused.headers()["www-authenticate"].to_str().unwrap().starts_with("Bearer realm="));
            assert!(refused.text().await.unwrap().contains("UNAUTHORIZED"));
        }
    }
    assert_eq!(gateway.upstream().counters().total(), 0);
    token(&gateway, 1, Role::Reader, "rst_reader").await;
    // The gateway learns of the configuration by its watch.
    let signed_in = [("authorization", "Bearer rst_reader")];
    let accepted = async || gateway.request(Method::GET, "a/manifests/x", &signed_in).await.digest() == image.digest();
    eventually("the new token is accepted", accepted).await;
}

/// A registry that requires tokens.
async fn with_tokens() -> GatewayFixture {
    let auth = Auth::Token(TokenAuth::default());
    GatewayFixture::with(vec![registry::Config { auth, ..registry::Config::default() }], |_| {}).await
}

#[tokio::test]
async fn a_token_that_is_refused_at_its_first_use_is_replaced_once() {
    let gateway = with_tokens().await;
    let image = Image::builder(21).layers(&[10]).build();
    gateway.upstream().push("a", "x", &image);
    let refusal =
        format!(r#"Bearer realm="{}/token",service="synthetic",error="invalid_token""#, gateway.upstream().url());
    let revoked = |skipped, times| {
        [
            Fault::status(401, "UNAUTHORIZED").on(Kind::ManifestGet).skip(skipped).times(times),
            Fault::header("www-authenticate", &refusal).on(Kind::ManifestGet).skip(skipped).times(times),
        ]
    };

    gateway.upstream().set_faults(revoked(1, 1));
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    assert_eq!(gateway.upstream().counters().of(Kind::Token), 2);

    // If every token is refused, the result is an error and not "not found".
    let other = Image::builder(22).layers(&[10]).build();
    gateway.upstream().push("b", "x", &other);
    gateway.upstream().set_faults(revoked(0, 9));
    assert_eq!(gateway.get(&manifest("b", "x")).await.status.as_u16(), 502);
}

#[tokio::test]
async fn a_repository_that_forbids_the_token_service_of_another_one_is_asked_for_its_own() {
    let gateway = with_tokens().await;
    let image = Image::builder(21).layers(&[10]).build();
    for repository in ["a", "b"] {
        gateway.upstream().push(repository, "x", &image);
        assert_eq!(gateway.get(&manifest(repository, "x")).await.status, 200);
        gateway.upstream().set_faults([Fault::status(403, "DENIED").on(Kind::ManifestGet).times(1)]);
    }
}

#[tokio::test]
async fn a_moved_token_endpoint_is_found_again() {
    let gateway = with_tokens().await;
    for (seed, tag) in [(23, "x"), (24, "y")] {
        gateway.upstream().push("a", tag, &Image::builder(seed).layers(&[10]).build());
    }
    assert_eq!(gateway.get(&manifest("a", "x")).await.status.as_u16(), 200);
    gateway.upstream().revoke_tokens();
    gateway.clock.advance(std::time::Duration::from_secs(3600));
    gateway.upstream().set_faults([Fault::status(500, "UNKNOWN").on(Kind::Token)]);
    assert_eq!(gateway.get(&manifest("a", "y")).await.status.as_u16(), 502);
    // The cached token endpoint fails, and the registry no longer requires a token.
    gateway.upstream().set_auth(Auth::None);
    gateway.clock.advance(std::time::Duration::from_secs(3600));
    assert_eq!(gateway.get(&manifest("a", "y")).await.status.as_u16(), 200);
}

#[tokio::test]
async fn a_revoked_token_is_replaced_once_for_concurrent_requests() {
    let gateway = with_tokens().await;
    for n in 0..40 {
        gateway.upstream().push("a", &format!("t{n}"), &Image::builder(100 + n).layers(&[1000]).build());
    }
    gateway.get(&manifest("a", "t0")).await;
    let before = gateway.upstream().counters().of(Kind::Token);
    gateway.upstream().revoke_tokens();
    let paths: Vec<String> = (1..40).map(|n| manifest("a", &format!("t{n}"))).collect();
    let answers = futures::future::join_all(paths.iter().map(|path| gateway.get(path))).await;
    assert!(answers.iter().all(|answer| answer.status.is_success()));
    let tokens = gateway.upstream().counters().of(Kind::Token) - before;
    assert!(tokens <= 3, "{tokens} requests for one token");
}

#[tokio::test]
async fn a_401_without_a_challenge_or_a_token_is_no_denial() {
    let gateway = GatewayFixture::start().await;
    for (n, (status, code, expected)) in
        [(401, "UNAUTHORIZED", 502), (403, "UNAUTHORIZED", 404), (403, "DENIED", 404)].into_iter().enumerate()
    {
        gateway.upstream().set_faults([Fault::status(status, code).on_content()]);
        gateway.clock.advance(std::time::Duration::from_secs(3600));
        let answer = gateway.get(&manifest("a", &format!("x{n}"))).await;
        assert_eq!(answer.status.as_u16(), expected, "{status} {code}");
    }
}

#[tokio::test]
async fn failed_sign_ins_are_recorded_with_the_client_address() {
    let gateway = GatewayFixture::closed().await;
    token(&gateway, 1, Role::Admin, "rst_admin").await;
    for _ in 0..3 {
        let refused = gateway
            .send(Method::GET, &format!("{}/jwt/auth", gateway.base()), &[("authorization", "Basic eDp5")])
            .await;
        assert_eq!(refused.unwrap().status().as_u16(), 401);
    }
    let audit = format!("{}/api/v1/audit/events?kind=sign_in", gateway.base());
    let recorded = async || {
        let answer = gateway.request_url(Method::GET, &audit, &[("private-token", "rst_admin")]).await;
        let records = String::from_utf8_lossy(&answer.body).into_owned();
        records.matches(r#""action":"sign_in""#).count() == 2 && records.contains(r#""name":"127.0.0.1""#)
    };
    eventually("the first has its own record, and the others share one", recorded).await;

    let changes = format!("{}/api/v1/audit/events?kind=change", gateway.base());
    let changes = gateway.request_url(Method::GET, &changes, &[("private-token", "rst_admin")]).await;
    assert!(String::from_utf8_lossy(&changes.body).contains(r#""events":[]"#), "a refused sign-in is not a change");
}

#[tokio::test]
async fn a_proxy_does_not_extend_loopback_access_to_other_machines() {
    let gateway = GatewayFixture::start().await;
    gateway.upstream().push("a", "x", &Image::builder(1).build());
    let (mut config, components) = gateway.parts("local", Telemetry::new().unwrap());
    config.anonymous_pull = AnonymousPull::Local;
    let local = OtherGateway::start("local", config, components).await;
    let pulled = async |headers: &[(&str, &str)]| {
        gateway.request_url(Method::GET, &local.url(&manifest("a", "x")), headers).await.status.as_u16()
    };
    assert_eq!(pulled(&[]).await, 200);
    for header in ["x-forwarded-for", "forwarded", "via", "x-real-ip"] {
        assert_eq!(pulled(&[(header, "192.0.2.1")]).await, 401, "{header}");
    }
}

#[tokio::test]
async fn a_web_page_does_not_get_the_access_of_local_clients() {
    let gateway = GatewayFixture::start().await;
    gateway.upstream().push("a", "x", &Image::builder(1).build());
    let (mut config, components) = gateway.parts("local", Telemetry::new().unwrap());
    config.anonymous_pull = AnonymousPull::Local;
    let local = OtherGateway::start("local", config, components).await;
    let image = local.url(&manifest("a", "x"));
    let ask = async |url: &str, headers: &[(&str, &str)]| gateway.request_url(Method::GET, url, headers).await;

    for host in ["localhost:8080", "127.0.0.1", "[::1]:8080", "host.docker.internal:8080"] {
        assert_eq!(ask(&image, &[("host", host)]).await.status.as_u16(), 200, "{host}");
    }
    assert_eq!(ask(&image, &[("sec-fetch-site", "none")]).await.status.as_u16(), 200, "the user's own request");
    for header in [("host", "page.example:8080"), ("sec-fetch-site", "cross-site"), ("origin", "http://page.example")] {
        let refused = ask(&image, &[header]).await;
        assert_eq!(refused.status.as_u16(), 401, "{header:?}");
        assert!(refused.message().contains("`localhost`"), "{}", refused.message());
    }

    // An anonymous JWT of a local client gives a page no access either.
    let scope = "repository:virtual_registries/container/1/a:pull";
    let issued = ask(&format!("{}/jwt/auth?scope={scope}", local.base()), &[]).await;
    let issued: serde_json::Value = serde_json::from_slice(&issued.body).unwrap();
    let bearer = format!("Bearer {}", issued["token"].as_str().unwrap());
    assert_eq!(ask(&image, &[("authorization", &bearer)]).await.status.as_u16(), 200);
    let rebound = [("authorization", &*bearer), ("host", "page.example")];
    assert_eq!(ask(&image, &rebound).await.status.as_u16(), 401);

    let metrics = format!("{}/metrics", local.admin());
    for (host, status) in [("localhost", 200), ("10.1.2.3:8081", 200), ("page.example", 403)] {
        assert_eq!(ask(&metrics, &[("host", host)]).await.status.as_u16(), status, "{host}");
    }
}

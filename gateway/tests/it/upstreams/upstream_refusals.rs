//! Refusals of upstreams: by policy, for legal reasons, of a format, of credentials.

use std::time::Duration;

use reqwest::{Method, StatusCode};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::configuration::upstream::OnError;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Command, PutToken};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Effect, Fault, Kind, TokenAuth};

use crate::support::gateway::{GatewayFixture, blob, eventually, manifest};

const TTL: Duration = Duration::from_secs(24 * 3600);

/// An upstream that requires a token for every request, with the right credentials.
fn requiring_token() -> Config {
    let credentials = Some(Credentials::new("robot", "right"));
    let auth = Auth::Token(TokenAuth { credentials, anonymous: false, ..TokenAuth::default() });
    Config { auth, ..Config::default() }
}

async fn start_gateway(config: Config, password: &str) -> GatewayFixture {
    GatewayFixture::with(vec![config, Config::default()], |settings| {
        settings[0].credentials = Some(GatewayFixture::credentials("robot", password));
        settings[0].on_error = OnError::Next;
    })
    .await
}

fn refusal(status: u16, code: &str, message: &str) -> Fault {
    let code = Some(code.to_owned());
    let message = message.to_owned();
    Fault::new(Effect::Status { status, code, message }).on_manifests()
}

#[tokio::test]
async fn a_policy_refusal_is_passed_on_and_ends_the_lookup() {
    let gateway = start_gateway(requiring_token(), "right").await;
    let image = Image::builder(1).layers(&[100]).build();
    gateway.upstreams[1].push("a", "x", &image);
    for (status, code, message) in
        [(412, "PROJECTPOLICYVIOLATION", "12 vulnerabilities\nsee the report"), (451, "DENIED", "a court says no")]
    {
        gateway.upstream().set_faults([refusal(status, code, message)]);
        gateway.clock.advance(TTL);
        let answer = gateway.get(&manifest("a", "x")).await;
        assert_eq!((answer.status, answer.code().as_str()), (StatusCode::FORBIDDEN, code));
        assert!(answer.message().contains(&message.replace('\n', " ")), "{}", answer.message());
        assert_eq!(answer.header("retry-after"), "");
    }
    assert_eq!(gateway.upstreams[1].counters().total(), 0);
}

#[tokio::test]
async fn a_forbidden_tag_is_not_served_stale() {
    for (seed, refused, answered) in [
        (1, refusal(412, "PROJECTPOLICYVIOLATION", "no"), StatusCode::FORBIDDEN),
        (2, refusal(403, "DENIED", "no"), StatusCode::NOT_FOUND),
    ] {
        let mut gateway = start_gateway(requiring_token(), "right").await;
        let image = Image::builder(seed).layers(&[100]).build();
        gateway.upstream().push("a", "x", &image);
        assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
        gateway.tag_recorded("a", "x").await;

        gateway.clock.advance(TTL);
        gateway.upstream().set_faults([refused]);
        assert_eq!(gateway.get(&manifest("a", "x")).await.status, answered);

        // The refusal also applies while the upstream is down afterwards, and after a restart.
        gateway.tag_recorded("a", "x").await;
        gateway.clock.advance(TTL);
        gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
        assert!(!gateway.get(&manifest("a", "x")).await.status.is_success());

        gateway.restart().await;
        assert!(!gateway.get(&manifest("a", "x")).await.status.is_success());
    }
}

#[tokio::test]
async fn a_schema_1_manifest_is_refused_with_its_type() {
    let gateway = GatewayFixture::start().await;
    let text = r#"{"schemaVersion":1,"name":"a","tag":"x","fsLayers":[],"signatures":[{"protected":"e30"}]}"#;
    gateway.upstream().set_faults([Fault::bare_status(200, text).on(Kind::ManifestGet)]);
    let answer = gateway.get(&manifest("a", "x")).await;
    assert_eq!((answer.status, answer.code().as_str()), (StatusCode::UNSUPPORTED_MEDIA_TYPE, "UNSUPPORTED"));
    assert!(answer.message().contains("schema 1"), "{}", answer.message());
}

#[tokio::test]
async fn a_refused_password_is_paused_for_a_minute_and_reported() {
    let gateway = start_gateway(requiring_token(), "wrong").await;
    let put = PutToken {
        name: "admin".into(),
        hash: TokenHash::of("rst_admin"),
        group: GroupId(1),
        role: Role::Admin,
        expires_at: None,
    };
    gateway.meta.propose(Command::PutToken(put)).await.unwrap();

    let names: Vec<String> = (0..20).map(|number| manifest(&format!("a{number}"), "x")).collect();
    let pull_all = async || {
        let answers = futures::future::join_all(names.iter().map(|name| gateway.get(name))).await;
        assert!(answers.iter().all(|answer| !answer.status.is_success()));
        gateway.upstream().counters().of(Kind::Token)
    };
    assert_eq!(pull_all().await, 2, "one sign-in for twenty repositories, and one without a repository");

    gateway.clock.advance(Duration::from_secs(59));
    assert_eq!(pull_all().await, 2);
    gateway.clock.advance(Duration::from_secs(2));
    assert_eq!(pull_all().await, 4, "the same after a minute");

    assert!(gateway.counted("roadstead_upstream_credentials_refused", " 1").await);
    let audit = format!("{}/api/v1/audit/events?kind=change", gateway.base());
    let recorded = async || {
        let answer = gateway.request_url(Method::GET, &audit, &[("private-token", "rst_admin")]).await;
        String::from_utf8_lossy(&answer.body).matches("refused its stored credentials").count() == 2
    };
    eventually("both refusals are in the audit log", recorded).await;
}

#[tokio::test]
async fn a_refused_basic_password_is_paused_for_a_minute() {
    let auth = Auth::Basic(Credentials::new("robot", "right"));
    let gateway = start_gateway(Config { auth, ..Config::default() }, "wrong").await;
    let names: Vec<String> = (0..20).map(|number| manifest(&format!("a{number}"), "x")).collect();
    let pull_all = async || {
        let answers = futures::future::join_all(names.iter().map(|name| gateway.get(name))).await;
        assert!(answers.iter().all(|answer| !answer.status.is_success()));
        gateway.upstream().counters().total()
    };
    assert_eq!(pull_all().await, 22, "each repository asks without it; one of them and `/v2/` with it");
    gateway.clock.advance(Duration::from_secs(59));
    assert_eq!(pull_all().await, 22);
    gateway.clock.advance(Duration::from_secs(2));
    assert_eq!(pull_all().await, 24, "the same two after a minute");
}

#[tokio::test]
async fn an_expired_password_does_not_mean_not_found() {
    let auth = Auth::Basic(Credentials::new("robot", "right"));
    let configs = vec![Config { auth, ..Config::default() }, Config::default()];
    let gateway = GatewayFixture::with(configs, |settings| {
        settings[0].credentials = Some(GatewayFixture::credentials("robot", "right"));
    })
    .await;

    let private = Image::builder(60).layers(&[100]).build();
    let public = Image::builder(61).layers(&[100]).build();
    gateway.upstream().push("a", "x", &private);
    gateway.upstreams[1].push("a", "new", &public);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), private.digest());

    gateway.clock.advance(TTL);
    // ECR answers every request like this.
    gateway.upstream().set_faults([Fault::status(403, "DENIED")]);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), private.digest(), "the cached copy is served");
    assert_eq!(gateway.get(&manifest("a", "new")).await.status, StatusCode::BAD_GATEWAY);
    assert_eq!(gateway.upstreams[1].counters().total(), 0);
    assert!(gateway.counted("roadstead_upstream_credentials_refused", " 1").await);
}

#[tokio::test]
async fn a_refused_layer_is_not_taken_from_the_next_upstream_on_a_retry() {
    let gateway = start_gateway(Config::default(), "right").await;
    let image = Image::builder(1).layers(&[100]).build();
    for upstream in gateway.upstreams.iter() {
        upstream.push("a", "x", &image);
    }
    gateway.upstream().set_faults([Fault::status(451, "DENIED").on(Kind::BlobGet)]);
    for _ in 0..3 {
        assert_eq!(gateway.get(&blob("a", image.layers()[0].digest())).await.status, StatusCode::FORBIDDEN);
    }
}

#[tokio::test]
async fn the_refusal_of_an_expired_copy_is_recorded() {
    let gateway = GatewayFixture::start().await;
    gateway.upstream().push("a", "x", &Image::builder(1).layers(&[100]).build());
    gateway.get(&manifest("a", "x")).await;
    gateway.tag_recorded("a", "x").await;
    gateway.clock.advance(30 * TTL);
    gateway.upstream().set_faults([refusal(451, "DENIED", "no")]);
    assert_eq!(gateway.get(&manifest("a", "x")).await.status, StatusCode::FORBIDDEN);
    gateway.tag_recorded("a", "x").await;
}

#[tokio::test]
async fn a_page_with_the_header_of_a_registry_is_a_fault_for_head_too() {
    let gateway = GatewayFixture::with(vec![Config::default(); 2], |settings| settings[0].fall_through = true).await;
    gateway.upstream().push("a", "cached", &Image::builder(1).layers(&[100]).build());
    gateway.get(&manifest("a", "cached")).await;
    gateway.tag_recorded("a", "cached").await;
    gateway.upstreams[1].push("a", "x", &Image::builder(2).layers(&[100]).build());
    let of_registry = Fault::header("docker-distribution-api-version", "registry/2.0");
    gateway.upstream().set_faults([Fault::bare_status(404, "<html>maintenance</html>"), of_registry]);
    assert_eq!(gateway.get(&manifest("a", "x")).await.status, StatusCode::BAD_GATEWAY);
}

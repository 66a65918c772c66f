//! TLS: HTTP versions, server and client certificates, and their counters.

use std::sync::Arc;

use reqwest::{Certificate, Client, ClientBuilder, Identity, Method};
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::registry::{
    Auth, Authority, Config, Effect, Fault, Kind, Protocol, Redirect, Signed, Tls, TokenAuth,
};

use crate::registry_fixture::{RegistryFixture, header, manifest_path};

/// A registry with TLS, and a client that trusts its certificate.
async fn start_registry(
    config: Config,
    adjust: impl FnOnce(&mut Tls),
    client: impl FnOnce(ClientBuilder) -> ClientBuilder,
) -> RegistryFixture {
    let authority = Arc::new(Authority::new("authority"));
    let mut tls = Tls::new(Arc::clone(&authority));
    adjust(&mut tls);
    let mut registry = RegistryFixture::with(Config { tls: Some(tls), ..config }).await;
    registry.client = client(trusting(&authority)).build().unwrap();
    registry
}

fn trusting(authority: &Authority) -> ClientBuilder {
    let certificate = Certificate::from_pem(authority.pem().as_bytes()).unwrap();
    Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none()).tls_certs_only([certificate])
}

fn identity(signed: &Signed) -> Identity {
    Identity::from_pem(format!("{}{}", signed.key, signed.certificate).as_bytes()).unwrap()
}

#[tokio::test]
async fn the_best_offered_http_version_is_used_and_counted() {
    for (offered, expected) in [
        (vec![Protocol::Http2, Protocol::Http1], Protocol::Http2),
        (vec![Protocol::Http2], Protocol::Http2),
        (vec![Protocol::Http1], Protocol::Http1),
    ] {
        let registry = start_registry(Config::default(), |tls| tls.protocols = offered, |client| client).await;
        assert!(registry.upstream.url().starts_with("https://"));
        assert_eq!(registry.head(&manifest_path("1")).await.status(), 200);
        let body = registry.get_layer().await.bytes().await.unwrap();
        assert_eq!(digest_of(&body), registry.layer().digest());
        let counters = registry.upstream.counters();
        assert_eq!((counters.connections(), counters.connections_of(expected)), (1, 1));
        assert_eq!(counters.of_protocol(Kind::BlobGet, expected), 1);
        assert_eq!(counters.bytes_of(registry.layer().digest()), 100_000);
    }
}

#[tokio::test]
async fn tokens_and_redirects_stay_on_tls() {
    let config =
        Config { auth: Auth::Token(TokenAuth::default()), redirect: Some(Redirect::default()), ..Config::default() };
    let registry = start_registry(config, |_| {}, |client| client).await;
    let refused = registry.get_layer().await;
    let realm = format!("realm=\"{}/token\"", registry.upstream.url());
    assert!(header(&refused, "www-authenticate").unwrap().contains(&realm));
    registry.upstream.set_auth(Auth::None);
    let location = header(&registry.get_layer().await, "location").unwrap().to_owned();
    assert!(location.starts_with(&registry.upstream.cdn_url()), "{location}");
    assert_eq!(registry.client.get(&location).send().await.unwrap().status(), 200);
}

#[tokio::test]
async fn faults_interrupt_tls_connections() {
    for protocol in [Protocol::Http1, Protocol::Http2] {
        let registry = start_registry(Config::default(), |tls| tls.protocols = vec![protocol], |client| client).await;
        registry.upstream.set_faults([Fault::new(Effect::Truncate { after: 50_000 }).on(Kind::BlobGet)]);
        assert!(registry.get_layer().await.bytes().await.is_err(), "{protocol:?}");
    }
}

#[tokio::test]
async fn a_client_that_trusts_another_authority_fails_in_the_handshake() {
    let registry = start_registry(Config::default(), |_| {}, |_| trusting(&Authority::new("another authority"))).await;
    assert!(registry.request(Method::GET, "/v2/").send().await.unwrap_err().is_connect());
    let counters = registry.upstream.wait_for(|counters| counters.handshakes_failed() == 1).await;
    assert_eq!(counters.total(), 0);
}

#[tokio::test]
async fn client_certificates_are_required_and_counted() {
    let clients = Arc::new(Authority::new("clients"));
    let client_identity = identity(&clients.client("known"));
    let config = || Config { redirect: Some(Redirect::default()), ..Config::default() };
    let required = |tls: &mut Tls| tls.clients = Some(Arc::clone(&clients));

    let without_certificate = start_registry(config(), required, |client| client).await;
    assert!(without_certificate.request(Method::GET, "/v2/").send().await.is_err());
    without_certificate.upstream.wait_for(|counters| counters.handshakes_failed() == 1).await;

    let registry = start_registry(config(), required, |client| client.identity(client_identity)).await;
    let location = header(&registry.get_layer().await, "location").unwrap().to_owned();
    assert_eq!(registry.upstream.counters().client_certificates(), 1);
    assert_eq!(registry.upstream.counters().cdn_client_certificates(), 0);
    // A client that also presents its certificate to the redirect origin is counted.
    assert_eq!(registry.client.get(&location).send().await.unwrap().status(), 200);
    assert_eq!(registry.upstream.counters().cdn_client_certificates(), 1);
}

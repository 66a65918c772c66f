//! Forbidden upstream addresses: at the first request, at a redirect and at a token realm, as an IP address and as a
//! host name.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use reqwest::Method;
use roadstead_base::http_exchange::{AddressRemedy, ExchangeError, HttpExchange as _, HttpRequest, ReferredBy};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{self, Auth, Fault, Kind, TokenAuth};
use roadstead_upstream::ReqwestExchange;
use roadstead_upstream::transport::connection_settings::{ConnectionSettings, OriginConnection, Transport};
use roadstead_upstream::transport::private_addresses::{NameResolver, NetworkPolicy};
use serde_json::json;

use crate::support::answer::Answer;
use crate::support::api::{ApiFixture, v4};
use crate::support::gateway::{GatewayFixture, blob, manifest, to_loopback};

/// Host names whose owner can change their address at any time.
#[derive(Debug, Default)]
struct FakeDns(Mutex<HashMap<&'static str, IpAddr>>);

impl FakeDns {
    fn set_address(&self, name: &'static str, address: &str) {
        self.0.lock().unwrap().insert(name, address.parse().unwrap());
    }
}

#[async_trait]
impl NameResolver for FakeDns {
    async fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        let found = self.0.lock().unwrap().get(host).copied();
        found.map(|address| vec![address]).ok_or_else(|| io::Error::other("the name does not exist"))
    }
}

fn allowing(network: &str) -> Transport {
    Transport { network: NetworkPolicy::opening(vec![network.parse().unwrap()]), ..to_loopback() }
}

/// The number of requests that were not sent because their address is forbidden.
async fn blocked_requests(gateway: &GatewayFixture) -> u64 {
    let metrics = gateway.metrics().await;
    let counts = metrics.lines().filter(|line| line.starts_with("roadstead_upstream_requests_total"));
    let counts = counts.filter(|line| line.contains("forbidden_address"));
    counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

/// Pulls a tag through a gateway that may only connect to this network.
async fn pulled(gateway: &GatewayFixture) -> (u16, Answer) {
    let image = Image::builder(1).build();
    gateway.upstream().push("a", "x", &image);
    let answer = gateway.get(&manifest("a", "x")).await;
    (answer.status.as_u16(), answer)
}

#[tokio::test]
async fn no_request_is_sent_to_a_forbidden_address() {
    let gateway = GatewayFixture::with_transport(registry::Config::default(), |_| allowing("10.0.0.0/8")).await;
    let (status, answer) = pulled(&gateway).await;
    assert_eq!(status, 502);
    assert!(!answer.message().contains("127.0.0.1"), "clients do not see internal addresses");
    assert_eq!(gateway.upstream().counters().total(), 0);
    assert!(blocked_requests(&gateway).await > 0);
}

#[tokio::test]
async fn no_request_is_sent_to_a_name_with_a_forbidden_address() {
    let gateway = GatewayFixture::with_host_name("localhost", allowing("10.0.0.0/8")).await;
    assert_eq!(pulled(&gateway).await.0, 502);
    assert_eq!(gateway.upstream().counters().total(), 0);
    let gateway = GatewayFixture::with_host_name("localhost", to_loopback()).await;
    assert_eq!(pulled(&gateway).await.0, 200, "where it is open the name does");
}

/// DNS rebinding: the address of each connection is checked, not the address at the time of configuration.
#[tokio::test]
async fn a_name_that_changes_to_a_forbidden_address_is_blocked() {
    let closed = Transport { network: NetworkPolicy::default(), ..to_loopback() };
    let gateway = GatewayFixture::with_transport(registry::Config::default(), |_| closed).await;
    let names = Arc::new(FakeDns::default());
    let api = ApiFixture::over(gateway.resolving(Arc::clone(&names) as Arc<_>).await).await;
    let url = format!("http://rebinds.example:{}", api.gateway.upstream().addr().port());
    let enter = async || {
        let body = json!({ "url": url, "name": "rebinds" });
        api.other_maintainer().post(&v4("registries/2/upstreams"), body).await
    };
    names.set_address("rebinds.example", "8.8.8.8");
    assert_eq!(enter().await.status, 201);

    names.set_address("rebinds.example", "127.0.0.1");
    api.gateway.upstream().push("a", "x", &Image::builder(1).build());
    let pull = api.gateway.url(&manifest("a", "x")).replace("container/1/", "container/2/");
    let headers = [("authorization", "Bearer rst_other_reader")];
    let answer = api.gateway.request_url(Method::GET, &pull, &headers).await;
    assert_eq!((answer.status.as_u16(), answer.code().as_str()), (502, "UNAVAILABLE"));
    assert!(blocked_requests(&api.gateway).await > 0);
    assert_eq!(api.gateway.upstream().counters().total(), 0, "it was there, and was not asked");
}

#[tokio::test]
async fn a_redirect_to_a_forbidden_address_is_not_followed() {
    let names = Arc::new(FakeDns::default());
    names.set_address("inner.example", "127.0.0.2");
    let gateway = GatewayFixture::with_transport(registry::Config::default(), |_| allowing("127.0.0.1/32")).await;
    let gateway = gateway.resolving(names).await;
    let image = Image::builder(1).layers(&[100_000]).build();
    gateway.upstream().push("a", "x", &image);
    let digest = image.layers()[0].digest();

    for inner in [
        "http://127.0.0.2/secret",
        "http://169.254.169.254/latest/meta-data",
        "http://[::1]/",
        "http://0x7f.2/",
        "http://inner.example/secret",
    ] {
        let before = blocked_requests(&gateway).await;
        gateway.upstream().set_faults([Fault::redirect_to(inner).on(Kind::BlobGet)]);
        assert_eq!(gateway.get(&blob("a", digest)).await.status.as_u16(), 502, "{inner}");
        assert!(blocked_requests(&gateway).await > before, "{inner}");
    }

    gateway.upstream().set_faults([]);
    // As after five redirects to an unknown host.
    gateway.clock.advance(roadstead_proto::limits::RETRY_AFTER_DEFAULT);
    assert_eq!(
        gateway.get(&blob("a", digest)).await.digest(),
        digest,
        "the upstream is used again after a short pause"
    );
}

#[tokio::test]
async fn no_credentials_are_sent_to_a_token_endpoint_at_a_forbidden_address() {
    for realm in ["127.0.0.2", "inner.example"] {
        let names = Arc::new(FakeDns::default());
        names.set_address("inner.example", "127.0.0.2");
        let auth = TokenAuth { anonymous: true, realm_host: Some(realm.to_owned()), ..TokenAuth::default() };
        let config = registry::Config { auth: Auth::Token(auth), ..registry::Config::default() };
        let gateway = GatewayFixture::with_transport(config, |_| allowing("127.0.0.1/32")).await.resolving(names).await;
        assert_eq!(pulled(&gateway).await.0, 502, "{realm}");
        assert!(blocked_requests(&gateway).await > 0, "{realm}");
        assert_eq!(gateway.upstream().counters().of(Kind::Token), 0, "{realm}");
    }
}

#[tokio::test]
async fn only_an_internal_upstream_can_redirect_to_an_allowed_internal_network() {
    let opened = ["127.0.0.1/32", "127.0.0.2/32"].map(|network| network.parse().unwrap());
    let transport = || Transport { network: NetworkPolicy::opening(opened.into()), ..to_loopback() };
    let names = Arc::new(FakeDns::default());
    names.set_address("inner.example", "127.0.0.2");
    let gateway =
        GatewayFixture::with_transport(registry::Config::default(), |_| transport()).await.resolving(names).await;
    let image = Image::builder(1).layers(&[100_000]).build();
    gateway.upstream().push("a", "x", &image);
    let digest = image.layers()[0].digest();
    for inner in ["http://127.0.0.2/secret", "http://inner.example/secret"] {
        let before = blocked_requests(&gateway).await;
        gateway.upstream().set_faults([Fault::redirect_to(inner).on(Kind::BlobGet)]);
        assert_eq!(gateway.get(&blob("a", digest)).await.status.as_u16(), 502, "{inner}");
        assert!(blocked_requests(&gateway).await > before, "{inner}");
    }
    gateway.upstream().set_faults([Fault::redirect_to("{registry}{target}").on(Kind::BlobGet).times(1)]);
    assert_eq!(gateway.get(&blob("a", digest)).await.digest(), digest, "within its own network it may");
}

/// A name that resolves to another address each time.
#[derive(Debug, Default)]
struct Rebinding(std::sync::atomic::AtomicUsize);

#[async_trait]
impl NameResolver for Rebinding {
    async fn addresses(&self, _: &str) -> io::Result<Vec<IpAddr>> {
        let first = self.0.fetch_add(1, std::sync::atomic::Ordering::SeqCst) == 0;
        Ok(vec![if first { "8.8.8.8" } else { "127.0.0.2" }.parse().unwrap()])
    }
}

#[tokio::test]
async fn a_rebinding_name_cannot_redirect_to_an_internal_network() {
    let opened = ["127.0.0.1/32", "127.0.0.2/32"].map(|network| network.parse().unwrap());
    let transport = || Transport { network: NetworkPolicy::opening(opened.into()), ..to_loopback() };
    let gateway = GatewayFixture::with_transport(registry::Config::default(), |_| transport()).await;
    let gateway = gateway.resolving(Arc::new(Rebinding::default())).await;
    let image = Image::builder(1).layers(&[100_000]).build();
    gateway.upstream().push("a", "x", &image);
    let port = gateway.upstream().url().rsplit(':').next().unwrap().to_owned();
    let rebinds = format!("http://rebinds.example:{port}{{target}}");
    gateway.upstream().set_faults([Fault::redirect_to(&rebinds).on(Kind::BlobGet)]);
    assert_eq!(gateway.get(&blob("a", image.layers()[0].digest())).await.status.as_u16(), 502);
    assert!(blocked_requests(&gateway).await > 0);
}

/// A registry name that now resolves to an internal address.
#[derive(Debug)]
struct ResolvesToInternal;

#[async_trait]
impl NameResolver for ResolvesToInternal {
    async fn addresses(&self, _: &str) -> io::Result<Vec<IpAddr>> {
        Ok(["127.0.0.1", "127.0.0.2"].map(|address| address.parse().unwrap()).into())
    }
}

#[tokio::test]
async fn the_address_that_answered_decides_and_not_the_current_one() {
    let opened = ["127.0.0.1/32", "127.0.0.2/32"].map(|network| network.parse().unwrap());
    let transport = Transport { network: NetworkPolicy::opening(opened.into()), ..to_loopback() };
    let gateway =
        GatewayFixture::with_host_name("moves.example", transport).await.resolving(Arc::new(ResolvesToInternal)).await;
    let image = Image::builder(1).layers(&[100_000]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.upstream().set_faults([Fault::redirect_to("http://127.0.0.2/secret").on(Kind::BlobGet)]);
    assert_eq!(gateway.get(&blob("a", image.layers()[0].digest())).await.status.as_u16(), 502);
    assert!(blocked_requests(&gateway).await > 0);
}

/// The name of a public registry, whose owner changes its address between a response and the redirect in it.
#[derive(Debug, Default)]
struct MovesToInternal(std::sync::atomic::AtomicBool);

#[async_trait]
impl NameResolver for MovesToInternal {
    async fn addresses(&self, _: &str) -> io::Result<Vec<IpAddr>> {
        let is_inside = self.0.swap(true, std::sync::atomic::Ordering::SeqCst);
        Ok(vec![if is_inside { "127.0.0.2" } else { "127.0.0.1" }.parse().unwrap()])
    }
}

#[tokio::test]
async fn a_redirect_to_the_same_name_is_checked_too() {
    let opened = ["127.0.0.1/32", "127.0.0.2/32"].map(|network| network.parse().unwrap());
    let transport = Transport { network: NetworkPolicy::opening(opened.into()), ..to_loopback() };
    let gateway = GatewayFixture::with_host_name("moves.example", transport)
        .await
        .resolving(Arc::new(MovesToInternal::default()))
        .await;
    let image = Image::builder(1).layers(&[100_000]).build();
    gateway.upstream().push("a", "x", &image);
    let port = gateway.upstream().addr().port();
    let itself = format!("http://moves.example:{port}/inner");
    gateway.upstream().set_faults([Fault::redirect_to(&itself).on(Kind::BlobGet)]);
    assert_eq!(gateway.get(&blob("a", image.layers()[0].digest())).await.status.as_u16(), 502);
    assert!(blocked_requests(&gateway).await > 0);
}

/// The end-to-end tests cover the downloads that the setting allows, because they can add a private address.
#[tokio::test]
async fn private_blob_redirects_allow_nothing_else_and_are_recommended_only_where_they_help() {
    let names = Arc::new(FakeDns::default());
    let settings = ConnectionSettings { private_blob_redirects: true, ..ConnectionSettings::default() };
    let connections = vec![OriginConnection { host: "named.example".parse().unwrap(), settings, groups: Vec::new() }];
    let transport = Transport { connections, ..Transport::default() };
    let exchange = ReqwestExchange::resolving(&transport, Arc::clone(&names) as Arc<_>).unwrap();

    let redirected = Some(ReferredBy(Some([8, 8, 8, 8].into())));

    for (host, address, is_blob, referred_by, remedy) in [
        ("other.example", "10.1.2.3", true, redirected, AddressRemedy::AllowBlobRedirects),
        ("a.named.example", "10.1.2.3", true, redirected, AddressRemedy::AllowBlobRedirects),
        ("named.example:8080", "10.1.2.3", true, redirected, AddressRemedy::AllowBlobRedirects),
        ("10.1.2.3", "10.1.2.3", true, redirected, AddressRemedy::None),
        ("other.example", "127.0.0.1", true, redirected, AddressRemedy::None),
        ("named.example", "10.1.2.3", false, redirected, AddressRemedy::None),
        ("named.example", "10.1.2.3", true, None, AddressRemedy::AllowNetwork),
        ("named.example", "127.0.0.1", true, redirected, AddressRemedy::None),
        ("named.example", "::ffff:127.0.0.1", true, redirected, AddressRemedy::None),
        ("named.example", "169.254.169.254", true, redirected, AddressRemedy::None),
        ("named.example", "fd00:ec2::254", true, redirected, AddressRemedy::None),
        ("named.example", "100.100.100.200", true, redirected, AddressRemedy::None),
        ("named.example", "168.63.129.16", true, redirected, AddressRemedy::None),
    ] {
        names.set_address(host.split(':').next().unwrap(), address);
        let request = HttpRequest {
            method: Method::GET,
            url: format!("http://{host}/layer").parse().unwrap(),
            headers: http::HeaderMap::new(),
            body: None,
            timeout: std::time::Duration::from_secs(60),
            bulk: is_blob,
            referred_by,
            group: None,
            ca: None,
            is_public_only: false,
        };

        let sent = exchange.send(request).await;
        let Err(ExchangeError::Forbidden(forbidden)) = sent else { panic!("{host} at {address}: {sent:?}") };
        assert_eq!(forbidden.remedy, remedy, "{host} at {address}");
    }
}

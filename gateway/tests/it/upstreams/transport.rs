//! TLS to upstreams: trusted authorities, client certificates and HTTP versions.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http::{HeaderMap, Method};
use roadstead_base::http_exchange::{ExchangeError, HttpExchange as _, HttpRequest};
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Command, CreateRegistry};
use roadstead_proto::metadata::query::Consistency;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{
    self, Auth, Authority, Effect, Fault, Kind, Protocol, Redirect, Signed, Tls, TokenAuth, Upstream,
};
use roadstead_upstream::ReqwestExchange;
use roadstead_upstream::transport::connection_settings::{
    Certificates, ClientIdentity, ConnectionSettings, HttpVersion, OriginConnection, Transport,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::support::gateway::{GatewayFixture, blob, eventually, manifest, to_loopback};

const LAYERS: usize = 4;

fn authority() -> Arc<Authority> {
    Arc::new(Authority::new("authority"))
}

fn trusting(authority: &Authority) -> Option<Certificates> {
    Some(Certificates::from_pem(authority.pem().as_bytes()).unwrap())
}

fn identity(signed: &Signed) -> Option<ClientIdentity> {
    Some(ClientIdentity::from_pem(signed.certificate.as_bytes(), signed.key.as_bytes()).unwrap())
}

/// Connection settings for the registry of one upstream only.
fn only_for(upstream: &Upstream, settings: ConnectionSettings) -> Transport {
    let host = upstream.addr().to_string().parse().unwrap();
    Transport { connections: vec![OriginConnection { host, settings, groups: vec![GroupId(1)] }], ..to_loopback() }
}

/// Connection settings for the registry of one upstream, and an authority that is trusted for all upstreams.
fn among_trusted(authority: &Authority, upstream: &Upstream, settings: ConnectionSettings) -> Transport {
    Transport { authorities: trusting(authority), ..only_for(upstream, settings) }
}

fn with_tls(tls: Tls) -> registry::Config {
    registry::Config { tls: Some(tls), ..registry::Config::default() }
}

fn pushed(gateway: &GatewayFixture) -> Image {
    let image = Image::builder(1).layers(&[300_000; LAYERS]).build();
    gateway.upstream().push("a", "x", &image);
    image
}

/// Pulls the whole image, with the layers in parallel.
async fn pull(gateway: &GatewayFixture, image: &Image) {
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    let paths: Vec<String> = image.layers().iter().map(|layer| blob("a", layer.digest())).collect();
    for (answer, layer) in join_all(paths.iter().map(|path| gateway.get(path))).await.iter().zip(image.layers()) {
        assert_eq!(answer.digest(), layer.digest());
    }
}

/// A pull that fails with a generic upstream error, without details for the client.
async fn refused(gateway: &GatewayFixture) {
    let answer = gateway.get(&manifest("a", "x")).await;
    assert_eq!((answer.status.as_u16(), answer.code().as_str()), (502, "UNAVAILABLE"), "{}", answer.message());
    assert!(!answer.message().contains("ertificate"), "{}", answer.message());
    assert!(gateway.metrics().await.contains("outcome=\"connection\""));
    let counters = gateway.upstream().counters();
    assert_eq!(counters.total(), 0, "no request came through");
    assert!(counters.handshakes_failed() > 0);
}

#[tokio::test]
async fn an_authority_is_trusted_where_it_is_configured() {
    let authority = authority();
    let everywhere = Transport { authorities: trusting(&authority), ..to_loopback() };
    let gateway = GatewayFixture::with_transport(with_tls(Tls::new(Arc::clone(&authority))), |_| everywhere).await;
    let image = pushed(&gateway);
    pull(&gateway, &image).await;

    let here = |upstream: &Upstream| {
        only_for(upstream, ConnectionSettings { authorities: trusting(&authority), ..ConnectionSettings::default() })
    };
    let gateway = GatewayFixture::with_transport(with_tls(Tls::new(Arc::clone(&authority))), here).await;
    let image = pushed(&gateway);
    pull(&gateway, &image).await;
}

#[tokio::test]
async fn an_upstream_can_have_an_authority_of_its_own() {
    let authority = authority();
    let gateway = GatewayFixture::with_transport(with_tls(Tls::new(Arc::clone(&authority))), |_| to_loopback()).await;
    let image = pushed(&gateway);
    refused(&gateway).await;
    let upstream = gateway.meta.configuration(Consistency::Local).await.unwrap().upstreams.remove(0);
    let settings = UpstreamSettings { ca: Some(authority.pem().into()), ..upstream.settings };
    gateway.meta.propose(Command::UpdateUpstream { id: upstream.id, settings, if_updated_at: None }).await.unwrap();
    eventually("the authority is used", async || gateway.get(&manifest("a", "x")).await.status == 200).await;
    pull(&gateway, &image).await;
}

#[tokio::test]
async fn a_certificate_of_another_authority_is_not_trusted() {
    for named in [None, trusting(&Authority::new("somebody else"))] {
        let transport = Transport { authorities: named, ..to_loopback() };
        let gateway = GatewayFixture::with_transport(with_tls(Tls::new(authority())), |_| transport).await;
        pushed(&gateway);
        refused(&gateway).await;
    }
}

#[tokio::test]
async fn blobs_use_separate_connections() {
    let authority = authority();
    let auth = Auth::Token(TokenAuth::default());
    let config = registry::Config { auth, ..with_tls(Tls::new(Arc::clone(&authority))) };
    let transport = Transport { authorities: trusting(&authority), ..to_loopback() };
    let gateway = GatewayFixture::with_transport(config, |_| transport).await;
    let image = pushed(&gateway);
    gateway.upstream().set_faults([Fault::new(Effect::Hold).on(Kind::BlobGet)]);
    let at_once = async {
        gateway.upstream().wait_for(|counters| counters.in_flight(Kind::BlobGet) == LAYERS as u64).await;
        gateway.upstream().release();
    };
    tokio::join!(pull(&gateway, &image), at_once);

    let counters = gateway.upstream().counters();
    assert_eq!(counters.of_protocol(Kind::BlobGet, Protocol::Http1), LAYERS as u64);
    assert_eq!(counters.connections_of(Protocol::Http1), LAYERS as u64);
    for kind in [Kind::ManifestGet, Kind::Token] {
        assert!(counters.of(kind) > 0, "{kind:?}");
        assert_eq!(counters.of_protocol(kind, Protocol::Http2), counters.of(kind), "{kind:?}");
    }
    assert_eq!(counters.connections_of(Protocol::Http2), 1);
}

#[tokio::test]
async fn a_second_repository_needs_no_new_connection_to_the_registry_and_no_challenge() {
    let authority = authority();
    let auth = Auth::Token(TokenAuth::default());
    let redirect = Some(Redirect::default());
    let config = registry::Config { auth, redirect, ..with_tls(Tls::new(Arc::clone(&authority))) };
    let transport = Transport { authorities: trusting(&authority), ..to_loopback() };
    let gateway = GatewayFixture::with_transport(config, |_| transport).await;
    pull(&gateway, &pushed(&gateway)).await;
    let other = Image::builder(99).layers(&[1000]).build();
    gateway.upstream().push("other", "x", &other);
    gateway.upstream().reset_counters();

    assert_eq!(gateway.get(&manifest("other", "x")).await.status, 200);
    assert_eq!(gateway.get(&blob("other", other.layers()[0].digest())).await.status, 200);
    let counters = gateway.upstream().counters();
    assert_eq!((counters.status(401), counters.connections()), (0, 0));
    assert_eq!(counters.of_protocol(Kind::BlobGet, Protocol::Http2), 1);
    assert_eq!(counters.of_protocol(Kind::CdnGet, Protocol::Http1), 1);
}

#[tokio::test]
async fn a_request_is_repeated_if_the_server_closes_its_idle_connection_just_then() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/v2/", listener.local_addr().unwrap()).parse().unwrap();
    let server = async {
        for response in ["", "HTTP/1.1 204 No Content\r\n\r\n"] {
            let (mut connection, _) = listener.accept().await.unwrap();
            assert!(connection.read(&mut [0; 4096]).await.unwrap() > 0);
            connection.write_all(response.as_bytes()).await.unwrap();
        }
        std::future::pending().await
    };

    let request = HttpRequest {
        method: Method::GET,
        url,
        headers: HeaderMap::new(),
        body: None,
        timeout: Duration::from_secs(60),
        bulk: false,
        referred_by: None,
        group: None,
        ca: None,
        is_public_only: false,
    };

    let exchange = ReqwestExchange::new(&to_loopback()).unwrap();
    tokio::select! {
        () = server => {}
        response = exchange.send(request) => assert_eq!(response.unwrap().status, 204),
    }
}

#[tokio::test]
async fn requests_on_a_broken_http2_connection_are_repeated() {
    const WAITING: u64 = 8;
    let authority = authority();
    let transport = Transport { authorities: trusting(&authority), ..to_loopback() };
    let gateway = GatewayFixture::with_transport(with_tls(Tls::new(authority)), |_| transport).await;
    let upstream = gateway.upstream();
    let image = pushed(&gateway);
    pull(&gateway, &image).await;
    let paths: Vec<String> = (0..WAITING).map(|number| manifest(&format!("held{number}"), "x")).collect();
    for number in 0..WAITING {
        upstream.push(&format!("held{number}"), "x", &image);
    }
    upstream.set_faults([Fault::new(Effect::Hold).on(Kind::ManifestGet).times(WAITING)]);

    let reset = async {
        upstream.wait_for(|counters| counters.in_flight(Kind::ManifestGet) == WAITING).await;
        upstream.add_fault(Fault::new(Effect::Disconnect).on(Kind::Tags).times(1));
        gateway.get("a/tags/list").await
    };
    let (answers, tags) = tokio::join!(join_all(paths.iter().map(|path| gateway.get(path))), reset);

    assert_eq!(tags.status, 200);
    assert!(answers.iter().all(|answer| answer.status == 200));
    assert_eq!(upstream.counters().of_protocol(Kind::ManifestGet, Protocol::Http2), 1 + 2 * WAITING);
}

#[tokio::test]
async fn a_manifest_whose_body_breaks_off_is_requested_again() {
    let gateway = GatewayFixture::start().await;
    let image = pushed(&gateway);
    gateway.upstream().set_faults([Fault::new(Effect::Truncate { after: 10 }).on(Kind::ManifestGet).times(1)]);

    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
}

#[tokio::test]
async fn the_configured_http_version_is_used() {
    let http1 = Protocol::Http1;
    let http2 = Protocol::Http2;

    for (named, offered, used) in [
        (HttpVersion::Http1, vec![http2, http1], http1),
        (HttpVersion::Http2, vec![http1, http2], http2),
        (HttpVersion::Auto, vec![http1], http1),
    ] {
        let authority = authority();
        let tls = Tls { protocols: offered, ..Tls::new(Arc::clone(&authority)) };
        let settings =
            ConnectionSettings { http: named, authorities: trusting(&authority), ..ConnectionSettings::default() };
        let gateway = GatewayFixture::with_transport(with_tls(tls), |upstream| only_for(upstream, settings)).await;
        let image = pushed(&gateway);

        pull(&gateway, &image).await;
        let counters = gateway.upstream().counters();
        assert_eq!(counters.connections_of(used), counters.connections(), "{named:?}");
        if used == http2 {
            assert_eq!(counters.connections(), 1, "all blobs over one connection");
        }
    }
}

#[tokio::test]
async fn a_server_without_the_configured_http_version_is_an_error() {
    let authority = authority();
    let tls = Tls { protocols: vec![Protocol::Http1], ..Tls::new(Arc::clone(&authority)) };
    let settings = ConnectionSettings { http: HttpVersion::Http2, ..ConnectionSettings::default() };
    let gateway =
        GatewayFixture::with_transport(with_tls(tls), |upstream| among_trusted(&authority, upstream, settings)).await;
    pushed(&gateway);
    refused(&gateway).await;
}

#[tokio::test]
async fn the_configured_client_certificate_is_presented() {
    let authority = authority();
    let clients = Arc::new(Authority::new("clients"));
    for protocols in [vec![Protocol::Http2, Protocol::Http1], vec![Protocol::Http1]] {
        let tls = Tls { protocols, clients: Some(Arc::clone(&clients)), ..Tls::new(Arc::clone(&authority)) };
        let identity = identity(&clients.client("roadstead"));
        let settings = ConnectionSettings { identity, ..ConnectionSettings::default() };
        let gateway =
            GatewayFixture::with_transport(with_tls(tls), |upstream| among_trusted(&authority, upstream, settings))
                .await;
        let image = pushed(&gateway);
        pull(&gateway, &image).await;
        let counters = gateway.upstream().counters();
        assert_eq!(counters.client_certificates(), counters.connections());
    }
}

#[tokio::test]
async fn another_group_cannot_use_the_client_certificate() {
    let authority = authority();
    let clients = Arc::new(Authority::new("clients"));
    let tls = Tls { clients: Some(Arc::clone(&clients)), ..Tls::new(Arc::clone(&authority)) };
    let settings =
        ConnectionSettings { identity: identity(&clients.client("roadstead")), ..ConnectionSettings::default() };
    let mut gateway =
        GatewayFixture::with_transport(with_tls(tls), |upstream| among_trusted(&authority, upstream, settings)).await;
    let image = pushed(&gateway);

    let group = "other".parse().unwrap();
    let name = "other".parse().unwrap();
    let create =
        CreateRegistry { group, create_group: true, name, description: None, at_most: 10, auto_upstreams: false };
    gateway.meta.propose(Command::CreateRegistry(create)).await.unwrap();
    let settings = UpstreamSettings::new("same", gateway.upstream().url().parse().unwrap());
    gateway.meta.propose(Command::CreateUpstream { registry: RegistryId(2), settings, at_most: 10 }).await.unwrap();
    gateway.restart().await;

    let paths = [manifest("a", "x"), manifest("a", image.digest()), blob("a", image.layers()[0].digest())];
    for when in ["before it is cached", "when it is cached"] {
        // Often enough for an upstream to count as failing.
        for path in paths.iter().cycle().take(18) {
            let answer = gateway.get_url(&gateway.url(path).replace("container/1/", "container/2/")).await;
            assert_eq!(answer.status.as_u16(), 502, "{path}, {when}");
        }
        pull(&gateway, &image).await;
    }
}

#[tokio::test]
async fn pulls_fail_without_a_valid_client_certificate() {
    let authority = authority();
    let clients = Arc::new(Authority::new("clients"));
    for identity in [None, identity(&Authority::new("clients").client("stranger"))] {
        let tls = Tls { clients: Some(Arc::clone(&clients)), ..Tls::new(Arc::clone(&authority)) };
        let settings = ConnectionSettings { identity, ..ConnectionSettings::default() };
        let gateway =
            GatewayFixture::with_transport(with_tls(tls), |upstream| among_trusted(&authority, upstream, settings))
                .await;
        pushed(&gateway);
        refused(&gateway).await;
    }
}

#[tokio::test]
async fn connection_errors_state_cause_and_remedy() {
    let authority = authority();
    let clients = Arc::new(Authority::new("clients"));
    let http1 = vec![Protocol::Http1];
    let http2 = vec![Protocol::Http2];
    let tls = |protocols: &Vec<Protocol>, clients| Tls {
        protocols: protocols.clone(),
        clients,
        ..Tls::new(Arc::clone(&authority))
    };
    let open = |protocols| tls(protocols, None);
    let closed = |protocols| tls(protocols, Some(Arc::clone(&clients)));
    let plain = ConnectionSettings::default;
    let unknown_identity = || ConnectionSettings { identity: identity(&Authority::new("x").client("x")), ..plain() };
    let only_http2 = ConnectionSettings { http: HttpVersion::Http2, ..plain() };

    for (tls, trusted, settings, part) in [
        (open(&http2), None, plain(), "it is not signed by a trusted CA (add its certificate authority"),
        (open(&http1), trusting(&authority), only_http2, "see http in an [[upstream_connection]]"),
        (closed(&http1), trusting(&authority), plain(), "see client_certificate in an [[upstream_connection]]"),
        (closed(&http2), trusting(&authority), plain(), "see client_certificate in an [[upstream_connection]]"),
        (
            closed(&http1),
            trusting(&authority),
            unknown_identity(),
            "see client_certificate in an [[upstream_connection]]",
        ),
        (
            closed(&http2),
            trusting(&authority),
            unknown_identity(),
            "see client_certificate in an [[upstream_connection]]",
        ),
    ] {
        let upstream = Upstream::start(with_tls(tls)).await.unwrap();
        let transport = Transport { authorities: trusted, ..only_for(&upstream, settings) };
        let request = HttpRequest {
            method: Method::GET,
            url: format!("{}/v2/?signature=hunter2", upstream.url()).parse().unwrap(),
            headers: HeaderMap::new(),
            body: None,
            timeout: Duration::from_secs(20),
            bulk: false,
            referred_by: None,
            group: None,
            ca: None,
            is_public_only: false,
        };

        match ReqwestExchange::new(&transport).unwrap().send(request).await {
            Err(ExchangeError::Connection(error)) => {
                let message = error.text;
                assert!(message.contains(part) && !message.contains("hunter2"), "{message}");
            }
            other => panic!("{part}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn the_client_certificate_is_not_presented_to_redirect_targets() {
    let authority = authority();
    let clients = Arc::new(Authority::new("clients"));
    let tls = Tls { clients: Some(Arc::clone(&clients)), ..Tls::new(Arc::clone(&authority)) };
    let config = registry::Config { redirect: Some(Redirect::default()), ..with_tls(tls) };
    let settings =
        ConnectionSettings { identity: identity(&clients.client("roadstead")), ..ConnectionSettings::default() };
    let gateway =
        GatewayFixture::with_transport(config, |upstream| among_trusted(&authority, upstream, settings)).await;
    let image = pushed(&gateway);
    pull(&gateway, &image).await;
    let counters = gateway.upstream().counters();
    assert_eq!(counters.of(Kind::CdnGet), LAYERS as u64);
    assert!(counters.client_certificates() > 0, "the registry has seen it");
    assert_eq!(counters.cdn_client_certificates(), 0, "the other origin has not, although it asked");
}

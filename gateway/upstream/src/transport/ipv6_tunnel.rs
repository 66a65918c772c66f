//! Requests for `https://[IPv6]` through a proxy. reqwest 0.13.5 passes the brackets to TLS as part of the server's
//! name, and fails (<https://github.com/seanmonstar/reqwest/issues/3094>). This module builds an equivalent connector
//! that leaves the brackets out.

use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::{Builder, Client};
use roadstead_https::Proxy;
use roadstead_proto::limits;
use rustls::ClientConfig;

pub(super) type TunnelClient = Client<HttpsConnector<Tunnel<HttpsConnector<HttpConnector>>>, reqwest::Body>;

pub(super) fn tunnel_client(builder: &Builder, proxy: &Proxy, tls: ClientConfig) -> TunnelClient {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(limits::HTTP_CONNECT_TIMEOUT));

    let mut proxy_tls = tls.clone();
    proxy_tls.alpn_protocols.clear();
    let mut tunnel = Tunnel::new(proxy.target.uri().clone(), HttpsConnector::from((tcp, proxy_tls)));
    if let Some(credentials) = proxy.target.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }

    builder.build(HttpsConnector::from((tunnel, tls)))
}

//! Docker Hub by its real name, without the network.

use std::net::SocketAddr;

use async_trait::async_trait;
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse};
use roadstead_proto::configuration::upstream::UpstreamUrl;
use roadstead_upstream::ReqwestExchange;

/// Redirects requests for Docker Hub to a synthetic upstream.
pub(crate) struct RedirectToUpstream(pub(crate) ReqwestExchange, pub(crate) SocketAddr);

#[async_trait]
impl HttpExchange for RedirectToUpstream {
    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        assert_eq!(request.url.host_str(), Some("registry-1.docker.io"));
        request.url = format!("http://{}{}", self.1, request.url.path()).parse().unwrap();
        self.0.send(request).await
    }

    async fn check_address(&self, url: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        self.0.check_address(url).await
    }
}

//! A transport that is replaced while the gateway runs, when its certificate files change.

use std::sync::Arc;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse};
use roadstead_proto::configuration::upstream::UpstreamUrl;

use super::reqwest_exchange::ReqwestExchange;

/// Sends each request with the latest transport.
#[derive(Debug)]
pub struct ReplaceableExchange(ArcSwap<ReqwestExchange>);

impl ReplaceableExchange {
    pub fn new(exchange: ReqwestExchange) -> Self {
        Self(ArcSwap::from_pointee(exchange))
    }

    /// Switches to a new transport. Running requests keep their connections, and later requests open new ones.
    pub fn replace(&self, exchange: ReqwestExchange) {
        self.0.store(Arc::new(exchange));
    }
}

#[async_trait]
impl HttpExchange for ReplaceableExchange {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        self.0.load_full().send(request).await
    }

    async fn check_address(&self, url: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        self.0.load_full().check_address(url).await
    }

    async fn reveals_network(&self, url: &UpstreamUrl) -> bool {
        self.0.load_full().reveals_network(url).await
    }
}

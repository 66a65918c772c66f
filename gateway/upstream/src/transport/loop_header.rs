//! Names this cluster in every request that it sends, so that it recognises requests that come back to it.

use std::sync::Arc;

use async_trait::async_trait;
use roadstead_base::headers::loop_detection::{CDN_LOOP, ClusterNames};
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse};
use roadstead_proto::configuration::upstream::UpstreamUrl;

/// See the module documentation.
pub struct NamedExchange {
    inner: Arc<dyn HttpExchange>,
    names: ClusterNames,
}

impl NamedExchange {
    pub fn new(inner: Arc<dyn HttpExchange>, names: ClusterNames) -> Self {
        Self { inner, names }
    }
}

#[async_trait]
impl HttpExchange for NamedExchange {
    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        // Signatures of redirect targets do not cover this header.
        request.headers.extend(self.names.header().map(|names| (CDN_LOOP, names)));
        self.inner.send(request).await
    }

    async fn check_address(&self, url: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        self.inner.check_address(url).await
    }

    async fn reveals_network(&self, url: &UpstreamUrl) -> bool {
        self.inner.reveals_network(url).await
    }
}

//! The hosts that a gateway can reach in a test. No name is looked up outside this machine.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse};
use roadstead_proto::configuration::upstream::UpstreamUrl;
use roadstead_upstream::transport::private_addresses::{NameResolver, NetworkPolicy, SystemNames};

/// Knows only `localhost`.
#[derive(Debug)]
pub(crate) struct LocalNames;

#[async_trait]
impl NameResolver for LocalNames {
    async fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        if host != "localhost" {
            return Err(io::Error::other("Name or service not known"));
        }
        SystemNames.addresses(host).await
    }
}

/// Plays the hosts of automatic upstreams, whose real addresses and port only an end-to-end test can have.
///
/// Every host below `public.example` is the registry at `registry`, and `private.example` has a private address.
pub(crate) struct PublicHosts {
    pub(crate) registry: SocketAddr,
    /// The host of each request.
    pub(crate) asked: Mutex<Vec<String>>,
}

/// A transport that also reaches [`PublicHosts`].
pub(crate) struct WithPublicHosts(pub(crate) Arc<dyn HttpExchange>, pub(crate) Arc<PublicHosts>);

#[async_trait]
impl HttpExchange for WithPublicHosts {
    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        let host = request.url.host_str().unwrap().to_owned();
        if request.is_public_only {
            self.1.asked.lock().unwrap().push(host.clone());
        }
        if host == "private.example" {
            NetworkPolicy::default().check(self.1.registry.ip())?;
        }

        let is_token_realm = request.url.port() == Some(self.1.registry.port());
        if host.ends_with(".public.example") || is_token_realm {
            let (path, query) = (request.url.path(), request.url.query().unwrap_or_default());
            request.url = format!("http://{}{path}?{query}", self.1.registry).trim_end_matches('?').parse().unwrap();
            request.is_public_only = false;
        }
        self.0.send(request).await
    }

    async fn check_address(&self, url: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        self.0.check_address(url).await
    }
}

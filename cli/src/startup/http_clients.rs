//! The HTTP clients of a process that serves pulls.

use std::sync::Arc;

use roadstead_upstream::transport::connection_settings::Transport;
use roadstead_upstream::transport::reqwest_exchange::TransportError;
use roadstead_upstream::{ReplaceableExchange, ReqwestExchange};

#[derive(Debug, Clone)]
pub(crate) struct HttpClients {
    pub(crate) upstreams: Arc<ReplaceableExchange>,
    /// The HTTP client for OpenID Connect identity providers. Only admins configure their URLs, so this client may
    /// connect to any address, including private ones.
    pub(crate) identities: Arc<ReplaceableExchange>,
}

impl HttpClients {
    pub(crate) fn new(transport: &Transport) -> Result<Self, TransportError> {
        roadstead_https::load_system_authorities();

        let [upstreams, identities] = exchanges(transport)?.map(ReplaceableExchange::new).map(Arc::new);
        Ok(Self { upstreams, identities })
    }

    /// Rebuilds the HTTP clients for upstreams and for identity providers with the settings in `transport`. After an
    /// error, both clients are unchanged.
    pub(super) fn replace(&self, transport: &Transport) -> Result<(), TransportError> {
        let [upstreams, identities] = exchanges(transport)?;
        self.upstreams.replace(upstreams);
        self.identities.replace(identities);
        Ok(())
    }
}

fn exchanges(transport: &Transport) -> Result<[ReqwestExchange; 2], TransportError> {
    Ok([ReqwestExchange::new(transport)?, ReqwestExchange::new(&transport.clone().to_any_address())?])
}

//! The services that the web interface gets from the gateway, and which requests it answers. The pages are in the crate
//! `roadstead-ui`.

use std::sync::Arc;

use http::Method;
use http::header::ACCEPT;
use http::request::Parts;
use roadstead_access::authentication::challenge::PublicUrl;
use roadstead_base::http_server::RequestHandler;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_proto::clock::Clock;

use super::provider_sign_in::ProviderSignIn;
use super::web_sessions::WebSessions;

/// The parts of a gateway that a web interface uses.
#[derive(Clone)]
pub struct Backend {
    /// The management API. The pages read and change all data through it.
    pub api: Arc<dyn RequestHandler>,
    /// Encrypts cookies, so that every gateway of the cluster can read them.
    pub keyring: Arc<Keyring>,
    pub sessions: WebSessions,
    /// `None` unless sign-in by OpenID Connect is configured.
    pub provider: Option<ProviderSignIn>,
    pub public_url: PublicUrl,
    pub clock: Arc<dyn Clock>,
}

/// Whether a request is for the web interface: its path is `/ui` or below, or it is a browser's `GET /`.
pub(super) fn is_for_pages(head: &Parts) -> bool {
    match head.uri.path() {
        "/" => {
            let accepted = head.headers.get(ACCEPT).and_then(|value| value.to_str().ok());
            head.method == Method::GET && accepted.is_some_and(|types| types.contains("text/html"))
        }
        path => path == "/ui" || path.starts_with("/ui/"),
    }
}

//! The discovery document of a provider (OpenID Connect Discovery 1.0).

use roadstead_base::http_exchange::HttpExchange;
use roadstead_proto::configuration::identity_provider::WebUrl;
use serde::Deserialize;
use url::Url;

use super::request::{self, ProviderError, ProviderErrorKind};

const NOT_A_CONFIGURATION: &str = "it is not an OpenID provider configuration";
const OTHER_ISSUER: &str = "its issuer is not exactly the configured one";

/// The fields of section 3 that are used. Providers for CI jobs have no endpoints besides that of their keys.
#[derive(Deserialize)]
pub(super) struct Discovery {
    issuer: String,
    pub(super) jwks_uri: String,
    pub(super) authorization_endpoint: Option<String>,
    pub(super) token_endpoint: Option<String>,
    pub(super) token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Discovery {
    pub(super) async fn fetch(exchange: &dyn HttpExchange, issuer: &WebUrl) -> Result<Self, ProviderError> {
        let mut url = request::parse(issuer)?;
        url.set_query(None);
        if let Ok(mut path) = url.path_segments_mut() {
            // Section 4.1: a slash at the end of the issuer is removed first.
            path.pop_if_empty().extend([".well-known", "openid-configuration"]);
        }
        let document = request::get_ok(exchange, &url).await?;
        let unusable = |reason| ProviderError::new(&url, ProviderErrorKind::Content(reason));
        let discovery: Self = serde_json::from_slice(&document).map_err(|_| unusable(NOT_A_CONFIGURATION))?;
        // Section 4.3: the issuers must be equal, or one provider could impersonate another.
        if discovery.issuer == issuer.as_str() { Ok(discovery) } else { Err(unusable(OTHER_ISSUER)) }
    }

    /// Accepts an address of the document if it uses HTTPS or the scheme of the issuer. It may be on another host, as the
    /// keys of Kubernetes clusters are. The issuer is trusted to name it.
    pub(super) fn endpoint(&self, address: &str) -> Option<Url> {
        let url = Url::parse(address.parse::<WebUrl>().ok()?.as_str()).ok()?;
        (url.scheme() == "https" || self.issuer.starts_with("http:")).then_some(url)
    }
}

//! The discovery document of a provider (OpenID Connect Discovery 1.0).

use roadstead_base::http_exchange::HttpExchange;
use roadstead_proto::configuration::identity_provider::WebUrl;
use serde::Deserialize;
use url::Url;

use super::request::{self, ProviderError, ProviderErrorKind};

const NOT_A_CONFIGURATION: &str = "it is not an OpenID provider configuration";
const OTHER_ISSUER: &str = "its issuer does not exactly match the configured issuer";

/// The fields of the discovery document (section 3) that Roadstead uses. The endpoints are optional, because providers
/// for CI jobs publish only their keys.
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
        // OpenID Connect Discovery section 4.1: a trailing slash of the issuer is removed before the path is appended.
        let url = request::below(request::parse(issuer)?, &[".well-known", "openid-configuration"]);
        let document = request::get_ok(exchange, &url).await?;
        let unusable = |reason| ProviderError::new(&url, ProviderErrorKind::Content(reason));
        let discovery: Self = serde_json::from_slice(&document).map_err(|_| unusable(NOT_A_CONFIGURATION))?;

        // The document's issuer must equal the configured one (OpenID Connect Discovery section 4.3). Otherwise one
        // provider could impersonate another.
        if discovery.issuer == issuer.as_str() { Ok(discovery) } else { Err(unusable(OTHER_ISSUER)) }
    }

    /// Parses an endpoint URL from the discovery document. It must use HTTPS, unless the issuer itself uses plain HTTP.
    /// Its host may differ from the issuer's, as is common for the key URL of a Kubernetes cluster.
    pub(super) fn endpoint(&self, address: &str) -> Option<Url> {
        let url = Url::parse(address.parse::<WebUrl>().ok()?.as_str()).ok()?;
        (url.scheme() == "https" || self.issuer.starts_with("http:")).then_some(url)
    }
}

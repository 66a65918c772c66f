//! Checks that `docker login` works. The other checks send their token directly, but container clients first exchange
//! it at the address that the server's challenge names, and a proxy can make the server name the wrong one.

use roadstead_cli_common::api::{Api, ApiError};
use url::Url;

use super::Check;
use super::Outcome::Failed;

const ACTION: &str = "check the sign-in of container clients";

/// `None` if the sign-in works, or if the server asks for none.
pub(super) async fn check(api: &Api, has_public_url: bool) -> Option<Check> {
    let response = match api.probe(ACTION, &format!("{}/v2/", api.url())).await {
        Ok(response) => response,
        Err(error) => return Some(Check::failed("login", &error)),
    };
    if response.status().is_success() {
        return None;
    }

    let challenge = response.headers().get("www-authenticate").and_then(|value| value.to_str().ok());
    let problem = match challenge.and_then(realm) {
        Some(realm) => realm_problem(api, &realm, has_public_url).await?,
        None => format!(
            "/v2/ responded with {}, and did not say where to get a token; a proxy must pass on this path and the \
             header WWW-Authenticate",
            response.status()
        ),
    };
    Some(Check::new("login", Failed, problem))
}

/// The address of the token endpoint in a challenge.
fn realm(challenge: &str) -> Option<Url> {
    let (_, rest) = challenge.split_once("realm=\"")?;
    let (realm, _) = rest.split_once('"')?;
    realm.parse().ok()
}

async fn realm_problem(api: &Api, realm: &Url, has_public_url: bool) -> Option<String> {
    let url = api.url();
    let sent = format!("container clients are sent to {realm} for their token");
    let is_elsewhere = realm.origin() != api.address().origin();
    if is_elsewhere && !has_public_url {
        return Some(format!(
            "{sent}, because a proxy hides the address {url} from the server; set `public_url` to that address, or \
             add the proxy to `trusted_proxies` and have it send X-Forwarded-Proto and X-Forwarded-Host"
        ));
    }

    // With `public_url`, another address may be right: this command may have bypassed the load balancer.
    let advice = if is_elsewhere {
        "set `public_url` to the address at which clients reach the server".to_owned()
    } else {
        format!("a proxy must pass on the path {}", realm.path())
    };
    if api.address().scheme() == "https" && realm.scheme() != "https" {
        return Some(format!("{sent}, without TLS; {advice}"));
    }

    let failure = match api.probe(ACTION, realm.as_str()).await.map(|response| response.status()) {
        Ok(status) if status.is_success() || status.as_u16() == 401 => return None,
        Ok(status) => format!("responded with {status}"),
        // This command was given no CA for the other address, but the clients may have one.
        Err(ApiError::Certificate { .. }) => return None,
        Err(ApiError::Unreachable { reason, .. } | ApiError::ConnectionLost { reason, .. }) => {
            format!("cannot be reached: {reason}")
        }
        Err(error) => format!("cannot be reached: {error}"),
    };
    Some(format!("{sent}, which {failure}; {advice}"))
}

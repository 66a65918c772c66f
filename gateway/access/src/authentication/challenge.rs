//! `WWW-Authenticate` challenges: where to get a token, and for what (RFC 6750 section 3, distribution's token
//! authentication).

use http::header::HOST;
use http::request::Parts;
use http::uri::Scheme;
use roadstead_base::headers::client_address::{forwarded_host, scheme};
use roadstead_base::oci::pull_path::RepositoryAddress;
use roadstead_proto::configuration::identity_provider::WebUrl;

use super::jwt::SERVICE;

/// The URL at which clients reach this gateway. If none is configured, it is derived for each request: from the headers
/// of a trusted proxy, or else from the request itself.
#[derive(Debug, Clone, Default)]
pub struct PublicUrl(Option<WebUrl>);

pub const TOKEN_PATH: &str = "/jwt/auth";

impl PublicUrl {
    /// `url` is the gateway's configured public URL. Behind a load balancer that terminates TLS, the public URL cannot
    /// be derived from a request, so it must be configured or reported by a trusted proxy.
    pub fn new(url: Option<WebUrl>) -> Self {
        Self(url)
    }

    pub fn is_configured(&self) -> bool {
        self.0.is_some()
    }

    /// HTTPS if the client of this request may have used it, even if TLS has ended at a load balancer.
    pub fn scheme(&self, head: &Parts) -> Scheme {
        if scheme(head) == "https" || self.of(head).starts_with("https:") { Scheme::HTTPS } else { Scheme::HTTP }
    }

    /// The gateway's URL as the client of this request sees it, without a trailing slash.
    pub fn of(&self, head: &Parts) -> String {
        if let Some(url) = &self.0 {
            return url.as_str().trim_end_matches('/').to_owned();
        }

        // The host is written into a quoted string, so only characters of host names are accepted.
        let is_valid = |host: &&str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
        let requested = || {
            let host = head.headers.get(HOST).and_then(|host| host.to_str().ok());
            head.uri.authority().map(http::uri::Authority::as_str).or(host).filter(is_valid)
        };
        let host = forwarded_host(head).filter(is_valid).or_else(requested).unwrap_or("localhost");
        format!("{}://{host}", scheme(head))
    }
}

/// Why a request is challenged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChallengeReason {
    Missing,
    /// The request has no credentials. The gateway allows anonymous pulls only for programs on its own machine, and
    /// this client is not such a program.
    NotLocal,
    /// The client is admitted only because it is local, and the pull would use an upstream's account.
    UsesAccount,
    /// The token is unknown, revoked, expired or malformed.
    Invalid,
    /// The token is valid, but its scopes do not include the requested repository.
    InsufficientScope,
}

impl ChallengeReason {
    /// The reason as text for error messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Missing => "authentication is required",
            Self::NotLocal => {
                "authentication is required, except for programs on this machine that pull from `localhost` or `127.0.0.1` without a \
                 proxy"
            }
            Self::UsesAccount => "this image's upstream has an account, so the pull needs a token",
            Self::Invalid => "the credentials are unknown, revoked, expired or malformed",
            Self::InsufficientScope => "the token is not valid for this image",
        }
    }
}

/// The value of `WWW-Authenticate`. `base_url` is the URL of the API whose token endpoint the client uses.
pub fn bearer(base_url: &str, reason: ChallengeReason, pull: Option<&RepositoryAddress>) -> String {
    let mut value = format!("Bearer realm=\"{base_url}{TOKEN_PATH}\",service=\"{SERVICE}\"");
    if let Some(address) = pull {
        value.push_str(&format!(",scope=\"repository:{address}:pull\""));
    }
    match reason {
        ChallengeReason::Missing | ChallengeReason::NotLocal | ChallengeReason::UsesAccount => {}
        ChallengeReason::Invalid => value.push_str(",error=\"invalid_token\""),
        ChallengeReason::InsufficientScope => value.push_str(",error=\"insufficient_scope\""),
    }
    value
}

/// The value of `WWW-Authenticate` for a runner whose installed token was rejected.
///
/// No client knows this scheme, so Docker and containerd give up and print the response's status line. After a `Bearer`
/// challenge, they would try again without the token, and print only how that has failed.
pub fn without_retry(base_url: &str) -> String {
    format!("Roadstead realm=\"{base_url}{TOKEN_PATH}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(public: Option<&str>, host: &str) -> String {
        let head = http::Request::get("/v2/").header(HOST, host).body(()).unwrap().into_parts().0;
        PublicUrl::new(public.map(|url| url.parse().unwrap())).of(&head)
    }

    #[test]
    fn the_url_is_the_configured_one_or_that_of_the_request() {
        assert_eq!(of(None, "127.0.0.1:8080"), "http://127.0.0.1:8080");
        assert_eq!(of(None, "[::1]:8080"), "http://[::1]:8080");
        assert_eq!(of(Some("https://images.example/"), "10.0.0.1"), "https://images.example");
        assert_eq!(of(None, "a\",realm=\"http://evil"), "http://localhost");
    }

    #[test]
    fn a_request_over_tls_is_https_whatever_the_configured_url_says() {
        let request = http::Request::get("/v2/").extension(roadstead_base::headers::client_address::OverTls);
        let head = request.body(()).unwrap().into_parts().0;

        for url in [None, "http://images.example".parse().ok()] {
            assert_eq!(PublicUrl::new(url).scheme(&head), Scheme::HTTPS);
        }
    }

    #[test]
    fn a_challenge_names_the_token_endpoint_and_the_scope() {
        let address = RepositoryAddress::parse("virtual_registries/container/7/library/alpine").unwrap();
        assert_eq!(
            bearer("http://h", ChallengeReason::InsufficientScope, Some(&address)),
            "Bearer realm=\"http://h/jwt/auth\",service=\"dependency_proxy\",\
             scope=\"repository:virtual_registries/container/7/library/alpine:pull\",error=\"insufficient_scope\""
        );
        assert_eq!(
            bearer("http://h", ChallengeReason::Missing, None),
            "Bearer realm=\"http://h/jwt/auth\",service=\"dependency_proxy\""
        );
    }
}

//! The configuration of an upstream.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use serde::Deserialize;

use super::{Fault, RateLimit, Tls};

/// The configuration that an upstream is started with. Tests set only the fields that they need.
#[derive(Clone, Debug)]
pub struct Config {
    /// Where the registry listens. Default: a free port of the loopback address.
    pub listen: SocketAddr,
    /// Where the simulated CDN listens, to which blob requests are redirected. It is another port and hence another
    /// origin. Default: a free port of the loopback address.
    pub cdn_listen: SocketAddr,
    /// The host name in the URLs that redirect to the simulated CDN, without a port. Default: the host name that the
    /// client used for the registry.
    pub cdn_host: Option<String>,
    /// An additional address for `/_control/`, which stays reachable while the upstream is down. Default: none.
    pub control_listen: Option<SocketAddr>,
    /// TLS, on both ports of the upstream. `None` is plain HTTP/1.1.
    pub tls: Option<Tls>,
    /// How clients authenticate.
    pub auth: Auth,
    /// The response to [`Profile::expired_credentials`](super::Profile::expired_credentials). With `None`, they are
    /// refused like any other wrong password.
    pub expired_password: Option<Refusal>,
    /// How the list of tags is served.
    pub tag_list: TagList,
    /// Whether and how blob requests are redirected to the simulated CDN.
    pub redirect: Option<Redirect>,
    /// How fast bodies are sent.
    pub bandwidth: Bandwidth,
    /// The rate limit on manifest downloads. Default: none.
    pub rate_limit: Option<RateLimit>,
    /// Faults that are always active, to imitate how a real registry deviates from the specification. Unlike `faults`,
    /// they are not replaced by `set_faults`.
    pub quirks: Vec<Fault>,
    /// A Harbor-style project that contains all repositories. Clients then have to request `<project>/<repository>`.
    pub project: Option<String>,
    /// Whether manifests that the upstream creates itself leave out `mediaType`.
    pub untyped_manifests: bool,
    /// The faults that are active from the start.
    pub faults: Vec<Fault>,
}

impl Default for Config {
    fn default() -> Self {
        let free_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        Self {
            listen: free_port,
            cdn_listen: free_port,
            cdn_host: None,
            control_listen: None,
            tls: None,
            auth: Auth::None,
            expired_password: None,
            tag_list: TagList::default(),
            redirect: None,
            bandwidth: Bandwidth::default(),
            rate_limit: None,
            quirks: Vec::new(),
            project: None,
            untyped_manifests: false,
            faults: Vec::new(),
        }
    }
}

/// How clients authenticate.
#[derive(Clone, Debug, Default)]
pub enum Auth {
    /// No authentication.
    #[default]
    None,
    /// Every request has to carry this user name and password.
    Basic(Credentials),
    /// Every request has to carry a token from the token endpoint.
    Token(TokenAuth),
}

/// A user name and password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// User name.
    pub user: String,
    pub password: String,
}

impl Credentials {
    /// Creates credentials from a user name and password.
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: user.into(), password: password.into() }
    }
}

/// An error response with which a registry explains why it refuses a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The HTTP status.
    pub status: u16,
    /// The code of the error body, such as `DENIED`.
    pub code: &'static str,
    /// The message of the error body.
    pub message: &'static str,
}

/// How the list of tags is served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TagList {
    /// In pages, if the client asks for them.
    #[default]
    Paginated,
    /// Always complete, and with a `manifest` map that describes every manifest of the repository, as at Google.
    WithManifests,
    /// Refused, even to a client that may pull.
    Refused(Refusal),
}

/// Settings of bearer token authentication. The 401 challenge points to a token endpoint on the same server.
#[derive(Clone, Debug)]
pub struct TokenAuth {
    /// The credentials that the token endpoint accepts. Without any it serves anonymous clients only.
    pub credentials: Option<Credentials>,
    /// Whether tokens are issued without credentials (for repositories that are not private).
    pub anonymous: bool,
    /// Repositories that need credentials even when `anonymous` is set.
    pub private: BTreeSet<String>,
    /// The token lifetime in seconds that the token endpoint returns as `expires_in`. With `None` the field is omitted,
    /// and a token lives 60 seconds.
    pub expires_in: Option<u64>,
    /// The path of the token endpoint.
    pub realm: String,
    /// The host of the token endpoint in the challenge, without a port. Default: the host by which the client addresses
    /// the registry.
    pub realm_host: Option<String>,
    /// The `service` value in the 401 challenge. The token endpoint requires the same value in token requests. If it is
    /// empty, the challenge has no `service`, and the token endpoint accepts any.
    pub service: String,
    /// If set, the 401 challenge names this scope instead of the scope that the request needs. This imitates registries
    /// that send a placeholder scope.
    pub challenge_scope: Option<String>,
    /// The JSON field in which the token endpoint returns the token.
    pub field: TokenField,
    /// How the server refuses a scope that the user may not access.
    pub refusal: TokenRefusal,
    /// Whether a request for a missing repository is refused as if the repository were private.
    pub missing_is_private: bool,
    /// The HTTP status with which the registry rejects a bearer token that it never issued, such as a password sent as
    /// a token. With `None`, the status is 401.
    pub foreign_token: Option<u16>,
    /// The status with which the token endpoint refuses a `POST` request. With `None`, it accepts `POST` too.
    pub post: Option<u16>,
    /// The action, such as `pull`, that the scope of a token must include to list tags.
    pub list_action: String,
    /// Whether `HEAD` of a blob is answered with 401 and a challenge, even with a valid token.
    pub refuses_blob_head: bool,
    /// Whether the challenge of `/v2/` has an HTML body instead of JSON.
    pub html_challenge: bool,
}

impl Default for TokenAuth {
    fn default() -> Self {
        Self {
            credentials: None,
            anonymous: true,
            private: BTreeSet::new(),
            expires_in: Some(300),
            realm: "/token".into(),
            realm_host: None,
            service: "synthetic".into(),
            challenge_scope: None,
            field: TokenField::default(),
            refusal: TokenRefusal::default(),
            missing_is_private: false,
            foreign_token: None,
            post: Some(405),
            list_action: "pull".into(),
            refuses_blob_head: false,
            html_challenge: false,
        }
    }
}

/// The name of the token field in the answer of the token endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TokenField {
    /// `token` and `access_token`, with equal values.
    #[default]
    Both,
    /// `token` only.
    Token,
    /// `access_token` only.
    AccessToken,
}

/// How the server refuses a scope that the user may not access.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TokenRefusal {
    /// The token is issued without that scope; the registry then answers 401 `insufficient_scope`.
    #[default]
    Later,
    /// The token is issued without that scope; the registry then answers 403 `FORBIDDEN`.
    LaterForbidden,
    /// The token endpoint answers 401.
    Unauthorized,
    /// The token endpoint answers 403.
    Forbidden,
}

/// Settings for redirecting blob requests to the simulated CDN, whose URLs carry a signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Redirect {
    /// The status: 301, 302, 303, 307 or 308.
    pub status: u16,
    /// Whether HEAD is redirected too. The CDN refuses HEAD because the signature covers GET only.
    pub heads: bool,
}

impl Default for Redirect {
    fn default() -> Self {
        Self { status: 307, heads: false }
    }
}

/// Limits in bytes per second; `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Bandwidth {
    /// The limit for all connections together, including redirected downloads.
    pub total: Option<u64>,
    /// The limit for each connection.
    pub per_connection: Option<u64>,
}

impl Bandwidth {
    /// A limit for all connections together.
    pub fn total(bytes_per_second: u64) -> Self {
        Self { total: Some(bytes_per_second), per_connection: None }
    }
}

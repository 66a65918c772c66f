use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::UpstreamSettings;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{AuthFields, ConnectionFields, UpstreamSpec};
use crate::Time;
use crate::spec::FieldError;

/// The settings that a connection test uses.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionTestFields {
    #[serde(flatten)]
    pub connection: ConnectionFields,
    #[serde(flatten)]
    pub auth: AuthFields,
    /// A host on another domain that may get the credentials as its token endpoint.
    pub token_host: Option<String>,
    /// Whether the result should describe the connection. That takes one more request to the upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<bool>,
}

impl ConnectionTestFields {
    /// Validates the token host and `auth`, and writes what is given to the settings of the test.
    pub fn apply(&self, settings: &mut UpstreamSettings) -> Result<(), FieldError> {
        UpstreamSpec { token_host: self.token_host.clone(), auth: self.auth.clone(), ..UpstreamSpec::default() }
            .apply(settings, Role::Reader)
    }
}

/// The result of a connection test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionTest {
    /// Whether the connection succeeded.
    pub success: bool,
    /// The error, such as `Error: 401 - Unauthorized`; absent on success.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// Details of the connection. Present if the request asked for them and a registry has answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub details: Option<ConnectionDetails>,
    /// Why the test failed. `/api/v4` returns this only if the request has the header `X-Error-Codes: true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<ConnectionFailure>,
}

/// Why a connection test failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionFailure {
    /// The kind of failure.
    pub code: ConnectionFailureCode,
    /// An explanation for people. Its wording may change.
    pub reason: String,
}

names! {
    /// The kinds of failure of a connection test.
    ConnectionFailureCode {
        /// The test did not run, because too many others are running.
        NotTested = "not_tested",
        /// The host is unknown or forbidden, or the connection failed.
        ConnectionFailed = "connection_failed",
        /// No registry responded in time.
        Timeout = "timeout",
        /// The server's TLS certificate is not accepted.
        CertificateRejected = "certificate_rejected",
        /// The server responded with a status that a registry would not send, such as 404.
        UnexpectedStatus = "unexpected_status",
        /// The server is limiting the gateway's requests.
        RateLimited = "rate_limited",
        /// The server responded with a 5xx status.
        ServerError = "server_error",
        /// The request was refused whatever the credentials are, for example by a firewall or a web filter.
        Blocked = "blocked",
        /// The registry rejected the credentials, or requires some.
        CredentialsRefused = "credentials_refused",
        /// The credentials were not sent, because the token endpoint is on a host that `token_host` does not allow.
        TokenHostNotAllowed = "token_host_not_allowed",
        /// No password could be obtained from the cloud provider or the password file.
        RenewalFailed = "renewal_failed",
        /// The registry works, but the host that serves its layers does not.
        LayersUnreachable = "layers_unreachable",
        /// Any other failure. Later versions add codes, which clients should read as this one.
        #[serde(other)]
        Other = "other",
    }
}

impl ConnectionFailure {
    /// The reason in a form for people. It adds what a bare status does not say.
    pub fn explained(&self) -> String {
        let reason = &self.reason;
        match self.code {
            ConnectionFailureCode::Blocked => format!(
                "the request was blocked ({reason}), probably by a firewall, a proxy or the registry's CDN; ask for \
                 the gateway's access to this host to be allowed"
            ),
            ConnectionFailureCode::RateLimited => format!(
                "the upstream's rate limit was reached ({reason}); try again later, or use an account with a higher \
                 limit"
            ),
            ConnectionFailureCode::ServerError => {
                format!("the upstream, or a proxy in front of it, is failing ({reason}); try again later")
            }
            _ => reason.clone(),
        }
    }
}

/// The connection to an upstream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionDetails {
    /// The IP address of the upstream. Null behind a proxy. Only admins see an internal one.
    pub address: Option<String>,
    /// The time until the response to `/v2/`, in milliseconds.
    pub response_ms: u64,
    /// When the upstream's TLS certificate expires; null without TLS.
    pub certificate_expires_at: Option<Time>,
    /// The host that has sent a byte of a layer. Null if no layer was tested: that needs an image that was pulled before.
    pub layer_host: Option<String>,
}

//! Sign-in of people at an OpenID Connect provider, as the web interface uses it.

use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderValue;
use roadstead_access::authentication::identity_providers::code_flow::{CodeFlow, SignInAttempt, SignInError};
use roadstead_access::authentication::web_session;
use roadstead_base::headers::client_address::ClientNetwork;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::limits;
use roadstead_records::audit::refused_sign_ins::RefusedSignIns;
use tracing::{info, warn};
use url::Url;

use super::services::Services;

/// Limit on the concurrent sign-ins from one client address, so that one client cannot use up all `SIGN_INS_MAX` slots.
const SIGN_INS_OF_A_CLIENT_MAX: usize = 2;
const SIGN_INS_MAX: usize = 1024;

/// Turns a sign-in at the provider into a token for the management API.
#[derive(Clone)]
pub struct ProviderSignIn {
    flow: Arc<CodeFlow>,
    sign_ins: ConcurrencyLimits<ClientNetwork>,
    snapshots: Arc<Snapshots>,
    refused_sign_ins: Arc<RefusedSignIns>,
    clock: Arc<dyn Clock>,
}

impl ProviderSignIn {
    pub(super) fn of(services: &Services) -> Option<Self> {
        Some(Self {
            flow: services.code_flow.clone()?,
            sign_ins: ConcurrencyLimits::new(SIGN_INS_MAX, SIGN_INS_OF_A_CLIENT_MAX),
            snapshots: Arc::clone(&services.fetch.snapshots),
            refused_sign_ins: Arc::clone(&services.refused_sign_ins),
            clock: Arc::clone(&services.fetch.clock),
        })
    }

    /// The name of the identity provider; `None` until an admin has created it.
    pub fn provider_name(&self) -> Option<String> {
        let snapshot = self.snapshots.current();
        self.flow.provider(&snapshot).ok().map(|provider| provider.settings.name.as_str().to_owned())
    }

    /// Begins a sign-in. Returns the provider's URL, to which the browser is redirected, and the state of the sign-in.
    /// The browser must keep that state until it returns to `redirect_uri`.
    pub async fn begin(&self, redirect_uri: String) -> Result<(Url, SignInAttempt), SignInError> {
        let snapshot = self.snapshots.current();
        self.flow.begin(redirect_uri, &snapshot).await.inspect_err(log_failure)
    }

    /// Exchanges the authorisation code for a token that is valid for one web session. A refused code is written to the
    /// audit log as a failed sign-in.
    pub async fn finish(
        &self,
        attempt: &SignInAttempt,
        code: &str,
        client: IpAddr,
        request: &HeaderValue,
    ) -> Result<Secret, SignInError> {
        let network = ClientNetwork::from(client);
        let Ok(_slot) = tokio::time::timeout(limits::IDENTITY_TIMEOUT, self.sign_ins.take(&network)).await else {
            return Err(SignInError::Unavailable("too many sign-in attempts from this address".to_owned()));
        };

        let result = self.session_token(attempt, code).await.inspect_err(log_failure);
        if matches!(result, Err(SignInError::Refused(_) | SignInError::IdToken(_) | SignInError::NoRule { .. })) {
            self.refused_sign_ins.add(client, request, None);
        }
        result
    }

    async fn session_token(&self, attempt: &SignInAttempt, code: &str) -> Result<Secret, SignInError> {
        self.snapshots.wait_for_signing_key().await;
        let snapshot = self.snapshots.current();
        let grant = self.flow.finish(attempt, code, &snapshot).await?;
        let token = web_session::issue(&snapshot.signing, &grant, self.clock.now());
        token.map_err(|error| SignInError::Unavailable(error.to_string()))
    }
}

fn log_failure(error: &SignInError) {
    match error {
        SignInError::Unavailable(_) => warn!(%error, "OpenID Connect sign-in failed"),
        _ => info!(%error, "OpenID Connect sign-in refused"),
    }
}

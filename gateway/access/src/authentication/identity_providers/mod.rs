//! Identifies CI jobs and people by what another system confirms: an ID token of an OpenID Connect provider, or a job token of GitLab.

mod claims;
pub mod code_flow;
mod discovery;
pub mod external_identity;
mod gitlab_job_tokens;
mod jwks_cache;
mod key_algorithms;
mod oidc_id_tokens;
mod request;

use std::net::IpAddr;
use std::sync::Arc;

use gitlab_job_tokens::GitLabJobs;
use oidc_id_tokens::IdTokens;
use roadstead_base::config::OidcClient;
use roadstead_base::http_exchange::HttpExchange;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;

use crate::authentication::credential_kind::CredentialKind;
use crate::authentication::error::AuthError;
use crate::authentication::identity_providers::external_identity::ExternalIdentity;

/// Verifies the tokens that identity providers and GitLab issue to CI jobs.
pub struct IdentityProviders {
    id_tokens: IdTokens,
    gitlab: GitLabJobs,
    clock: Arc<dyn Clock>,
}

impl IdentityProviders {
    /// Requests to identity providers and GitLab are sent over `exchange`. They are exempt from the network policy that
    /// keeps upstreams away from internal addresses. That is safe because only admins configure these systems, and
    /// their responses are never shown to clients.
    pub fn new(exchange: Arc<dyn HttpExchange>, clock: Arc<dyn Clock>) -> Self {
        let id_tokens = IdTokens::new(Arc::clone(&exchange), Arc::clone(&clock));
        Self { id_tokens, gitlab: GitLabJobs::new(exchange), clock }
    }

    /// Sets the web interface's OIDC client. ID tokens that were issued to this client are then refused as passwords.
    #[must_use]
    pub fn with_web_client(mut self, client: Option<OidcClient>) -> Self {
        self.id_tokens.web_client = client;
        self
    }

    /// Returns the job that an ID token or a job token belongs to.
    pub async fn verify(
        &self,
        kind: CredentialKind,
        secret: &Secret,
        snapshot: &Snapshot,
        client: IpAddr,
        now: Timestamp,
    ) -> Result<ExternalIdentity, AuthError> {
        if secret.expose().len() > limits::PASSWORD_MAX {
            return Err(AuthError::Unknown);
        }

        match kind {
            CredentialKind::GitLabJob => self.gitlab.verify(secret, snapshot, client, self.clock.monotonic()).await,
            CredentialKind::Jwt => self.id_tokens.verify(secret, snapshot, now).await,
            CredentialKind::Token => Err(AuthError::Unknown),
        }
    }
}

//! Identifies CI jobs by what their CI system confirms.
//!
//! ```text
//!   eyJ…    ──► provider with this issuer ──► signature, audience and time are valid ──► claim rule ──► group, role
//!   glcbt-… ──► project of the job, from the GitLab instance ──► project rule ──► group, role
//! ```
//!
//! | file | what it decides or holds |
//! |---|---|
//! | [`job`] | the name of a CI job in logs, and the account that its use is counted under |
//! | `claims` | which claim rule an ID token matches, and which wins if several match; job names by CI system |
//! | `keys` | which signature algorithms a provider's key may verify, and which key belongs to a token |
//! | `jwks` | how long a provider's keys are cached, how soon they are fetched again, and their use in an outage |
//! | `oidc` | when an ID token is accepted (issuer, audience, signature, expiry), and why it is refused |
//! | `discovery` | the endpoints that a provider publishes, and which of them are accepted |
//! | [`code_flow`] | sign-in of people to the web interface, by the same providers and claim rules |
//! | `gitlab` | GitLab job tokens: which job states count, how long an answer is cached, also while GitLab is down |
//! | `request` | sends a request to a CI system, without redirects; the error texts |
//!
//! The time and size limits of these requests are `IDENTITY_…` in `proto::domain::limits`.
//!
//! This module finds the rule of an ID token, or the project of a job token. Group and role are looked up again on each
//! use of the issued JWT.

mod claims;
pub mod code_flow;
mod discovery;
mod gitlab;
pub mod job;
mod jwks;
mod keys;
mod oidc;
mod request;

use std::net::IpAddr;
use std::sync::Arc;

use roadstead_proto::clock::Clock;
use roadstead_proto::domain::limits;
use roadstead_proto::domain::secret::Secret;
use roadstead_proto::domain::time::Timestamp;

use super::presented::CredentialKind;
use crate::auth::error::AuthError;
use crate::auth::jobs::job::Job;
use crate::config::OidcClient;
use crate::meta::snapshot::Snapshot;
use crate::upstream::HttpExchange;
use gitlab::GitLabJobs;
use oidc::IdTokens;

/// Verifies the credentials of CI jobs.
pub struct Jobs {
    id_tokens: IdTokens,
    gitlab: GitLabJobs,
    clock: Arc<dyn Clock>,
}

impl Jobs {
    /// Sends requests to CI systems over `exchange`. The network policy for upstreams does not apply to it. CI systems
    /// are mostly on internal networks, which the creators of upstreams must not reach, but only admins configure CI
    /// systems. Their answers are never shown to clients.
    pub fn new(exchange: Arc<dyn HttpExchange>, clock: Arc<dyn Clock>) -> Self {
        let id_tokens = IdTokens::new(Arc::clone(&exchange), Arc::clone(&clock));
        Self { id_tokens, gitlab: GitLabJobs::new(exchange), clock }
    }

    /// Refuses ID tokens whose audience is the client of the web interface.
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
    ) -> Result<Job, AuthError> {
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

//! Why credentials are refused.

/// Why credentials are refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// The header holds neither Basic nor Bearer credentials, or cannot be parsed.
    #[error("the Authorization header contains neither Basic nor Bearer credentials")]
    Malformed,
    #[error("the token is unknown, revoked or expired")]
    Unknown,
    /// The token has a valid signature of a configured provider, so only its owner learns this.
    #[error(
        "the ID token has expired (those of GitHub Actions last five minutes); request a new one and log in again \
         before each step that pulls"
    )]
    ExpiredIdToken,
    /// The CI system confirms that the job is genuine, but no sign-in rule grants it access. Holds the name of the job.
    #[error("no rule allows this CI job: {0}")]
    NoRule(String),
    /// The identity provider is unreachable.
    #[error("the identity provider is unavailable: {0}")]
    Unavailable(String),
}

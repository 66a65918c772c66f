//! A CI job or a person that an identity provider confirmed.

use std::sync::Arc;

use roadstead_proto::time::Timestamp;

use crate::authentication::jwt::Subject;

/// A CI job or a person that an identity provider confirmed. The variant of `subject` says which of the two it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalIdentity {
    /// Identifies the sign-in rule or the GitLab project from which this job or person gets its group and role.
    pub subject: Subject,
    /// The name of the job or person in logs and audit records, such as `platform/ci job 123`.
    pub name: Arc<str>,
    /// When the presented token expires, if known.
    pub ends_at: Option<Timestamp>,
}

/// A CI job's name consists of an account, one of these separators, and the individual job. In `platform/ci job 123`,
/// the account is `platform/ci`.
const SEPARATORS: [&str; 3] = [" job ", " run ", " in pod "];

/// Extracts the account (project, repository or service account) from a CI job's name: `platform/ci` from `platform/ci
/// job 123`.
pub fn job_account(name: &str) -> &str {
    for separator in SEPARATORS {
        if let Some((account, _)) = name.rsplit_once(separator) {
            return account;
        }
    }
    name
}

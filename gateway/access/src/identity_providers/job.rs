//! A CI job that its CI system confirmed.

use roadstead_proto::time::Timestamp;

use crate::authentication::jwt::Subject;

/// A CI job that its CI system confirmed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// The claim rule or the project that decides on its group and role.
    pub subject: Subject,
    /// Its name in logs and audit records, such as `platform/ci job 123`.
    pub name: String,
    /// When the presented token expires, if known.
    pub ends_at: Option<Timestamp>,
}

/// Separators between the account and the single job in the name of a [`Job`].
const SEPARATORS: [&str; 3] = [" job ", " run ", " in pod "];

/// The account in the name of a job: the project, the repository or the service account.
pub fn account(name: &str) -> &str {
    SEPARATORS.iter().find_map(|separator| Some(name.rsplit_once(separator)?.0)).unwrap_or(name)
}

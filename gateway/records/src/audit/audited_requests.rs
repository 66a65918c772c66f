//! Decides which requests of the distribution API are recorded in the audit log.

use http::Method;

use super::record::AuditedPull;

/// Whether a request is recorded as a pull. An authentication challenge is not: the client has not begun to pull.
/// Neither is a HEAD of a blob. A HEAD of a manifest is recorded, because a client that has the image sends nothing else.
pub fn is_audited(pull: &AuditedPull, status: u16) -> bool {
    (pull.method == Method::GET || pull.operation == "manifest") && status != 401
}

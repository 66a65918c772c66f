//! Decides which requests of the distribution API are recorded in the audit log.

use http::Method;

use super::record::AuditedPull;

/// Whether a request is recorded as a pull. An authentication challenge is not: the client has not begun to pull.
/// Neither is a HEAD of a blob, or of a manifest by digest. A HEAD of a tag is recorded, since containerd resolves
/// the tag with it.
pub fn is_audited(pull: &AuditedPull, status: u16) -> bool {
    let is_tag_lookup = pull.operation == "manifest" && pull.reference.tag().is_some();
    (pull.method == Method::GET || is_tag_lookup) && status != 401
}

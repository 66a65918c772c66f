//! Decides which requests of the distribution API are recorded in the audit log.

use http::Method;
use roadstead_proto::image::name::Tag;

use super::record::AuditedPull;

/// Whether a request is recorded as a pull. An authentication challenge is not: the client has not begun to pull.
/// Neither is a HEAD of a blob. A HEAD of a manifest is recorded, because a client that has the image sends nothing else.
/// Docker looks for referrers in every pull, so finding none is not recorded.
pub fn is_audited(pull: &AuditedPull, status: u16) -> bool {
    let lacks_referrers = status == 404 && pull.reference.tag().is_some_and(Tag::lists_referrers);
    (pull.method == Method::GET || pull.operation == "manifest") && status != 401 && !lacks_referrers
}

//! Requests by digest under a name whose tags are replaced.
//!
//! A client that got the replacement for a tag requests its platform, layers and signatures under the name that it knows. Another
//! client may pull the original by its digest. A digest names the same bytes everywhere, so each gets what it asks for, from the
//! repository that has it.

use roadstead_access::authorization::Permit;
use roadstead_proto::image::digest::Digest;

use crate::metadata_cache::MetadataCache;
use crate::resolve::CauseOf;

/// The permit for a replacement that this gateway has seen with the digest.
pub fn in_memory(metadata: &MetadataCache, permit: &Permit, digest: &Digest) -> Option<Permit> {
    permit.replacements().into_iter().find(|other| metadata.knows(other.registry(), other.repository(), digest))
}

/// Runs `attempt` for the `replacements` that are known to have the digest, then for the name itself, then for the other ones.
/// Returns the first success, or else the first failure, each with the permit that `attempt` has returned.
pub async fn in_order<T, E, F: Future<Output = (Permit, Result<T, E>)>>(
    metadata: &MetadataCache,
    (permit, replacements): (Permit, Vec<Permit>),
    digest: &Digest,
    attempt: impl Fn(Permit) -> F,
    cause_of: CauseOf<E>,
) -> (Permit, Result<T, E>) {
    let knows = |permit: &Permit| metadata.knows(permit.registry(), permit.repository(), digest);
    let (mut known, mut unknown) = (Vec::new(), Vec::new());
    let is_original = knows(&permit);
    for other in replacements {
        // Another gateway may have served the tag.
        if !is_original && !knows(&other) {
            drop(metadata.look_up(other.registry(), other.repository(), digest).await);
        }
        if knows(&other) { known.push(other) } else { unknown.push(other) }
    }
    let mut first_failure = None;
    for next in known.into_iter().chain([permit]).chain(unknown) {
        match attempt(next).await {
            (used, Err(error)) if cause_of(&error).is_some() => {
                first_failure = first_failure.or(Some((used, Err(error))))
            }
            ended => return ended,
        }
    }
    first_failure.expect("the name itself was tried")
}

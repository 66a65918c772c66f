//! A rule can replace the images of one repository with those of another. This module handles requests by digest for
//! such a repository.
//!
//! A client that got the replacement for a tag then requests the platform manifest, layers and signatures under the
//! original name. Another client may pull the original image by its digest. A digest names the same bytes everywhere,
//! so each request is served from the repository that has the digest.

use roadstead_access::authorization::Permit;
use roadstead_proto::image::digest::Digest;

use crate::metadata_cache::MetadataCache;
use crate::resolve::CauseOf;

/// A rule can redirect pulls of one repository to a replacement repository. If a replacement is known to have `digest`,
/// this returns the authorisation to pull from the replacement. Does no I/O.
pub fn in_memory(metadata: &MetadataCache, permit: &Permit, digest: &Digest) -> Option<Permit> {
    permit.replacements().into_iter().find(|other| metadata.knows(other.registry(), other.repository(), digest))
}

/// Looks for a digest in the requested repository and in the repositories that rules substitute for it
/// (`replacements`). Runs `attempt` first for the replacements that are known to have the digest, then for the
/// requested repository, then for the other replacements. Returns the first success, or else the first failure.
pub async fn in_order<T, E, F: Future<Output = (Permit, Result<T, E>)>>(
    metadata: &MetadataCache,
    (permit, replacements): (Permit, Vec<Permit>),
    digest: &Digest,
    attempt: impl Fn(Permit) -> F,
    cause_of: CauseOf<E>,
) -> (Permit, Result<T, E>) {
    let knows = |permit: &Permit| metadata.knows(permit.registry(), permit.repository(), digest);
    let mut known = Vec::new();
    let mut unknown = Vec::new();
    let is_original = knows(&permit);
    for other in replacements {
        // Ask the metadata whether the replacement repository has the digest. This gateway may not know, if another
        // gateway served the client's request for the tag.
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

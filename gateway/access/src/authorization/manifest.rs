//! Decides whether a manifest may be served, once its reference is resolved.
//!
//! [`decide`](super::decide) knows only the name of an image. A rule that needs its digest, its age or the upstream that has it
//! belongs here. Every response with a manifest requires the [`ManifestPermit`], whether it comes from memory or from an upstream.

use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;

use super::{Denial, Permit};

/// A resolved reference, as far as the decision can depend on it.
#[derive(Debug, Clone, Copy)]
pub struct ManifestTarget<'a> {
    /// The tag or digest that the client requested.
    pub reference: &'a Reference,
    pub digest: &'a Digest,
    /// The upstream that the manifest is cached from.
    pub upstream: UpstreamId,
    /// Time since this upstream first delivered the digest in this repository.
    pub cached_for: Duration,
}

/// Permission to serve one manifest of one upstream.
#[derive(Debug)]
pub struct ManifestPermit<'a> {
    permit: &'a Permit,
    entry: EntryRef,
}

impl<'a> ManifestPermit<'a> {
    pub fn permit(&self) -> &'a Permit {
        self.permit
    }

    /// The cache entry that is served.
    pub fn into_entry(self) -> EntryRef {
        self.entry
    }
}

/// Decides whether a manifest may be served. It must come from an upstream that the rules have left in the permit.
pub fn decide_on_manifest<'a>(
    permit: &'a Permit,
    target: ManifestTarget<'_>,
) -> Result<ManifestPermit<'a>, Arc<Denial>> {
    let ManifestTarget { reference, upstream, .. } = target;
    if !permit.allows(upstream) {
        return Err(Arc::new(Denial { upstream: upstream.to_string(), upstream_id: upstream, rule: None }));
    }
    let entry = EntryRef { upstream, repository: permit.repository().clone(), reference: reference.clone() };
    Ok(ManifestPermit { permit, entry })
}

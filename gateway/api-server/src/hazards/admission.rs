//! Makes the admission decision for an image in use twice, with the rules before and after a change.

use roadstead_cache::admission::facts::tag_evidence;
use roadstead_metadata::snapshot::{RegistryView, UpstreamView};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::query::{Consistency, TagEntryQuery};
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::policy::{Evidence as _, ImageRules, StoredEvidence};
use roadstead_proto::records::facts::InUseQuery;
use roadstead_proto::time::Timestamp;

use crate::adoption::weeks::PulledImage;

/// How the response to a request changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shift {
    Refused,
    /// The tag gets an earlier digest.
    SetBack,
    /// The request gets a digest that the rules have held back so far.
    Released,
}

/// `None` if the request gets the same under both sets of rules.
pub(crate) fn shift(
    before: &ImageRules,
    after: &ImageRules,
    reference: &Reference,
    evidence: &StoredEvidence,
) -> Option<Shift> {
    match (before.decide(reference, evidence).digest(), after.decide(reference, evidence).digest()) {
        (old, new) if old == new => None,
        (_, None) => Some(Shift::Refused),
        (Some(old), Some(new)) if !is_newer(evidence, new, old) => Some(Shift::SetBack),
        _ => Some(Shift::Released),
    }
}

/// Whether `digest` comes before `other` in the tag's history, as it does when a cooldown is shortened.
fn is_newer(evidence: &StoredEvidence, digest: Digest, other: Digest) -> bool {
    evidence.history().iter().take_while(|seen| seen.digest != other).any(|seen| seen.digest == digest)
}

/// The tag of an image, or else the digests of its repository that are in use, each with its evidence.
pub(crate) async fn requests(
    meta: &dyn MetaStore,
    registry: &RegistryView,
    view: &UpstreamView,
    image: &PulledImage,
    now: Timestamp,
) -> Result<Vec<(Reference, StoredEvidence)>, MetaError> {
    let repository = &image.repository;
    if let Some(tag) = &image.tag {
        let query = TagEntryQuery::new(image.upstream, repository, tag);
        let Some(entry) = meta.query(&query, Consistency::Local).await? else {
            return Ok(Vec::new());
        };
        let evidence = tag_evidence(meta, registry, view, repository, &entry.history).await?;
        return Ok(vec![(Reference::Tag(tag.clone()), evidence)]);
    }

    let mut query = InUseQuery {
        group: image.group,
        name: Some(view.full_name(repository)),
        now,
        with_platforms: false,
        after: None,
    };
    let mut requests = Vec::new();
    loop {
        let page = meta.query(&query, Consistency::Local).await?;
        for image in page.images {
            requests.push((Reference::Digest(image.facts.digest), StoredEvidence::new([image.facts])));
        }

        query.after = page.next;
        if query.after.is_none() {
            return Ok(requests);
        }
    }
}

//! What the admission decision may ask about an image.

use std::sync::Arc;

use foldhash::HashMap;

use super::ImageRules;
use crate::image::digest::Digest;
use crate::image::name::Tag;
use crate::image::tag_history::{SeenDigest, TagHistory};
use crate::records::facts::DigestFacts;

/// Something that the decision needs to know, and that its [`Evidence`] does not have yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lookup {
    /// The tag's whole history.
    History,
    Facts(Digest),
    Manifest(Digest),
    /// Whether the upstream still has the digest.
    Confirmation(Digest),
    /// Whether the name meant another image before.
    Predecessor,
}

/// What is known about the images of one repository. A method that cannot answer without I/O returns the [`Lookup`]
/// that would let it.
pub trait Evidence<'a> {
    /// The digests that the requested tag has pointed to, the current one first. Empty for a request by digest.
    fn history(&self) -> &[SeenDigest];

    /// Whether [`Self::history`] includes all that the metadata has recorded.
    fn has_whole_history(&self) -> bool;

    fn facts(&self, digest: Digest) -> Result<Arc<DigestFacts>, Lookup>;

    fn manifest(&self, digest: Digest) -> Result<Arc<ManifestTraits>, Lookup>;

    /// Whether a client has got the digest under `tag`.
    fn was_served_as(&self, tag: &Tag, digest: Digest) -> Result<bool, Lookup> {
        Ok(self.facts(digest)?.was_served_as(tag))
    }

    /// Indexes that are known to list the digest, whether or not its facts name them.
    fn indexes(&self, digest: Digest) -> Vec<Digest>;

    /// A tag that is known to have resolved to the digest, whether or not its facts name it.
    fn tag(&self, digest: Digest) -> Option<Tag>;

    /// Whether the upstream has just confirmed that it still has the digest.
    fn is_confirmed(&self, digest: Digest) -> Result<bool, Lookup>;

    /// The rules for the image that the name meant before, if another upstream or candidate has recently taken the name
    /// over.
    fn predecessor(&self) -> Result<Option<&'a ImageRules>, Lookup>;

    /// Whether a lookup for the digest has failed. The decision then does without that digest.
    fn is_unavailable(&self, digest: Digest) -> bool;

    /// Whether the decision only predicts a pull, so that the upstream is assumed to confirm the tag's current digest.
    fn is_preview(&self) -> bool;
}

/// What a manifest's content says about the need for admission.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ManifestTraits {
    pub kind: ManifestKind,
    /// The manifests that it lists, if it is an index.
    pub platforms: Vec<Digest>,
    /// Those of `platforms` that are indexes themselves.
    pub inner_indexes: Vec<Digest>,
    /// Whether it lists more than was read.
    pub is_truncated: bool,
    /// Its digest by the other hash algorithm, so that a client cannot evade a recall by choosing the algorithm.
    pub alias: Option<Digest>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ManifestKind {
    /// An image, a chart, or anything else that a client might run. This includes all that cannot be parsed strictly.
    #[default]
    MayRun,
    /// An index that embeds nothing, so that a client must request each of its manifests.
    PureIndex,
    /// A referrer without an image's configuration or an archive layer, such as a Sigstore bundle or an SBOM.
    Attachment,
    /// A manifest with only signature, attestation or SBOM layers. cosign gives it the configuration of an image.
    Statements,
}

impl ManifestKind {
    /// Whether such a manifest needs no check or cooldown of its own, when it is requested by digest (`None`) or by a
    /// signature tag.
    pub(super) fn is_exempt_under(self, signature_tag: Option<&Tag>) -> bool {
        match self {
            Self::MayRun => false,
            Self::Attachment => true,
            Self::PureIndex => signature_tag.is_some_and(|tag| !tag.is_of_cosign()),
            Self::Statements => signature_tag.is_some_and(Tag::is_of_cosign),
        }
    }
}

/// Evidence that was read from the metadata in advance, for previews of many images. It never needs a lookup: it
/// assumes that upstreams confirm their images, and that digests without facts have never been seen.
#[derive(Debug, Clone, Default)]
pub struct StoredEvidence {
    history: TagHistory,
    facts: Arc<HashMap<Digest, Arc<DigestFacts>>>,
}

impl StoredEvidence {
    pub fn new(facts: impl IntoIterator<Item = DigestFacts>) -> Self {
        let facts = facts.into_iter().map(|facts| (facts.digest, Arc::new(facts))).collect();
        Self { history: TagHistory::default(), facts: Arc::new(facts) }
    }

    /// The same facts, for a request by a tag with this history.
    #[must_use]
    pub fn with_history(&self, history: TagHistory) -> Self {
        Self { history, facts: Arc::clone(&self.facts) }
    }

    pub fn facts_of(&self, digest: Digest) -> Arc<DigestFacts> {
        self.facts.get(&digest).cloned().unwrap_or_else(|| Arc::new(DigestFacts::unseen(digest)))
    }
}

impl<'a> Evidence<'a> for StoredEvidence {
    fn history(&self) -> &[SeenDigest] {
        &self.history
    }

    fn has_whole_history(&self) -> bool {
        true
    }

    fn facts(&self, digest: Digest) -> Result<Arc<DigestFacts>, Lookup> {
        Ok(self.facts_of(digest))
    }

    fn manifest(&self, digest: Digest) -> Result<Arc<ManifestTraits>, Lookup> {
        let platforms = self.facts_of(digest).platforms.clone();
        Ok(Arc::new(ManifestTraits { platforms, ..ManifestTraits::default() }))
    }

    fn indexes(&self, _: Digest) -> Vec<Digest> {
        Vec::new()
    }

    fn tag(&self, _: Digest) -> Option<Tag> {
        None
    }

    fn is_confirmed(&self, _: Digest) -> Result<bool, Lookup> {
        Ok(true)
    }

    fn predecessor(&self) -> Result<Option<&'a ImageRules>, Lookup> {
        Ok(None)
    }

    fn is_unavailable(&self, _: Digest) -> bool {
        false
    }

    fn is_preview(&self) -> bool {
        true
    }
}

//! Which content belongs to which images of a repository: from tags and indexes down to layers.

use std::collections::{HashMap, HashSet};

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::image::tag_history::TagHistory;
use roadstead_proto::metadata::row::Children;

use crate::table::{CHILDREN, TAGS};
use crate::{ApplyError, Context, read};

/// The most tags that are read from one repository to find out which content belongs to which image.
const TAGS_MAX: usize = 10_000;
/// The maximum number of digests to load from the manifests of one repository. This limits the work of finding out
/// which blobs belong to which image, before an image is deleted or evicted.
pub(crate) const CONTENT_MAX: usize = 500_000;
/// Most blobs and manifests that are deleted together with an image. The rest stays until it is evicted.
const DELETED_MAX: usize = 1000;
/// The number of manifests that are read in one table scan. Each references at most a few thousand digests.
const MANIFESTS_AT_ONCE: usize = 100;

/// The tags and manifests of one repository.
pub(crate) struct RepositoryImages {
    tags: Vec<(Tag, Digest)>,
    /// The histories of the tags that have pointed to more than one digest.
    pub(crate) histories: Vec<(Tag, TagHistory)>,
    /// The digests that each manifest references: its layers and configuration, or the manifests of an index.
    manifests: HashMap<Digest, Vec<Digest>>,
    /// The number of tags and digests that were read.
    pub(crate) examined: usize,
    /// Whether the repository has more tags or digests than one raft command may read, so that only some of them were
    /// loaded.
    pub(crate) is_cut: bool,
}

impl RepositoryImages {
    /// Loads the tags and manifests of a repository. Stops reading manifests once more than `content_max` tags and
    /// digests were read.
    pub(crate) fn load(
        context: &Context<'_>,
        upstream: UpstreamId,
        repository: &RepositoryName,
        content_max: usize,
    ) -> Result<Self, ApplyError> {
        let prefix = (upstream, repository);
        let epoch = read::upstream(context.rows, upstream)?.map(|upstream| upstream.epoch);
        let mut images =
            Self { tags: Vec::new(), histories: Vec::new(), manifests: HashMap::new(), examined: 0, is_cut: false };

        let rows = TAGS.scan(context.rows, prefix, None, TAGS_MAX)?;
        images.examined = rows.len();
        for row in &rows {
            let (_, _, tag) = row.key()?;
            let entry = row.value()?;
            // Clearing an upstream's cache starts a new epoch, but leaves the old tag rows in place. Tags of earlier
            // epochs are skipped, because their content is gone.
            if Some(entry.upstream_epoch) == epoch {
                if entry.history.len() > 1 {
                    images.histories.push((tag.clone(), entry.history));
                }
                images.tags.push((tag, entry.digest));
            }
        }

        if rows.len() == TAGS_MAX {
            return Ok(Self { is_cut: true, ..images });
        }

        for page in CHILDREN.pages(context.rows, prefix, None, MANIFESTS_AT_ONCE) {
            let rows = page?;
            for row in &rows {
                let (_, _, digest) = row.key()?;
                let Children(children) = row.value()?;
                images.examined += 1 + children.len();
                images.manifests.insert(digest, children);
            }
            if rows.len() == MANIFESTS_AT_ONCE && images.examined > content_max {
                return Ok(Self { is_cut: true, ..images });
            }
        }
        Ok(images)
    }

    /// All digests that make up the selected images and their signatures. An image is selected if `selects` accepts its
    /// tag, or if its digest is in `manifests`.
    pub(crate) fn content_of_images(&self, selects: impl Fn(&Tag) -> bool, manifests: &[Digest]) -> HashSet<Digest> {
        let content_of_tags = |selects: &dyn Fn(&Tag) -> bool| {
            self.content(self.tags.iter().filter(|(tag, _)| selects(tag)).map(|(_, digest)| *digest), None)
        };
        let images = &content_of_tags(&selects) | &self.content(manifests.iter().copied(), None);
        let signatures = content_of_tags(&|tag| tag.subject().is_some_and(|subject| images.contains(&subject)));
        &images | &signatures
    }

    /// Returns `digests` together with all manifests and blobs that they reference, directly or indirectly. The
    /// manifest `deleted` is treated as if it referenced nothing.
    fn content(&self, digests: impl Iterator<Item = Digest>, deleted: Option<&Digest>) -> HashSet<Digest> {
        let mut pending: Vec<Digest> = digests.collect();
        let mut content = HashSet::new();
        while let Some(digest) = pending.pop() {
            if content.insert(digest) && Some(&digest) != deleted {
                pending.extend(self.manifests.get(&digest).into_iter().flatten());
            }
        }
        content
    }

    /// The digests that belong to the tag or manifest `image`, and to no other image of the repository. For a tag, its
    /// manifest is among them.
    pub(crate) fn content_only_of(&self, image: &Reference) -> Vec<Digest> {
        let is_image = |(tag, digest): &&(Tag, Digest)| match image {
            Reference::Tag(image) => tag == image,
            Reference::Digest(image) => digest == image,
        };
        let deleted = match image {
            Reference::Tag(_) => self.tags.iter().find(is_image).map(|(_, digest)| *digest),
            Reference::Digest(digest) => Some(*digest),
        };
        let content = self.content(deleted.into_iter(), None);

        let tagged = self.tags.iter().filter(|tag| !is_image(tag)).map(|(_, digest)| digest);
        let untagged = self.manifests.keys().filter(|manifest| !content.contains(manifest));
        // Collects the content that the other images still need. The layers of the manifest being deleted do not count,
        // even if another index references that manifest, because they are useless without it.
        let others = self.content(tagged.chain(untagged).copied(), image.digest());

        let mut own: Vec<Digest> = content.difference(&others).copied().collect();
        // Layers are sorted before manifests, because the list is truncated below. So a manifest is never deleted while
        // its layers are left behind.
        own.sort_unstable_by_key(|digest| (self.manifests.contains_key(digest), *digest));
        own.truncate(DELETED_MAX);
        own
    }

    /// Removes a deleted manifest from this in-memory view, so that it no longer counts as a user of its layers.
    pub(crate) fn forget(&mut self, manifest: &Digest) {
        self.manifests.remove(manifest);
    }
}

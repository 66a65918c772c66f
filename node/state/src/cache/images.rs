//! Which content belongs to which images of a repository: from tags and indexes down to layers.

use std::collections::{HashMap, HashSet};

use roadstead_proto::cache::entry::TagEntry;
use roadstead_proto::cache::tag_history::TagHistory;
use roadstead_proto::configuration::registry::{Link, Registry, UpstreamId};
use roadstead_proto::configuration::rule::ImageRules;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::metadata::row::Children;
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record;

use crate::rows::{RowsError, load};
use crate::table::{self, Table, id_key};
use crate::{ApplyError, Context};

/// Most tags of a repository that are examined.
const TAGS_MAX: usize = 10_000;
/// Most digests that the manifests of a repository name, if it has to be known to which images they belong.
pub(crate) const CONTENT_MAX: usize = 500_000;
/// Most content that is deleted with an image. The rest is evicted some time.
const DELETED_MAX: usize = 1000;
/// Manifests that are read together. Each names at most some thousand digests.
const MANIFESTS_AT_ONCE: usize = 100;

/// The rules that keep images of a repository, for each registry that uses the upstream.
pub(crate) fn keeping_rules(
    registries: &[Registry],
    links: &[Link],
    upstream: UpstreamId,
    repository: &RepositoryName,
    now: Timestamp,
) -> Vec<ImageRules> {
    let word = repository.as_str().strip_prefix("library/").and_then(|word| word.parse().ok());
    let of_registry = |registry: &Registry| {
        let names = [repository].into_iter().chain(word.as_ref().filter(|_| registry.official_images));
        let rules = names.fold(ImageRules::of_all_clients(&registry.rules, now), ImageRules::with_name);
        let is_link = |link: &Link| (link.registry, link.upstream) == (registry.id, upstream);
        (rules.may_keep_digests() && links.iter().any(is_link)).then_some(rules)
    };
    registries.iter().filter_map(of_registry).collect()
}

/// The tags and manifests of one repository.
pub(crate) struct RepositoryImages {
    tags: Vec<(Tag, Digest)>,
    /// Those of the tags that have moved.
    pub(crate) histories: Vec<(Tag, TagHistory)>,
    /// What each manifest names.
    manifests: HashMap<Digest, Vec<Digest>>,
    /// The number of tags and digests that were read.
    pub(crate) examined: usize,
    /// Whether the repository has more of them than one command may examine.
    pub(crate) is_cut: bool,
}

impl RepositoryImages {
    /// Reads manifests until they name more than `content_max` digests.
    pub(crate) fn load(
        context: &Context<'_>,
        upstream: UpstreamId,
        repository: &RepositoryName,
        content_max: usize,
    ) -> Result<Self, ApplyError> {
        let prefix = table::repository_prefix(upstream, repository);
        let epoch =
            load::<Upstream>(context.rows, Table::Upstreams, &id_key(upstream.0))?.map(|upstream| upstream.epoch);
        let mut images =
            Self { tags: Vec::new(), histories: Vec::new(), manifests: HashMap::new(), examined: 0, is_cut: false };
        let rows = context.rows.scan(Table::Tags, &prefix, None, TAGS_MAX)?;
        images.examined = rows.len();
        for (key, value) in &rows {
            let entry = table::entry_of_tag_key(key).ok_or_else(|| RowsError::invalid_key(Table::Tags))?;
            let row = TagEntry::decode(value).map_err(RowsError::new)?;
            // Tags from before a purge stay, but have no content any longer.
            if let Reference::Tag(tag) = entry.reference
                && Some(row.upstream_epoch) == epoch
            {
                images.histories.extend((row.history.len() > 1).then(|| (tag.clone(), row.history)));
                images.tags.push((tag, row.digest));
            }
        }
        images.is_cut = rows.len() == TAGS_MAX;
        let mut after: Option<Vec<u8>> = None;
        while !images.is_cut {
            let rows = context.rows.scan(Table::Children, &prefix, after.as_deref(), MANIFESTS_AT_ONCE)?;
            for (key, value) in &rows {
                let entry = table::entry_of_content_key(key).ok_or_else(|| RowsError::invalid_key(Table::Children))?;
                let Reference::Digest(digest) = entry.reference else { continue };
                let Children(children) = Children::decode(value).map_err(RowsError::new)?;
                images.examined += 1 + children.len();
                images.manifests.insert(digest, children);
            }
            if rows.len() < MANIFESTS_AT_ONCE {
                break;
            }
            images.is_cut = images.examined > content_max;
            after = rows.into_iter().next_back().map(|(key, _)| key);
        }
        Ok(images)
    }

    /// The content of the tags that `selects` accepts and of further manifests, with its signatures.
    pub(crate) fn content_of_images(&self, selects: impl Fn(&Tag) -> bool, manifests: &[Digest]) -> HashSet<Digest> {
        let of = |selects: &dyn Fn(&Tag) -> bool| {
            self.content(self.tags.iter().filter(|(tag, _)| selects(tag)).map(|(_, digest)| *digest), None)
        };
        let images = &of(&selects) | &self.content(manifests.iter().copied(), None);
        &images | &of(&|tag| tag.subject().is_some_and(|subject| images.contains(&subject)))
    }

    /// These digests, and all that they name, but not what `deleted` names.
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

    /// The content of a tag or manifest that no other image has. Includes the manifest of a tag.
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
        // An index that names a deleted manifest has no use for its layers.
        let others = self.content(tagged.chain(untagged).copied(), image.digest());
        let mut own: Vec<Digest> = content.difference(&others).copied().collect();
        // Layers first, so that a manifest stays as long as one of them.
        own.sort_unstable_by_key(|digest| (self.manifests.contains_key(digest), *digest));
        own.truncate(DELETED_MAX);
        own
    }

    /// Notes that a manifest was deleted.
    pub(crate) fn forget(&mut self, manifest: &Digest) {
        self.manifests.remove(manifest);
    }
}

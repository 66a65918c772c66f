//! Decides whether a stored object belongs to an image that eviction must spare: one that is pinned, that a tag falls
//! back on, or that matches `protected_images`. The signatures of such an image are spared too.
//!
//! The search starts at the object, and goes up through the manifests and indexes that name it to their tags. So the
//! other tags of the repository cost nothing, however many they are. Two things can still be numerous:
//!
//! - The tags of one manifest, if it stayed the same over thousands of commits. They are read in pages, each in a raft
//!   command of its own.
//! - The cached images that share a layer. If they are too many to examine, the layer waits for them: each is examined
//!   in its own turn, and the last one to be evicted takes the layer along.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap, HashSet};

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::cache::object::ProtectedImages;
use roadstead_proto::configuration::registry::{Group, Link, RegionId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::epoch::Epoch;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};

use super::entries::digest_entry;
use super::images;
use super::retention::{KeepingRules, RepositoryRules};
use crate::configuration::links;
use crate::rows::{Rows, RowsError};
use crate::table::{CHILDREN, Empty, PARENTS, PROTECTION_CURSORS, ReferenceKind, TAGS, parent_key};
use crate::{ApplyError, Context};

/// Most tags of one manifest that a raft command examines.
const TAGS_STEP: usize = 1000;
/// Most manifests, indexes and tags that are examined above one object, or above the content of one image.
const ANCESTORS_MAX: usize = 2000;

/// The result of a search for a protected image.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Finding {
    Protected,
    Unprotected,
    /// The object has more tags, with which the next raft command continues.
    Unfinished,
}

/// Everything that protects images, as one raft command sees it.
pub(crate) struct Protection<'a> {
    upstreams: Vec<Upstream>,
    /// The patterns of `protected_images`, each paired with an upstream to which it applies.
    patterns: Vec<(UpstreamId, ProtectedImages)>,
    rules: KeepingRules,
    links: &'a [Link],
    /// The repositories that were examined so far. `None` if nothing protects their images.
    repositories: HashMap<(UpstreamId, RepositoryName), Option<RepositoryProtection>>,
    /// The number of tags and manifests that were examined.
    examined: usize,
}

/// What protects images of one repository at one upstream.
struct RepositoryProtection {
    epoch: Epoch,
    patterns: Vec<ProtectedImages>,
    rules: Vec<RepositoryRules>,
    pinned: HashSet<Digest>,
}

impl<'a> Protection<'a> {
    pub(crate) fn load(
        context: &Context<'_>,
        links: &'a [Link],
        protected: &[ProtectedImages],
    ) -> Result<Self, ApplyError> {
        let groups: Vec<Group> = if protected.is_empty() { Vec::new() } else { context.all()? };
        let upstreams: Vec<Upstream> = context.all()?;

        let mut patterns = Vec::new();
        for upstream in &upstreams {
            let Some(group) = groups.iter().find(|group| group.id == upstream.group) else { continue };
            let of_upstream = protected.iter().filter_map(|pattern| pattern.at(group, upstream));
            patterns.extend(of_upstream.map(|pattern| (upstream.id, pattern)));
        }

        let rules = KeepingRules::load(context)?;
        Ok(Self { upstreams, patterns, rules, links, repositories: HashMap::new(), examined: 0 })
    }

    /// The number of rows that were read so far, which counts towards the work limit of the raft command.
    pub(crate) fn examined(&self) -> usize {
        self.examined
    }

    /// Whether the object `digest`, whose cache entries are `references`, belongs to a protected image.
    pub(crate) fn examine(
        &mut self,
        context: &mut Context<'_>,
        region: &RegionId,
        digest: &Digest,
        references: &[EntryRef],
    ) -> Result<Finding, ApplyError> {
        if references.iter().any(|entry| self.protects_whole_repository(entry)) {
            return Ok(Finding::Protected);
        }

        let mut cursor = None;
        if let Some(row) = PROTECTION_CURSORS.first(context.rows, (region, digest), None)? {
            let (.., last_tag) = row.key()?;
            cursor = Some(last_tag);
            PROTECTION_CURSORS.delete(context.rows, &row)?;
        }

        let mut tags_left = TAGS_STEP;
        let mut ancestors_left = ANCESTORS_MAX;
        for place in self.places(references) {
            let Some(after) = position_in(&place, digest, cursor.as_ref()) else { continue };
            let prefix = (place.upstream, &place.repository, digest, ReferenceKind::Tag);
            let mut parents = Vec::new();
            for row in PARENTS.scan(context.rows, prefix, Some(&after), tags_left)? {
                let (.., tag) = row.key()?;
                parents.push(tag);
            }
            tags_left -= parents.len();
            self.examined += parents.len();
            let last_tag = parents.last().cloned();

            if self.search(context.rows, &place, *digest, Some(parents), &mut ancestors_left)? {
                return Ok(Finding::Protected);
            }
            if let (0, Some(reference)) = (tags_left, last_tag) {
                PROTECTION_CURSORS.put(context.rows, (region, digest, &EntryRef { reference, ..place }), &Empty)?;
                return Ok(Finding::Unfinished);
            }
        }
        Ok(Finding::Unprotected)
    }

    /// Those of `content` that no protected image needs. They were the content of `image`, which has just been removed.
    /// What cannot be decided at once is left out, and is examined in its own turn.
    pub(crate) fn unprotected(
        &mut self,
        rows: &dyn Rows,
        image: &EntryRef,
        mut content: Vec<Digest>,
    ) -> Result<Vec<Digest>, RowsError> {
        if self.protects_whole_repository(image) {
            return Ok(Vec::new());
        }

        let mut ancestors_left = ANCESTORS_MAX;
        for place in self.places(std::slice::from_ref(image)) {
            for digest in std::mem::take(&mut content) {
                if !self.search(rows, &place, digest, None, &mut ancestors_left)? {
                    content.push(digest);
                }
            }
        }
        Ok(content)
    }

    /// Whether a protected image may need the manifest or blob `entry`.
    pub(crate) fn protects(&mut self, rows: &dyn Rows, entry: &EntryRef) -> Result<bool, RowsError> {
        let Some(digest) = entry.reference.digest() else { return Ok(false) };
        Ok(self.unprotected(rows, entry, vec![*digest])?.is_empty())
    }

    /// Drops the unfinished searches of a region. By the next eviction, a tag that they have passed may protect its image.
    pub(crate) fn forget_cursors(context: &mut Context<'_>, region: &RegionId) -> Result<(), ApplyError> {
        Ok(PROTECTION_CURSORS.delete_all(context.rows, (region,))?)
    }

    fn protects_whole_repository(&self, entry: &EntryRef) -> bool {
        self.patterns_of(entry).any(ProtectedImages::is_whole_repository)
    }

    fn patterns_of(&self, entry: &EntryRef) -> impl Iterator<Item = &ProtectedImages> {
        let of_upstream = self.patterns.iter().filter(|(upstream, _)| *upstream == entry.upstream);
        of_upstream.map(|(_, pattern)| pattern).filter(|pattern| pattern.includes(&entry.repository))
    }

    /// The repositories in which a protected image may need the entries `references`, in a fixed order. A virtual
    /// registry may serve a layer from any of its upstreams, so the repository of the same name at those counts too.
    fn places(&mut self, references: &[EntryRef]) -> BTreeSet<EntryRef> {
        let mut places = BTreeSet::from_iter(references.iter().cloned());
        for entry in references {
            for upstream in links::upstreams_beside(self.links, entry.upstream) {
                places.insert(EntryRef { upstream, ..entry.clone() });
            }
        }

        for place in &places {
            let key = (place.upstream, place.repository.clone());
            if !self.repositories.contains_key(&key) {
                let repository = self.load_repository(place);
                self.repositories.insert(key, repository);
            }
        }
        places.retain(|place| self.repository(place).is_some());
        places
    }

    fn load_repository(&self, place: &EntryRef) -> Option<RepositoryProtection> {
        let patterns: Vec<_> = self.patterns_of(place).cloned().collect();
        let rules = self.rules.of(place.upstream, &place.repository);
        if patterns.is_empty() && rules.is_empty() {
            return None;
        }

        let epoch = self.upstreams.iter().find(|upstream| upstream.id == place.upstream)?.epoch;
        let pinned = rules.iter().flat_map(RepositoryRules::pinned_digests).collect();
        Some(RepositoryProtection { epoch, patterns, rules, pinned })
    }

    fn repository(&self, place: &EntryRef) -> Option<&RepositoryProtection> {
        self.repositories.get(&(place.upstream, place.repository.clone()))?.as_ref()
    }

    /// Whether a protected image in the repository of `place` leads to `start`, or whether more than `ancestors_left`
    /// rows would have to be read to find out. If `tags` is given, only these tags of `start` are examined.
    fn search(
        &mut self,
        rows: &dyn Rows,
        place: &EntryRef,
        start: Digest,
        tags: Option<Vec<Reference>>,
        ancestors_left: &mut usize,
    ) -> Result<bool, RowsError> {
        let Some(repository) = self.repository(place) else { return Ok(false) };
        let mut search = UpwardSearch { rows, place, repository, known: HashSet::from([start]), pending: Vec::new() };

        let before = *ancestors_left;
        let is_protected = search.run(start, tags, ancestors_left)?;
        self.examined += before - *ancestors_left;
        Ok(is_protected)
    }
}

/// The cursor after which the tags of `digest` in `place` are read, if `last_tag` is the last one that was examined.
/// `None` if the search has already passed this repository.
fn position_in(place: &EntryRef, digest: &Digest, last_tag: Option<&EntryRef>) -> Option<Vec<u8>> {
    let Some(last_tag) = last_tag else { return Some(Vec::new()) };
    match digest_entry(last_tag, *digest).cmp(place) {
        Ordering::Less => Some(Vec::new()),
        Ordering::Equal => Some(PARENTS.key_bytes(parent_key(digest, last_tag))),
        Ordering::Greater => None,
    }
}

/// A search through everything that leads to one digest in one repository.
struct UpwardSearch<'a> {
    rows: &'a dyn Rows,
    place: &'a EntryRef,
    repository: &'a RepositoryProtection,
    known: HashSet<Digest>,
    /// The manifests whose parents have not been read yet.
    pending: Vec<Digest>,
}

impl UpwardSearch<'_> {
    fn run(&mut self, start: Digest, tags: Option<Vec<Reference>>, left: &mut usize) -> Result<bool, RowsError> {
        for tag in tags.iter().flatten() {
            if self.visit(start, tag)? {
                return Ok(true);
            }
        }

        self.pending.push(start);
        while let Some(digest) = self.pending.pop() {
            if self.repository.pinned.contains(&digest) {
                return Ok(true);
            }

            for parent in images::parents(self.rows, self.place, &digest) {
                let parent = parent?;
                // The tags come last.
                if digest == start && tags.is_some() && parent.tag().is_some() {
                    break;
                }
                if *left == 0 || self.visit(digest, &parent)? {
                    return Ok(true);
                }
                *left -= 1;
            }
        }
        Ok(false)
    }

    /// Whether `parent` is a tag that protects `digest`. If it leads to another manifest, that is queued.
    fn visit(&mut self, digest: Digest, parent: &Reference) -> Result<bool, RowsError> {
        match parent {
            Reference::Tag(tag) => self.visit_tag(digest, tag),
            Reference::Digest(manifest) => {
                self.queue(*manifest);
                Ok(false)
            }
        }
    }

    fn visit_tag(&mut self, digest: Digest, tag: &Tag) -> Result<bool, RowsError> {
        let EntryRef { upstream, repository, .. } = self.place;
        let entry = TAGS.get(self.rows, (*upstream, repository, tag))?;
        // Clearing an upstream's cache starts a new epoch. It leaves the tags in place, but not their content.
        let Some(entry) = entry.filter(|entry| entry.upstream_epoch == self.repository.epoch) else { return Ok(false) };

        for rules in &self.repository.rules {
            if rules.kept_digests(self.rows, tag, &entry.history)?.contains(&digest) {
                return Ok(true);
            }
        }
        if entry.digest != digest {
            return Ok(false);
        }

        if let Some(signed) = tag.subject()
            && CHILDREN.contains(self.rows, (*upstream, repository, &signed))?
        {
            self.queue(signed);
        }
        Ok(self.repository.patterns.iter().any(|pattern| pattern.includes_tag(tag)))
    }

    fn queue(&mut self, manifest: Digest) {
        if self.known.insert(manifest) {
            self.pending.push(manifest);
        }
    }
}

//! Eviction: which images are deleted when the store of a region is too full, and which are protected.
//!
//! Objects are selected in `apply`, in the order of their last use. The content of an image counts as used with its manifest, which
//! therefore comes first, and takes along the content that no other image of its repository has.

use std::collections::{BTreeSet, HashMap, HashSet};

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::cache::object::{EvictObjects, Evicted, EvictionPosition, ProtectedImages, StoredObject};
use roadstead_proto::configuration::registry::{Group, GroupId, Link, Registry, UpstreamId};
use roadstead_proto::configuration::rule::ImageRules;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::time::Timestamp;

use super::eviction_order::EvictionOrder;
use super::{objects, references};
use crate::cache::images::{self, RepositoryImages};
use crate::cache::{entries, last_used};
use crate::configuration::links;
use crate::rows::load_all;
use crate::table::Table;
use crate::{ApplyError, Context, read};

/// Most entries and objects that one step of an eviction examines or removes, so that other commands are applied in between.
const EVICTION_STEP: usize = 1000;
/// A step also ends once it has this many entries to announce, because nodes keep thousands of announcements in memory.
const ANNOUNCED_MAX: usize = 50;
/// Most digests that the manifests of a repository name, if an evicted image takes its content along. In larger repositories, the
/// content is evicted when its own turn comes.
const CONTENT_MAX: usize = 50_000;

/// Evicts objects in the eviction order until the live ones take at most `live_bytes`. The manifest of an image is the first of its
/// objects in this order, and takes the others along. Each command does a limited part of the work.
pub(crate) fn evict(context: &mut Context<'_>, eviction: &EvictObjects) -> Result<Outcome, ApplyError> {
    let EvictObjects { region, protected, forget_protected, .. } = eviction;
    if *forget_protected {
        let is_complete = objects::forget_protected(context, region, EVICTION_STEP)? < EVICTION_STEP;
        return Ok(Outcome::Evicted(Evicted { is_complete, ..Evicted::default() }));
    }
    let links = links::all(context)?;
    let before = objects::usage(context, region)?;
    let groups: Vec<Group> = load_all(context.rows, Table::Groups, &[])?;
    let upstreams: Vec<Upstream> = load_all(context.rows, Table::Upstreams, &[])?;
    let patterns_at = |upstream: &Upstream| {
        let group = groups.iter().find(|group| group.id == upstream.group);
        protected.iter().filter_map(|pattern| Some((upstream.id, pattern.at(group?, upstream)?))).collect::<Vec<_>>()
    };
    let protected: Vec<_> = upstreams.iter().flat_map(patterns_at).collect();
    let mut registries: Vec<Registry> = load_all(context.rows, Table::Registries, &[])?;
    registries.retain(|registry| !registry.rules.is_empty());
    let mut step = Step {
        protected: &protected,
        registries: &registries,
        links: &links,
        repositories: HashMap::new(),
        read: 0,
        work: 0,
        has_moved: false,
        evicted: None,
        removed: Vec::new(),
    };
    let is_complete = step.run(context, eviction)?;
    if let Some(last_used) = step.evicted {
        objects::record_evicted(context, region, last_used)?;
    }
    if !step.removed.is_empty() {
        context.changed(Changed::Evicted(step.removed));
    }
    let after = objects::usage(context, region)?;
    Ok(Outcome::Evicted(Evicted {
        objects: before.live_objects.saturating_sub(after.live_objects),
        bytes: before.live_bytes.saturating_sub(after.live_bytes),
        is_complete,
    }))
}

/// The selected objects that are not protected, with their positions.
fn selected_objects(
    context: &Context<'_>,
    eviction: &EvictObjects,
) -> Result<Vec<(EvictionPosition, Digest)>, ApplyError> {
    let mut found = Vec::new();
    for digest in &eviction.selected {
        let object = objects::stored(context, &eviction.region, digest)?;
        let object = object.filter(|object| !object.position().is_protected());
        found.extend(object.map(|object| (object.position(), *digest)));
    }
    Ok(found)
}

/// Another group that has used the object, and that has room for it in its part of the store.
fn other_user(
    context: &Context<'_>,
    order: &EvictionOrder,
    object: &StoredObject,
    references: &[EntryRef],
) -> Result<Option<GroupId>, ApplyError> {
    let mut groups = BTreeSet::new();
    for entry in references {
        groups.extend(last_used::groups(context, entry)?);
    }
    for group in groups {
        if group != object.group && order.has_room(context, group, object.size)? {
            return Ok(Some(group));
        }
    }
    Ok(None)
}

/// One step of an eviction.
struct Step<'a> {
    /// The images that are never evicted, with what each pattern means at each upstream of its owner.
    protected: &'a [(UpstreamId, ProtectedImages)],
    /// Those with rules. Their pins and cooldowns protect images too.
    registries: &'a [Registry],
    links: &'a [Link],
    /// Those that were examined.
    repositories: HashMap<(UpstreamId, RepositoryName), Repository>,
    /// The number of tags and digests in these repositories.
    read: usize,
    /// The number of entries and objects that were examined or removed.
    work: usize,
    /// Whether objects got another place in the order: protected ones, and those that count for another group. The next step may evict more.
    has_moved: bool,
    /// The last use of the last evicted object that a client has used.
    evicted: Option<Timestamp>,
    /// The removed entries whose content stays, because another image has it. Gateways learn of the others by their retired objects.
    removed: Vec<EntryRef>,
}

struct Repository {
    images: RepositoryImages,
    /// The content of protected tags, also at other upstreams: a registry serves the layers of an image from any of its upstreams.
    protected: HashSet<Digest>,
    /// Whether all content is protected, because not all tags could be examined.
    is_protected: bool,
}

impl<'a> Step<'a> {
    /// Evicts until the target is reached or the step is long enough. Returns whether the eviction is complete.
    fn run(&mut self, context: &mut Context<'_>, eviction: &EvictObjects) -> Result<bool, ApplyError> {
        let mut order = EvictionOrder::new(context, eviction, EVICTION_STEP)?;
        let mut selected = selected_objects(context, eviction)?.into_iter();
        while objects::usage(context, &eviction.region)?.live_bytes > eviction.live_bytes {
            if self.work >= EVICTION_STEP || self.removed.len() >= ANNOUNCED_MAX || order.is_over() {
                return Ok(false);
            }
            let next = if eviction.selected.is_empty() { order.next(context)? } else { selected.next() };
            let Some((position, digest)) = next else { return Ok(!self.has_moved) };
            if !self.evict(context, &order, position, &digest)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Evicts an object, unless it is protected, or counts for another group from now on. Returns false if that takes another step.
    fn evict(
        &mut self,
        context: &mut Context<'_>,
        order: &EvictionOrder,
        position: EvictionPosition,
        digest: &Digest,
    ) -> Result<bool, ApplyError> {
        let region = &order.region;
        // It may have been deleted with its image.
        let Some(object) = objects::stored(context, region, digest)? else { return Ok(true) };
        let references = references::of_digest(context.rows, digest, EVICTION_STEP)?;
        if self.read >= CONTENT_MAX && !references.iter().all(|entry| self.has_loaded(entry)) {
            return Ok(false);
        }
        self.work += 1 + references.len();
        if !position.is_protected() && self.is_protected(context, digest, &references)? {
            self.has_moved = true;
            objects::protect(context, region, digest, object)?;
            return Ok(true);
        }
        // No client has used an unread object, so it counts for no other group. Two groups could pass it on for ever.
        if !object.is_unread
            && position >= EvictionPosition::used_at(order.kept_since)
            && let Some(group) = other_user(context, order, &object, &references)?
        {
            self.has_moved = true;
            objects::change_group(context, region, digest, object, group)?;
            return Ok(true);
        }
        let is_last_copy = read::locations(context.rows, digest)?.len() == 1;
        if is_last_copy && !self.remove_images(context, &references)? {
            // The object keeps its position, so that the next step continues with it.
            return Ok(false);
        }
        if let Some(live) = read::location(context.rows, digest, region)? {
            objects::retire_live(context, region, &live)?;
        }
        if !object.is_unread {
            self.evicted = position.last_used().or(self.evicted);
        }
        Ok(true)
    }

    /// The patterns that protect images of a repository.
    fn patterns(&self, upstream: UpstreamId, repository: &RepositoryName) -> Vec<&'a ProtectedImages> {
        let of_upstream = self.protected.iter().filter(|(id, _)| *id == upstream);
        of_upstream.map(|(_, pattern)| pattern).filter(|pattern| pattern.includes(repository)).collect()
    }

    fn rules(&self, upstream: UpstreamId, repository: &RepositoryName, now: Timestamp) -> Vec<ImageRules> {
        images::keeping_rules(self.registries, self.links, upstream, repository, now)
    }

    /// Whether a pattern or a rule may protect images of a repository.
    fn may_protect(&self, upstream: UpstreamId, repository: &RepositoryName, now: Timestamp) -> bool {
        self.protected.iter().any(|(_, pattern)| pattern.includes(repository))
            || !self.rules(upstream, repository, now).is_empty()
    }

    fn has_loaded(&self, entry: &EntryRef) -> bool {
        self.repositories.contains_key(&(entry.upstream, entry.repository.clone()))
    }

    fn load(
        &mut self,
        context: &Context<'_>,
        upstream: UpstreamId,
        repository: &RepositoryName,
    ) -> Result<&mut Repository, ApplyError> {
        let key = (upstream, repository.clone());
        if !self.repositories.contains_key(&key) {
            let now = context.counters.now;
            let may_protect = self.may_protect(upstream, repository, now);
            let rules = self.rules(upstream, repository, now);
            let content_max = if may_protect { images::CONTENT_MAX } else { CONTENT_MAX };
            let images = RepositoryImages::load(context, upstream, repository, content_max)?;
            self.read += images.examined;
            let mut protected = HashSet::new();
            let mut is_protected = false;
            let mut protect = |images: &RepositoryImages, patterns: &[&ProtectedImages]| {
                let is_protected_tag = |tag: &Tag| patterns.iter().any(|pattern| pattern.includes_tag(tag));
                let kept: Vec<_> = rules.iter().flat_map(|rules| rules.kept_digests(&images.histories)).collect();
                protected.extend(images.content_of_images(is_protected_tag, &kept));
                is_protected |= images.is_cut && !(patterns.is_empty() && kept.is_empty());
            };
            if may_protect {
                protect(&images, &self.patterns(upstream, repository));
                for other in links::upstreams_beside(self.links, upstream) {
                    let patterns = self.patterns(other, repository);
                    let images = RepositoryImages::load(context, other, repository, content_max)?;
                    protect(&images, &patterns);
                    self.read += images.examined;
                    self.work += 1;
                }
            }
            self.repositories.insert(key.clone(), Repository { images, protected, is_protected });
        }
        Ok(self.repositories.get_mut(&key).expect("it was loaded"))
    }

    /// Whether an object belongs to a protected image, as far as `references` show.
    fn is_protected(
        &mut self,
        context: &Context<'_>,
        digest: &Digest,
        references: &[EntryRef],
    ) -> Result<bool, ApplyError> {
        for EntryRef { upstream, repository, .. } in references {
            if !self.may_protect(*upstream, repository, context.counters.now) {
                continue;
            }
            if self.patterns(*upstream, repository).into_iter().any(ProtectedImages::is_whole_repository) {
                return Ok(true);
            }
            let Repository { protected, is_protected, .. } = self.load(context, *upstream, repository)?;
            if *is_protected || protected.contains(digest) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The content of a manifest that no other image of its repository has.
    fn content_only_of(&mut self, context: &Context<'_>, manifest: &EntryRef) -> Result<Vec<Digest>, ApplyError> {
        if !entries::is_image(context, manifest)? {
            return Ok(Vec::new());
        }
        let Repository { images, .. } = self.load(context, manifest.upstream, &manifest.repository)?;
        if images.is_cut {
            return Ok(Vec::new());
        }
        let content = images.content_only_of(&manifest.reference);
        let examined = images.examined;
        self.work += examined;
        Ok(content)
    }

    /// Removes the entries that refer to an object, until the step is long enough. A manifest takes along the content that no other
    /// image has and that was not used without it. Returns whether no entry is left.
    fn remove_images(&mut self, context: &mut Context<'_>, references: &[EntryRef]) -> Result<bool, ApplyError> {
        let before = self.work;
        for entry in references {
            if self.work - before >= EVICTION_STEP {
                return Ok(false);
            }
            for digest in self.content_only_of(context, entry)? {
                let content = entries::digest_entry(entry, digest);
                // Images of other upstreams may have it too.
                if !last_used::is_used_without(context, &content, entry)?
                    && !self.is_protected(context, &digest, std::slice::from_ref(&content))?
                {
                    self.remove(context, &content)?;
                }
            }
            self.remove(context, entry)?;
        }
        // A base layer may be in more repositories than were read.
        Ok(references.len() < EVICTION_STEP)
    }

    fn remove(&mut self, context: &mut Context<'_>, entry: &EntryRef) -> Result<(), ApplyError> {
        self.work += entries::remove(context, entry, self.links)?.examined;
        if let Reference::Digest(digest) = &entry.reference
            && let Some(repository) = self.repositories.get_mut(&(entry.upstream, entry.repository.clone()))
        {
            repository.images.forget(digest);
        }
        if let Reference::Digest(digest) = &entry.reference
            && !read::locations(context.rows, digest)?.is_empty()
        {
            self.removed.push(entry.clone());
        }
        Ok(())
    }
}

//! Evicts images when the object store of a region is too full, or when they exceed an age limit. Also decides which
//! images are protected from eviction.
//!
//! The state machine selects the objects while it applies the raft command, least recently used first. Using a manifest
//! also counts as using its layers, so a manifest is selected before its layers. Evicting a manifest also removes its
//! layers, unless another image of the repository references them.

use std::collections::{BTreeSet, HashMap, HashSet};

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::cache::object::{EvictObjects, Evicted, EvictionPosition, ProtectedImages, StoredObject};
use roadstead_proto::configuration::registry::{Group, GroupId, Link, RegionId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::time::Timestamp;

use crate::cache::images::{self, RepositoryImages};
use crate::cache::retention::{KeepingRules, RepositoryRules};
use crate::cache::{entries, last_used, removal};
use crate::configuration::{cleanup_policies, links};
use crate::stored::eviction_order::{EvictionGoal, EvictionOrder};
use crate::stored::objects;
use crate::table::GROUPS;
use crate::{ApplyError, Context, read};

/// The most cache entries and stored objects that one raft command of an eviction examines or removes. The limit lets
/// other commands be applied in between.
const EVICTION_STEP: usize = 1000;
/// A raft command stops evicting once it has this many removed cache entries to report to the gateways. The report is
/// one change event. Events must be small, because nodes keep thousands of them in memory.
const ANNOUNCED_MAX: usize = 50;
/// The maximum number of digests that are read from a repository's manifests to find the layers that only one image
/// uses. Those layers are evicted together with the image. If a repository has more digests, its layers are evicted one
/// by one instead.
const CONTENT_MAX: usize = 50_000;

/// Evicts the least recently used objects of a region until the remaining ones take at most `eviction.live_bytes`.
/// Evicting a manifest also removes the content that only this image references. One command does a limited part of the
/// work, and its outcome says whether more is left.
pub(crate) fn evict(context: &mut Context<'_>, eviction: &EvictObjects) -> Result<Outcome, ApplyError> {
    let EvictObjects { region, protected, forget_protected, .. } = eviction;
    if *forget_protected {
        let is_complete = objects::forget_protected(context, region, EVICTION_STEP)? < EVICTION_STEP;
        return Ok(Outcome::Evicted(Evicted { is_complete, ..Evicted::default() }));
    }

    let order = EvictionOrder::for_space(context, eviction, EVICTION_STEP)?;
    let (evicted, last_used) = evict_in_order(context, order, protected)?;
    if let Some(last_used) = last_used {
        objects::record_evicted(context, region, last_used)?;
    }
    Ok(Outcome::Evicted(evicted))
}

/// Evicts the objects of a group, and of deleted groups, once they exceed the age limit of the group's cleanup policy.
/// Each command does a limited part of the work.
pub(crate) fn evict_unused(
    context: &mut Context<'_>,
    region: &RegionId,
    group: GroupId,
    protected: &[ProtectedImages],
    confirmed: Timestamp,
) -> Result<Outcome, ApplyError> {
    let now = confirmed.min(context.counters.now);
    let Some(unused_since) = cleanup_policies::begin_run_if_due(context, region, group, now)? else {
        return Ok(Outcome::Evicted(Evicted { is_complete: true, ..Evicted::default() }));
    };

    let order = EvictionOrder::for_age(context, region, group, unused_since, now, EVICTION_STEP)?;
    let (evicted, _) = evict_in_order(context, order, protected)?;
    cleanup_policies::record_batch(context, region, group, evicted)?;
    Ok(Outcome::Evicted(evicted))
}

/// Evicts one batch of objects in the given order. Returns the totals of the batch, and the last-use time of the final
/// object that it evicted. Prefetched objects that no client has read do not affect that time.
fn evict_in_order(
    context: &mut Context<'_>,
    mut order: EvictionOrder,
    protected: &[ProtectedImages],
) -> Result<(Evicted, Option<Timestamp>), ApplyError> {
    let links = context.all()?;
    let before = objects::usage(context, &order.region)?;

    let groups: Vec<Group> = context.all()?;
    let upstreams: Vec<Upstream> = context.all()?;
    let mut patterns = Vec::new();
    for upstream in &upstreams {
        let Some(group) = groups.iter().find(|group| group.id == upstream.group) else { continue };
        let of_upstream = protected.iter().filter_map(|pattern| pattern.at(group, upstream));
        patterns.extend(of_upstream.map(|pattern| (upstream.id, pattern)));
    }

    let mut step = EvictionBatch {
        protected: &patterns,
        rules: KeepingRules::load(context, &links)?,
        links: &links,
        repositories: HashMap::new(),
        read: 0,
        work: 0,
        has_moved: false,
        evicted: None,
        removed: Vec::new(),
    };
    let is_complete = step.run(context, &mut order)?;
    if !step.removed.is_empty() {
        context.changed(Changed::Evicted(step.removed));
    }

    let after = objects::usage(context, &order.region)?;
    let objects = before.live_objects.saturating_sub(after.live_objects);
    let bytes = before.live_bytes.saturating_sub(after.live_bytes);
    Ok((Evicted { objects, bytes, is_complete }, step.evicted))
}

/// Finds another group (tenant) that can take over the object, so that it need not be evicted. The group must have used
/// the object. The object must also fit into that group's share of the store, or be within its age limit.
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
        if group == object.group {
            continue;
        }

        let exists = GROUPS.contains(context.rows, group)?;
        if exists && order.would_keep(context, group, object)? {
            return Ok(Some(group));
        }
    }
    Ok(None)
}

/// The state of one raft command of an eviction, which removes a limited batch of objects.
struct EvictionBatch<'a> {
    /// The patterns of images that are protected from eviction, each paired with an upstream to which it applies.
    protected: &'a [(UpstreamId, ProtectedImages)],
    rules: KeepingRules,
    links: &'a [Link],
    /// The tags and manifests of each repository that this batch of the eviction has loaded so far.
    repositories: HashMap<(UpstreamId, RepositoryName), Repository>,
    /// The number of tags and digests that were read to load `repositories`.
    read: usize,
    /// The number of entries and objects that were examined or removed.
    work: usize,
    /// Whether this batch has spared an object by moving it in the eviction order, for example by marking it as
    /// protected. The batch may have missed the object at its new position, so another batch must run.
    has_moved: bool,
    /// When the most recently evicted object was last used. Prefetched objects that no client has read are ignored.
    evicted: Option<Timestamp>,
    /// The removed cache entries that must be reported to the gateways. An entry is listed only if its object stays in
    /// the store for another image. If the object is deleted too, gateways find it in the list of objects to delete.
    removed: Vec<EntryRef>,
}

struct Repository {
    images: RepositoryImages,
    /// The digests of the repository's manifests and layers that are protected from eviction. A virtual registry may
    /// serve a layer from any of its upstreams. So the set also covers the repository of the same name at every
    /// upstream that shares a virtual registry with this one.
    protected: HashSet<Digest>,
    /// Whether all content of the repository is treated as protected from eviction. This is the fallback for a
    /// repository that is too large to determine which layers its protected images use.
    is_protected: bool,
}

impl<'a> EvictionBatch<'a> {
    /// Evicts objects until the eviction reaches its goal, or the raft command reaches its work limit. Returns whether
    /// the eviction is complete.
    fn run(&mut self, context: &mut Context<'_>, order: &mut EvictionOrder) -> Result<bool, ApplyError> {
        let live_bytes = match order.goal {
            EvictionGoal::Space { live_bytes, .. } => live_bytes,
            EvictionGoal::Age { .. } => 0,
        };

        while objects::usage(context, &order.region)?.live_bytes > live_bytes {
            if self.work >= EVICTION_STEP || self.removed.len() >= ANNOUNCED_MAX || order.is_over() {
                return Ok(false);
            }
            let Some((position, digest)) = order.next(context)? else { return Ok(!self.has_moved) };
            if !self.evict(context, order, position, &digest)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Evicts one object, unless it is spared. If the object belongs to a protected image, it is marked as protected
    /// instead. If another group (tenant) has used the object and may keep it, it is moved to that group instead.
    ///
    /// Returns `false` if this raft command has reached its work limit. The next command then continues with the
    /// object.
    fn evict(
        &mut self,
        context: &mut Context<'_>,
        order: &EvictionOrder,
        position: EvictionPosition,
        digest: &Digest,
    ) -> Result<bool, ApplyError> {
        let region = &order.region;
        // The object may already have been removed together with the manifest that references it.
        let Some(object) = objects::stored(context, region, digest)? else { return Ok(true) };
        let references = read::references(context.rows, digest, EVICTION_STEP)?;
        if self.read >= CONTENT_MAX && !references.iter().all(|entry| self.has_loaded(entry)) {
            return Ok(false);
        }

        self.work += 1 + references.len();
        if !position.is_protected() && self.is_protected(context, digest, &references)? {
            self.has_moved = true;
            objects::protect(context, region, digest, object)?;
            return Ok(true);
        }

        let is_last_copy = read::locations(context.rows, digest)?.len() == 1;
        let used = match order.goal {
            // For the only copy of an image, an age limit counts the uses in all regions. A region can use an image
            // without storing a copy: its clients may already have the layers, and only check the tag.
            EvictionGoal::Age { .. } if is_last_copy => last_used::recorded_anywhere(context, &references)?,
            _ => Timestamp(0),
        };
        let with_all_uses = StoredObject { last_used: object.last_used.max(used), ..object };
        if let Some(group) = other_user(context, order, &with_all_uses, &references)? {
            self.has_moved = true;
            objects::change_group(context, region, digest, object, group)?;
            return Ok(true);
        }

        if let EvictionGoal::Age { unused_since, .. } = order.goal
            && used >= unused_since
        {
            self.has_moved = true;
            objects::record_use(context, region, digest, used)?;
            return Ok(true);
        }

        if is_last_copy && !self.remove_images(context, &references)? {
            // The work limit was reached before all cache entries of the object were removed. The object keeps its
            // position in the eviction order, so that the next command continues with it.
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

    /// The configured patterns that protect images of this repository from eviction.
    fn patterns(&self, upstream: UpstreamId, repository: &RepositoryName) -> Vec<&'a ProtectedImages> {
        let of_upstream = self.protected.iter().filter(|(id, _)| *id == upstream);
        of_upstream.map(|(_, pattern)| pattern).filter(|pattern| pattern.includes(repository)).collect()
    }

    /// Whether any configured pattern or rule of a group may protect images of this repository from eviction.
    fn may_protect(&self, upstream: UpstreamId, repository: &RepositoryName) -> bool {
        self.protected.iter().any(|(_, pattern)| pattern.includes(repository))
            || !self.rules.of(upstream, repository).is_empty()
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
            let loaded = self.read_repository(context, upstream, repository)?;
            self.repositories.insert(key.clone(), loaded);
        }
        Ok(self.repositories.get_mut(&key).expect("it was loaded"))
    }

    /// Reads the images of a repository, and determines which of their content is protected from eviction.
    fn read_repository(
        &mut self,
        context: &Context<'_>,
        upstream: UpstreamId,
        repository: &RepositoryName,
    ) -> Result<Repository, ApplyError> {
        let may_protect = self.may_protect(upstream, repository);
        let content_max = if may_protect { images::CONTENT_MAX } else { CONTENT_MAX };
        let images = RepositoryImages::load(context, upstream, repository, content_max)?;
        self.read += images.examined;
        if !may_protect {
            return Ok(Repository { images, protected: HashSet::new(), is_protected: false });
        }

        let mut protected = HashSet::new();
        let mut is_protected = false;
        let mut protect = |images: &RepositoryImages, patterns: &[&ProtectedImages], rules: &[RepositoryRules]| {
            let is_protected_tag = |tag: &Tag| patterns.iter().any(|pattern| pattern.includes_tag(tag));
            let mut kept = Vec::new();
            for of_group in rules {
                kept.extend(of_group.kept_digests(context.rows, &images.histories)?);
            }

            protected.extend(images.content_of_images(is_protected_tag, &kept));
            is_protected |= images.is_cut && !(patterns.is_empty() && kept.is_empty());
            Ok::<_, ApplyError>(())
        };

        protect(&images, &self.patterns(upstream, repository), &self.rules.of(upstream, repository))?;
        for other in links::upstreams_beside(self.links, upstream) {
            let patterns = self.patterns(other, repository);
            let images = RepositoryImages::load(context, other, repository, content_max)?;
            protect(&images, &patterns, &self.rules.of(other, repository))?;
            self.read += images.examined;
            self.work += 1;
        }
        Ok(Repository { images, protected, is_protected })
    }

    /// Whether an object belongs to a protected image in one of the repositories in `references`.
    fn is_protected(
        &mut self,
        context: &Context<'_>,
        digest: &Digest,
        references: &[EntryRef],
    ) -> Result<bool, ApplyError> {
        for EntryRef { upstream, repository, .. } in references {
            if !self.may_protect(*upstream, repository) {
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

    /// The digests that belong to this manifest and to no other image of its repository. Empty if the entry is a blob,
    /// or if the repository is too large to tell.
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

    /// Removes the cache entries `references`, which refer to an evicted object. If the object is a manifest, its
    /// layers are removed too, except those that are shared, protected or used independently of the manifest.
    ///
    /// Returns `false` if the work limit of the raft command was reached, so that entries may remain.
    fn remove_images(&mut self, context: &mut Context<'_>, references: &[EntryRef]) -> Result<bool, ApplyError> {
        let before = self.work;
        for entry in references {
            if self.work - before >= EVICTION_STEP {
                return Ok(false);
            }
            for digest in self.content_only_of(context, entry)? {
                let content = entries::digest_entry(entry, digest);
                // A layer stays if it was used independently of this manifest, or if it belongs to an image that is
                // protected from eviction. That image may be at another upstream.
                if !last_used::is_used_without(context, &content, entry)?
                    && !self.is_protected(context, &digest, std::slice::from_ref(&content))?
                {
                    self.remove(context, &content)?;
                }
            }
            self.remove(context, entry)?;
        }

        // The caller reads at most `EVICTION_STEP` references. If it got that many, there may be more, as with a base
        // layer that thousands of repositories share.
        Ok(references.len() < EVICTION_STEP)
    }

    fn remove(&mut self, context: &mut Context<'_>, entry: &EntryRef) -> Result<(), ApplyError> {
        self.work += removal::remove(context, entry, self.links)?;
        let Reference::Digest(digest) = &entry.reference else { return Ok(()) };
        if let Some(repository) = self.repositories.get_mut(&(entry.upstream, entry.repository.clone())) {
            repository.images.forget(digest);
        }
        if !read::locations(context.rows, digest)?.is_empty() {
            self.removed.push(entry.clone());
        }
        Ok(())
    }
}

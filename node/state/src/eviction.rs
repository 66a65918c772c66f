//! Evicts images when the object store of a region is too full, or when they exceed an age limit.
//!
//! The state machine selects the objects while it applies the raft command, least recently used first. Using a manifest
//! also counts as using its layers, so a manifest is selected before its layers. Evicting a manifest also removes its
//! layers, unless another image of the repository references them. [`Protection`] decides which objects are spared.

use std::collections::BTreeSet;

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::cache::object::{EvictObjects, Evicted, EvictionPosition, ProtectedImages, StoredObject};
use roadstead_proto::configuration::registry::{GroupId, Link, RegionId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::time::Timestamp;

use crate::cache::protection::{Finding, Protection};
use crate::cache::{entries, images, last_used, removal};
use crate::configuration::cleanup_policies;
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

    let mut step = EvictionBatch {
        protection: Protection::load(context, &links, protected)?,
        links: &links,
        work: 0,
        has_moved: false,
        evicted: None,
        removed: Vec::new(),
    };
    let is_complete = step.run(context, &mut order)?;
    if is_complete {
        Protection::forget_cursors(context, &order.region)?;
    }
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
    protection: Protection<'a>,
    links: &'a [Link],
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

impl EvictionBatch<'_> {
    /// Evicts objects until the eviction reaches its goal, or the raft command reaches its work limit. Returns whether
    /// the eviction is complete.
    fn run(&mut self, context: &mut Context<'_>, order: &mut EvictionOrder) -> Result<bool, ApplyError> {
        let live_bytes = match order.goal {
            EvictionGoal::Space { live_bytes, .. } => live_bytes,
            EvictionGoal::Age { .. } => 0,
        };

        while objects::usage(context, &order.region)?.live_bytes > live_bytes {
            let work = self.work + self.protection.examined();
            if work >= EVICTION_STEP || self.removed.len() >= ANNOUNCED_MAX || order.is_over() {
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
        self.work += 1 + references.len();

        if !position.is_protected() {
            match self.protection.examine(context, region, digest, &references)? {
                Finding::Unprotected => {}
                Finding::Unfinished => return Ok(false),
                Finding::Protected => {
                    self.has_moved = true;
                    objects::protect(context, region, digest, object)?;
                    return Ok(true);
                }
            }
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

    /// Removes the cache entries `references`, which refer to an evicted object. If the object is a manifest, its
    /// layers are removed too, except those that are shared, protected or used independently of the manifest.
    ///
    /// Returns `false` if the work limit of the raft command was reached, so that entries may remain.
    fn remove_images(&mut self, context: &mut Context<'_>, references: &[EntryRef]) -> Result<bool, ApplyError> {
        let before = self.work + self.protection.examined();
        for entry in references {
            if self.work + self.protection.examined() - before >= EVICTION_STEP {
                return Ok(false);
            }

            let own = images::content_only_of(context.rows, entry)?;
            self.work += own.examined;

            let mut content = Vec::new();
            for digest in own.digests {
                if !last_used::is_used_without(context, &entries::digest_entry(entry, digest), entry)? {
                    content.push(digest);
                }
            }

            self.remove(context, entry)?;
            for digest in self.protection.unprotected(context.rows, entry, content)? {
                self.remove(context, &entries::digest_entry(entry, digest))?;
            }
        }

        // The caller reads at most `EVICTION_STEP` references. If it got that many, there may be more, as with a base
        // layer that thousands of repositories share.
        Ok(references.len() < EVICTION_STEP)
    }

    fn remove(&mut self, context: &mut Context<'_>, entry: &EntryRef) -> Result<(), ApplyError> {
        self.work += removal::remove(context, entry, self.links)?;
        let Reference::Digest(digest) = &entry.reference else { return Ok(()) };
        if !read::locations(context.rows, digest)?.is_empty() {
            self.removed.push(entry.clone());
        }
        Ok(())
    }
}

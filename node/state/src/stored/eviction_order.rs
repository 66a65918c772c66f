//! Decides the order in which a region's objects are evicted, and each group's share of the store.
//!
//! The groups (tenants) have equal shares, and may also use the space that other groups leave free. An object is
//! charged to the group that pulled it first. If space is needed, the least recently used objects are evicted first.
//! Two kinds of object are spared while their group stays within its share:
//!
//! - objects that were used within [`EVICTION_GRACE`];
//! - protected images. If there is only one group, these are always spared.
//!
//! Prefetched layers that no client has read may take a tenth of the store, which is divided among the groups in the
//! same way. Any excess is evicted before all other objects.
//!
//! A group can also set an age limit, which evicts its unused objects even if there is enough space. The age limit
//! spares protected images, and objects that another group has used and would keep for longer.
//!
//! Invariants: Each object in use has one row in [`EVICTION_ORDER`]. [`GROUP_USAGE`] holds the total size
//! of each group's objects.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use roadstead_proto::cache::object::{EvictObjects, EvictionPosition, GroupUsage, StoredObject};
use roadstead_proto::configuration::cleanup_policy::CleanupPolicy;
use roadstead_proto::configuration::registry::{GroupId, RegionId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::time::Timestamp;

use crate::table::{EVICTION_ORDER, Empty, GROUP_USAGE, GROUPS, QueueKind, QueuePlace, eviction_key};
use crate::{ApplyError, Context};

/// For how long after its last use an object is safe from eviction, provided that its group (tenant) stays within its
/// share of the store. The time is limited so that idle groups do not fill their shares with old images for ever.
const EVICTION_GRACE: Duration = Duration::from_hours(7 * 24);
/// Prefetched layers that no client has read may take a tenth of the store. Any excess is evicted before all other
/// objects. Such layers get this allowance even in a full store, because clients usually request them within seconds.
const UNREAD_DIVISOR: u64 = 10;
/// How many eviction candidates of a group (tenant) are read from the table at a time. The first read fetches only one,
/// because a batch of evictions usually takes nothing from most groups.
const PAGE: usize = 100;

/// Updates the position of an object in the eviction order, and the space that its group takes. `before` is `None` for
/// a new object, and `after` is `None` for a removed one.
pub(crate) fn replace(
    context: &mut Context<'_>,
    region: &RegionId,
    digest: &Digest,
    before: Option<&StoredObject>,
    after: Option<&StoredObject>,
) -> Result<(), ApplyError> {
    let part = |object: &StoredObject| (object.group, object.is_unread);

    if let Some(object) = before {
        EVICTION_ORDER.delete(context.rows, eviction_key(region, digest, object))?;
    }
    if let Some(object) = after {
        EVICTION_ORDER.put(context.rows, eviction_key(region, digest, object), &Empty)?;
    }

    if before.map(part) == after.map(part) {
        return Ok(());
    }

    if let Some(object) = before {
        change_usage(context, region, object, u64::saturating_sub)?;
    }
    if let Some(object) = after {
        change_usage(context, region, object, u64::saturating_add)?;
    }

    Ok(())
}

/// Adds the size of `object` to the space that its group takes, or subtracts it, depending on `change`.
fn change_usage(
    context: &mut Context<'_>,
    region: &RegionId,
    object: &StoredObject,
    change: fn(u64, u64) -> u64,
) -> Result<(), ApplyError> {
    let GroupUsage { bytes, unread_bytes } = usage(context, region, object.group)?;
    let unread_bytes = if object.is_unread { change(unread_bytes, object.size) } else { unread_bytes };
    let usage = GroupUsage { bytes: change(bytes, object.size), unread_bytes };

    let key = (region, object.group);
    match usage.bytes {
        0 => GROUP_USAGE.delete(context.rows, key)?,
        _ => GROUP_USAGE.put(context.rows, key, &usage)?,
    }
    Ok(())
}

pub(crate) fn usage(context: &Context<'_>, region: &RegionId, group: GroupId) -> Result<GroupUsage, ApplyError> {
    Ok(GROUP_USAGE.get(context.rows, (region, group))?.unwrap_or_default())
}

fn all_usage(context: &Context<'_>, region: &RegionId) -> Result<Vec<(GroupId, GroupUsage)>, ApplyError> {
    let mut usage = Vec::new();
    for row in GROUP_USAGE.scan(context.rows, (region,), None, usize::MAX)? {
        let (_, group) = row.key()?;
        usage.push((group, row.value()?));
    }
    Ok(usage)
}

/// Computes the max-min fair share of `total` bytes. `taken` lists the bytes that each group uses. Space left unused by
/// small groups is divided equally among the others. Returns `u64::MAX` if everything fits.
fn fair_share(total: u64, mut taken: Vec<u64>) -> u64 {
    taken.sort_unstable();

    let mut left = total;
    for (index, bytes) in taken.iter().enumerate() {
        let part = left / (taken.len() - index) as u64;
        if *bytes > part {
            return part;
        }
        left -= bytes;
    }

    u64::MAX
}

/// The digests of at most `limit` objects that an earlier eviction has marked as part of a protected image.
pub(crate) fn protected(context: &Context<'_>, region: &RegionId, limit: usize) -> Result<Vec<Digest>, ApplyError> {
    let mut found = Vec::new();
    for (group, _) in all_usage(context, region)? {
        let queue = (region, group, QueueKind::Regular);
        let after = EVICTION_ORDER.start_of((region, group, QueueKind::Regular, EvictionPosition::FIRST_PROTECTED));
        for row in EVICTION_ORDER.scan(context.rows, queue, Some(&after), limit - found.len())? {
            let (.., place) = row.key()?;
            found.push(place.digest);
        }
    }

    Ok(found)
}

/// A cursor over one eviction queue, least recently used object first. Each group (tenant) has two queues: one for
/// prefetched objects that no client has read, and one for all other objects.
struct Queue {
    group: GroupId,
    kind: QueueKind,
    /// The places that were read ahead from [`EVICTION_ORDER`] and not consumed yet.
    places: VecDeque<QueuePlace>,
    /// The last key that was read.
    after: Option<Vec<u8>>,
    is_read: bool,
}

impl Queue {
    fn new(group: GroupId, kind: QueueKind) -> Self {
        Self { group, kind, places: VecDeque::new(), after: None, is_read: false }
    }

    fn first(&mut self, context: &Context<'_>, region: &RegionId) -> Result<Option<QueuePlace>, ApplyError> {
        if self.places.is_empty() && !self.is_read {
            let limit = if self.after.is_none() { 1 } else { PAGE };
            let queue = (region, self.group, self.kind);
            let rows = EVICTION_ORDER.scan(context.rows, queue, self.after.as_deref(), limit)?;
            self.is_read = rows.len() < limit;
            for row in rows {
                let (.., place) = row.key()?;
                self.places.push_back(place);
                self.after = Some(row.into_cursor());
            }
        }

        Ok(self.places.front().copied())
    }
}

/// What an eviction is for.
pub(crate) enum EvictionGoal {
    /// Frees space until the stored objects take at most `live_bytes`. `part` is the fair share of each group (tenant),
    /// in bytes.
    Space {
        live_bytes: u64,
        part: u64,
        /// Each group's allowance, in bytes, for prefetched objects that no client has read. If a group exceeds it,
        /// these objects are evicted first.
        unread_part: u64,
        /// If a group takes more than this many bytes, even its protected images are evicted.
        protected_part: u64,
        /// Objects that were used after this time are not evicted, as long as their group stays within its fair share
        /// of the store.
        kept_since: Timestamp,
    },
    /// Evicts the objects that were last used before `unused_since`.
    Age {
        unused_since: Timestamp,
        /// The cut-off time of each group (tenant) that has an age limit. Objects last used before this time are too
        /// old for that group.
        limits: BTreeMap<GroupId, Timestamp>,
    },
}

/// Yields the candidates for one batch of an eviction, in the order in which they are evicted.
pub(crate) struct EvictionOrder {
    pub(crate) region: RegionId,
    pub(crate) goal: EvictionGoal,
    unread: Vec<Queue>,
    all: Vec<Queue>,
    /// How many more objects this batch of the eviction may examine.
    left: usize,
}

impl EvictionOrder {
    /// The eviction order for freeing space in a store that is too full. It yields at most `step` objects.
    pub(crate) fn for_space(context: &Context<'_>, eviction: &EvictObjects, step: usize) -> Result<Self, ApplyError> {
        let EvictObjects { ref region, live_bytes, divided_bytes, .. } = *eviction;
        let usage = all_usage(context, region)?;
        let queues = |kind| usage.iter().map(move |(group, _)| Queue::new(*group, kind));
        let part = |total, taken: fn(&GroupUsage) -> u64| {
            fair_share(total, usage.iter().map(|(_, usage)| taken(usage)).collect())
        };

        let goal = EvictionGoal::Space {
            live_bytes,
            part: part(live_bytes, |usage| usage.bytes),
            unread_part: part(live_bytes / UNREAD_DIVISOR, |usage| usage.unread_bytes),
            protected_part: if usage.len() > 1 { part(divided_bytes, |usage| usage.bytes) } else { u64::MAX },
            kept_since: context.counters.now.before(EVICTION_GRACE),
        };

        let all = queues(QueueKind::Unread).chain(queues(QueueKind::Regular)).collect();
        Ok(Self { region: region.clone(), goal, all, unread: queues(QueueKind::Unread).collect(), left: step })
    }

    /// The eviction order for the age limit of a group. It yields at most `step` objects that were last used before
    /// `unused_since`, and that belong to the group or to a deleted one.
    pub(crate) fn for_age(
        context: &Context<'_>,
        region: &RegionId,
        group: GroupId,
        unused_since: Timestamp,
        now: Timestamp,
        step: usize,
    ) -> Result<Self, ApplyError> {
        let policies: Vec<CleanupPolicy> = context.all()?;
        let limits = policies.iter().filter_map(|policy| Some((policy.group, policy.unused_since(now)?))).collect();

        let mut all = Vec::new();
        for (owner, _) in all_usage(context, region)? {
            // A deleted group has no age limit any more, so every other group's cleanup examines its objects too.
            if owner == group || !GROUPS.contains(context.rows, owner)? {
                all.extend([QueueKind::Unread, QueueKind::Regular].map(|kind| Queue::new(owner, kind)));
            }
        }

        let goal = EvictionGoal::Age { unused_since, limits };
        Ok(Self { region: region.clone(), goal, all, unread: Vec::new(), left: step })
    }

    /// The next object to evict, and its position in the eviction order. The object may already have been removed
    /// together with an image that was evicted earlier.
    pub(crate) fn next(&mut self, context: &Context<'_>) -> Result<Option<(EvictionPosition, Digest)>, ApplyError> {
        let Self { region, goal, unread, all, left } = self;
        *left = left.saturating_sub(1);

        match *goal {
            EvictionGoal::Age { unused_since, .. } => take_oldest_evictable(all, context, region, |_, position| {
                position < EvictionPosition::used_at(unused_since)
            }),
            EvictionGoal::Space { part, unread_part, protected_part, kept_since, .. } => {
                if let Some(next) =
                    take_oldest_evictable(unread, context, region, |usage, _| usage.unread_bytes > unread_part)?
                {
                    return Ok(Some(next));
                }
                take_oldest_evictable(all, context, region, |usage, position| match position.last_used() {
                    Some(last_used) => last_used < kept_since || usage.bytes > part,
                    None => usage.bytes > protected_part,
                })
            }
        }
    }

    /// Whether the object would escape this eviction if it were assigned to `group` instead of its current group
    /// (tenant).
    pub(crate) fn would_keep(
        &self,
        context: &Context<'_>,
        group: GroupId,
        object: &StoredObject,
    ) -> Result<bool, ApplyError> {
        Ok(match &self.goal {
            EvictionGoal::Age { limits, .. } => limits.get(&group).is_none_or(|since| object.last_used >= *since),
            // Returns `false` for a prefetched object that no client has read. Otherwise evictions could move such an
            // object back and forth between two groups for ever.
            EvictionGoal::Space { part, kept_since, .. } => {
                !object.is_unread
                    && object.position() >= EvictionPosition::used_at(*kept_since)
                    && usage(context, &self.region, group)?.bytes.saturating_add(object.size) <= *part
            }
        })
    }

    /// Whether this batch of the eviction has reached its limit of examined objects.
    pub(crate) fn is_over(&self) -> bool {
        self.left == 0
    }
}

/// Compares the first objects of all queues, and takes the least recently used one for which `may_evict` is true.
fn take_oldest_evictable(
    queues: &mut Vec<Queue>,
    context: &Context<'_>,
    region: &RegionId,
    may_evict: impl Fn(GroupUsage, EvictionPosition) -> bool,
) -> Result<Option<(EvictionPosition, Digest)>, ApplyError> {
    loop {
        let mut first: Option<(usize, QueuePlace)> = None;
        for (index, queue) in queues.iter_mut().enumerate() {
            if let Some(place) = queue.first(context, region)?
                && first.is_none_or(|(_, first)| place < first)
            {
                first = Some((index, place));
            }
        }

        let Some((index, place)) = first else { return Ok(None) };
        let queue = &mut queues[index];
        let QueuePlace { position, digest, .. } = place;

        // The place was read ahead, and its row has been deleted since. Either the object was evicted together with its
        // manifest, or it was moved to the queue of another group.
        if !EVICTION_ORDER.contains(context.rows, (region, queue.group, queue.kind, place))? {
            queue.places.pop_front();
            continue;
        }

        if may_evict(usage(context, region, queue.group)?, position) {
            queue.places.pop_front();
            return Ok(Some((position, digest)));
        }

        // This object may not be evicted, so neither may the more recently used ones behind it in the queue.
        queues.swap_remove(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_some_leave_over_is_divided_among_the_others() {
        for (total, taken, part) in [
            (100, vec![], u64::MAX),
            (100, vec![100], u64::MAX),
            (100, vec![101], 100),
            (100, vec![10, 95], 90),
            (100, vec![10, 60, 70], 45),
            (100, vec![60, 50, 40], 33),
            (0, vec![1, 2], 0),
        ] {
            assert_eq!(fair_share(total, taken.clone()), part, "{taken:?}");
        }
    }
}

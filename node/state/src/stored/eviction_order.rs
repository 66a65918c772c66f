//! In which order the objects of a region are evicted, and the part of the store that each group may take.
//!
//! The groups divide the store. What one of them leaves over, the others may take. An object counts for the group that pulled it
//! first. If space is needed, the objects go in the order of their last use, except that these stay:
//!
//! - what was used within [`KEPT`], while its group takes no more than its part;
//! - protected images, while their group takes no more than its part, or is the only one.
//!
//! Prefetched layers that no client has read go before all others, as far as they take more than a tenth of the store. The groups divide
//! this room too.
//!
//! Invariants: each live object has one row in [`Table::EvictionOrder`]; [`Table::GroupUsage`] is the sum of a group's objects.

use std::collections::VecDeque;
use std::time::Duration;

use roadstead_proto::cache::object::{EvictObjects, EvictionPosition, GroupUsage, StoredObject};
use roadstead_proto::configuration::registry::{GroupId, RegionId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record;

use crate::rows::{RowsError, load, store};
use crate::table::{self, Table};
use crate::{ApplyError, Context};

/// How long a group keeps what it does not use, if others need the space. Otherwise, the images of past projects would take most of a
/// store with many groups.
const KEPT: Duration = Duration::from_secs(7 * 24 * 3600);
/// The part of the store that prefetched layers may take before a client reads them, here a tenth: clients request them within seconds,
/// also while the store is full.
const UNREAD_DIVISOR: u64 = 10;
/// Objects of a group that are read together. Of most groups, only the first one is needed.
const PAGE: usize = 100;

/// Changes the place of an object in the order, and the space that its group takes. `None` if it was not or is no longer stored.
pub(super) fn replace(
    context: &mut Context<'_>,
    region: &RegionId,
    digest: &Digest,
    before: Option<&StoredObject>,
    after: Option<&StoredObject>,
) -> Result<(), ApplyError> {
    let part = |object: &StoredObject| (object.group, object.is_unread);
    let place = |object: &StoredObject| {
        let queue = table::group_queue(region, object.group, object.is_unread);
        table::eviction_key(&queue, object.position(), object.kind, digest)
    };
    if let Some(key) = before.map(place) {
        context.rows.delete(Table::EvictionOrder, &key)?;
    }
    if let Some(key) = after.map(place) {
        context.rows.put(Table::EvictionOrder, &key, &[])?;
    }
    if before.map(part) == after.map(part) {
        return Ok(());
    }
    for (object, change) in [(before, u64::saturating_sub as fn(u64, u64) -> u64), (after, u64::saturating_add)] {
        let Some(StoredObject { group, size, is_unread, .. }) = object else { continue };
        let GroupUsage { bytes, unread_bytes } = usage(context, region, *group)?;
        let unread_bytes = if *is_unread { change(unread_bytes, *size) } else { unread_bytes };
        let usage = GroupUsage { bytes: change(bytes, *size), unread_bytes };
        let key = table::group_usage_key(region, *group);
        match usage.bytes {
            0 => context.rows.delete(Table::GroupUsage, &key)?,
            _ => store(context.rows, Table::GroupUsage, &key, &usage)?,
        }
    }
    Ok(())
}

pub(super) fn usage(context: &Context<'_>, region: &RegionId, group: GroupId) -> Result<GroupUsage, ApplyError> {
    Ok(load(context.rows, Table::GroupUsage, &table::group_usage_key(region, group))?.unwrap_or_default())
}

fn all_usage(context: &Context<'_>, region: &RegionId) -> Result<Vec<(GroupId, GroupUsage)>, ApplyError> {
    let rows = context.rows.scan(Table::GroupUsage, &table::region_key(region), None, usize::MAX)?;
    let parse = |(key, value): &(Vec<u8>, Vec<u8>)| {
        let group = table::group_of_usage_key(key).ok_or_else(|| RowsError::invalid_key(Table::GroupUsage))?;
        Ok((group, GroupUsage::decode(value).map_err(RowsError::new)?))
    };
    rows.iter().map(parse).collect()
}

/// The most that each may take, so that all together take at most `total`: what some leave over is divided among the others.
fn part_of(total: u64, mut taken: Vec<u64>) -> u64 {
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

/// Objects that an earlier eviction found protected, at most `limit`.
pub(super) fn protected(context: &Context<'_>, region: &RegionId, limit: usize) -> Result<Vec<Digest>, ApplyError> {
    let mut found = Vec::new();
    for (group, _) in all_usage(context, region)? {
        let prefix = table::group_queue(region, group, false);
        let after = table::eviction_position(&prefix, EvictionPosition::FIRST_PROTECTED);
        for (key, _) in context.rows.scan(Table::EvictionOrder, &prefix, Some(&after), limit - found.len())? {
            found.push(parse(&key[prefix.len()..])?.1);
        }
    }
    Ok(found)
}

fn parse(key: &[u8]) -> Result<(EvictionPosition, Digest), RowsError> {
    table::parse_eviction_key(key).ok_or_else(|| RowsError::invalid_key(Table::EvictionOrder))
}

/// The objects of one group that no client has read, or its other ones, in the order of their last use.
struct Queue {
    group: GroupId,
    prefix: Vec<u8>,
    /// The next keys, without the prefix.
    keys: VecDeque<Vec<u8>>,
    /// The last key that was read.
    after: Option<Vec<u8>>,
    is_read: bool,
}

impl Queue {
    fn new(region: &RegionId, group: GroupId, is_unread: bool) -> Self {
        let prefix = table::group_queue(region, group, is_unread);
        Self { group, prefix, keys: VecDeque::new(), after: None, is_read: false }
    }

    fn first(&mut self, context: &Context<'_>) -> Result<Option<&Vec<u8>>, ApplyError> {
        if self.keys.is_empty() && !self.is_read {
            let limit = if self.after.is_none() { 1 } else { PAGE };
            let rows = context.rows.scan(Table::EvictionOrder, &self.prefix, self.after.as_deref(), limit)?;
            self.is_read = rows.len() < limit;
            self.keys.extend(rows.iter().map(|(key, _)| key[self.prefix.len()..].to_vec()));
            self.after = rows.into_iter().next_back().map(|(key, _)| key).or(self.after.take());
        }
        Ok(self.keys.front())
    }
}

/// The objects that one step of an eviction may remove, one after the other.
pub(super) struct EvictionOrder {
    pub(crate) region: RegionId,
    unread: Vec<Queue>,
    all: Vec<Queue>,
    /// Most unread bytes of a group before they go first.
    unread_part: u64,
    /// What each group may take.
    part: u64,
    /// What each group may take before its protected images go.
    protected_part: u64,
    /// What was used later than this stays, if its group takes no more than its part.
    pub(super) kept_since: Timestamp,
    /// Most objects that are left to examine.
    left: usize,
}

impl EvictionOrder {
    /// The order for the next `step` objects.
    pub(crate) fn new(context: &Context<'_>, eviction: &EvictObjects, step: usize) -> Result<Self, ApplyError> {
        let region = &eviction.region;
        let usage = all_usage(context, &eviction.region)?;
        let queues = |is_unread| usage.iter().map(move |(group, _)| Queue::new(region, *group, is_unread));
        let part = |total, taken: fn(&GroupUsage) -> u64| {
            part_of(total, usage.iter().map(|(_, usage)| taken(usage)).collect())
        };
        Ok(Self {
            region: region.clone(),
            all: queues(true).chain(queues(false)).collect(),
            unread: queues(true).collect(),
            unread_part: part(eviction.live_bytes / UNREAD_DIVISOR, |usage| usage.unread_bytes),
            part: part(eviction.live_bytes, |usage| usage.bytes),
            protected_part: if usage.len() > 1 { part(eviction.divided_bytes, |usage| usage.bytes) } else { u64::MAX },
            kept_since: context.counters.now.before(KEPT),
            left: step,
        })
    }

    /// The next object and its position. An earlier one may have taken it along.
    pub(crate) fn next(&mut self, context: &Context<'_>) -> Result<Option<(EvictionPosition, Digest)>, ApplyError> {
        let Self { region, unread, all, unread_part, part, protected_part, kept_since, left } = self;
        let is_excess = |usage: GroupUsage, _| usage.unread_bytes > *unread_part;
        let mut next = next_of(unread, context, region, is_excess)?;
        if next.is_none() {
            next = next_of(all, context, region, |usage, position| match position.last_used() {
                Some(last_used) => last_used < *kept_since || usage.bytes > *part,
                None => usage.bytes > *protected_part,
            })?;
        }
        *left = left.saturating_sub(1);
        Ok(next)
    }

    /// Whether a group has room in its part for an object of this size.
    pub(super) fn has_room(&self, context: &Context<'_>, group: GroupId, size: u64) -> Result<bool, ApplyError> {
        Ok(usage(context, &self.region, group)?.bytes.saturating_add(size) <= self.part)
    }

    /// Whether this step has examined all objects that it may.
    pub(super) fn is_over(&self) -> bool {
        self.left == 0
    }
}

/// Takes the first object of all queues that may be evicted.
fn next_of(
    queues: &mut Vec<Queue>,
    context: &Context<'_>,
    region: &RegionId,
    may_evict: impl Fn(GroupUsage, EvictionPosition) -> bool,
) -> Result<Option<(EvictionPosition, Digest)>, ApplyError> {
    loop {
        let mut first: Option<(usize, Vec<u8>)> = None;
        for (index, queue) in queues.iter_mut().enumerate() {
            if let Some(key) = queue.first(context)?
                && first.as_ref().is_none_or(|(_, first)| key < first)
            {
                first = Some((index, key.clone()));
            }
        }
        let Some((index, key)) = first else { return Ok(None) };
        let queue = &mut queues[index];
        let (position, digest) = parse(&key)?;
        // It was deleted with its image, or counts for another group by now.
        if context.rows.get(Table::EvictionOrder, &[&*queue.prefix, &*key].concat())?.is_none() {
            queue.keys.pop_front();
            continue;
        }
        if may_evict(usage(context, region, queue.group)?, position) {
            queue.keys.pop_front();
            return Ok(Some((position, digest)));
        }
        // Nor may the later ones of this queue.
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
            assert_eq!(part_of(total, taken.clone()), part, "{taken:?}");
        }
    }
}

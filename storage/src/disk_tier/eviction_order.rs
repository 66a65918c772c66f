//! The index of the local disk cache, and its eviction policy: 2Q (Johnson and Shasha, 1994), weighted by bytes.
//!
//! Up to 80 % of the space is reserved for objects that were used more than once. Objects that were used only once get
//! the rest, so a single pull of a huge image evicts little. The first use of an object is remembered even after its
//! eviction, so that a second use still promotes it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use roadstead_proto::cache::entry::ObjectKey;

use crate::memory_use::caches::ChunkKey;

/// The percentage of the disk cache that is protected for repeatedly used objects. Objects with only one use cannot
/// evict them from this share.
const REUSED_PERCENT: u64 = 80;
const REMEMBERED_USES: usize = 50_000;
/// Most files in the local disk cache. The index takes some 500 bytes of memory for each.
const FILES_MAX: usize = 100_000;

#[derive(Debug, Default)]
struct Entry {
    chunks: BTreeSet<u64>,
    bytes: u64,
    is_reused: bool,
    position: u64,
}

/// Objects in the order of their last use.
#[derive(Debug, Default)]
struct Queue {
    objects: BTreeMap<u64, ObjectKey>,
    bytes: u64,
}

#[derive(Debug)]
pub(super) struct Index {
    entries: HashMap<ObjectKey, Entry>,
    used_once: Queue,
    reused: Queue,
    /// For each recently used object, cached or not: whether it was used more than once.
    uses: quick_cache::unsync::Cache<ObjectKey, bool>,
    last_position: u64,
}

impl Index {
    pub(super) fn new() -> Self {
        let uses = quick_cache::unsync::Cache::new(REMEMBERED_USES);
        Self { entries: HashMap::new(), used_once: Queue::default(), reused: Queue::default(), uses, last_position: 0 }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.used_once.bytes + self.reused.bytes
    }

    pub(super) fn contains(&self, chunk: &ChunkKey) -> bool {
        self.entries.get(&chunk.object).is_some_and(|entry| entry.chunks.contains(&chunk.index))
    }

    pub(super) fn note_use(&mut self, object: &ObjectKey) {
        let is_reused = self.uses.get(object).is_some();
        self.uses.insert(*object, is_reused);
        if self.entries.contains_key(object) {
            self.add(*object, [], 0);
        }
    }

    fn is_reused(&self, object: &ObjectKey) -> bool {
        self.uses.peek(object) == Some(&true) || self.entries.get(object).is_some_and(|entry| entry.is_reused)
    }

    /// Adds a cached file that was found on the disk at start-up. Its history is unknown, so it is treated as
    /// repeatedly used. As a file with only one use, it would be evicted by the first pull of a huge image.
    pub(super) fn add_found(&mut self, object: ObjectKey, chunks: BTreeSet<u64>, bytes: u64) {
        self.uses.insert(object, true);
        self.add(object, chunks, bytes);
    }

    /// Records that `chunks` of an object, with `bytes` in total, are now cached. The object moves to the back of its
    /// eviction queue.
    pub(super) fn add(&mut self, object: ObjectKey, chunks: impl IntoIterator<Item = u64>, bytes: u64) {
        let is_reused = self.is_reused(&object);
        self.last_position += 1;
        let mut entry = Entry { is_reused, position: self.last_position, ..self.take(&object).unwrap_or_default() };
        entry.chunks.extend(chunks);
        entry.bytes += bytes;

        let queue = if is_reused { &mut self.reused } else { &mut self.used_once };
        queue.objects.insert(entry.position, object);
        queue.bytes += entry.bytes;
        self.entries.insert(object, entry);
    }

    fn take(&mut self, object: &ObjectKey) -> Option<Entry> {
        let entry = self.entries.remove(object)?;
        let queue = if entry.is_reused { &mut self.reused } else { &mut self.used_once };
        queue.objects.remove(&entry.position);
        queue.bytes -= entry.bytes;
        Some(entry)
    }

    pub(super) fn remove(&mut self, object: &ObjectKey) {
        self.take(object);
    }

    /// Marks all chunks of an object as absent, so that its file is no longer read. The file's space is still counted
    /// until it is removed. Returns whether the object had chunks.
    pub(super) fn forget_chunks(&mut self, object: &ObjectKey) -> bool {
        let Some(entry) = self.entries.get_mut(object) else { return false };
        let had_chunks = !entry.chunks.is_empty();
        entry.chunks.clear();
        had_chunks
    }

    /// Whether the cached file of an object may grow by `bytes`. The cache is divided between objects that were used
    /// once and objects that were used repeatedly. No object may outgrow its part, so that it cannot evict the whole
    /// cache.
    pub(super) fn admits(&self, object: &ObjectKey, bytes: u64, limit: u64) -> bool {
        let of_reused = limit / 100 * REUSED_PERCENT;
        let most = if self.is_reused(object) { of_reused } else { limit - of_reused.min(self.reused.bytes) };
        self.entries.get(object).map_or(0, |entry| entry.bytes) + bytes <= most
    }

    /// The next object to evict so that `bytes` more fit within `limit`, or `None` if they already fit. The object
    /// `growing` is never chosen.
    pub(super) fn victim(&self, growing: Option<&ObjectKey>, bytes: u64, limit: u64) -> Option<ObjectKey> {
        let is_full = self.bytes() + bytes > limit || self.entries.len() >= FILES_MAX;
        if !is_full {
            return None;
        }

        let has_too_many_reused = self.reused.bytes > limit / 100 * REUSED_PERCENT
            || self.reused.objects.len() > FILES_MAX / 100 * REUSED_PERCENT as usize;
        let order = if has_too_many_reused { [&self.reused, &self.used_once] } else { [&self.used_once, &self.reused] };
        let mut objects = order.into_iter().flat_map(|queue| queue.objects.values());
        objects.find(|object| Some(*object) != growing).copied()
    }
}

//! What this gateway knows about the object store of its region: which objects it reads, which are about to be deleted,
//! and how much space is left.
//!
//! An object that is to be deleted is *retired*. It is deleted only after every gateway of the region has stopped
//! starting reads of it and has finished its running reads. The gateways report that with their keep-alives
//! ([`StoredObjects::released`]). A stalled client cannot delay the deletion for long: its read of the object is ended,
//! and if the client resumes, the remaining bytes are fetched from elsewhere.
//!
//! A fixed waiting period would be simpler. But it would have to be longer than the slowest download, and the store
//! would fill up with objects that wait to be deleted.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::cache::object::Retired;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::epoch::Revision;
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::object::SLOW_BUCKET_REMEMBERED;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::metadata_cache::MetadataCache;

mod reservation;

pub use reservation::{StoreAs, StoreReservation};

/// Maximum number of objects in a keep-alive message. The gateway uses that message to list the objects that await
/// deletion but are still being read, so that they are kept. If there are more, it lists those whose deletion was
/// scheduled first, and postpones all later deletions.
const READ_OBJECTS_MAX: usize = 100;

/// If a client reads nothing for this long, the gateway closes the stored object or download behind its response.
/// Clients pause while they unpack a layer, and reopening the object costs little if it is still stored.
const UNREAD_MAX: Duration = Duration::from_mins(1);
/// If a client reads nothing for this long from an object that awaits deletion, its response lets go of the object, so
/// that it can be deleted.
const RETIRED_UNREAD_MAX: Duration = Duration::from_secs(10);
/// Percentage of the store's size limit that may be taken by objects whose deletion is delayed because clients still
/// read them. Beyond that, slow clients are cut off from such objects.
const RETIRED_READ_MAX: u64 = 1;
/// Minimum speed, in bytes a second, at which a client must read an object that awaits deletion. The response to a
/// slower client switches to another source, so that the object can be deleted. This is enforced only while such
/// objects take more space than `RETIRED_READ_MAX` allows.
const RETIRED_SPEED_MIN: u64 = 1024 * 1024;

/// How long a failed write counts if no other write follows. A passed check does not prove that blobs can be stored,
/// because a full disk still has room for its small object. But one failure must not mark an idle gateway for ever.
const FAILED_WRITE_COUNTS_FOR: Duration = Duration::from_mins(5);

/// Tracks which stored objects this gateway reads, which are due for deletion, and how much space the store has left.
pub struct StoredObjects {
    metadata: Arc<MetadataCache>,
    /// The disk of this gateway's data directory, on which objects are buffered and cached.
    disk: LocalDisk,
    reads: Mutex<Reads>,
    /// Bytes in use in the store: the last measured value, plus what this gateway has stored since.
    used: AtomicU64,
    /// The part of `used` that this gateway has stored since the last check of the store's size.
    unchecked: AtomicU64,
    /// Bytes of the objects that this gateway is storing, by group.
    reserved: Mutex<HashMap<GroupId, u64>>,
    /// The size limit of the store in bytes; [`u64::MAX`] without a limit.
    limit: AtomicU64,
    /// When this gateway's last write to the store failed. `None` if it succeeded.
    write_failed_at: Mutex<Option<Instant>>,
    /// When a pull last left the store because it was too slow.
    slow_at: Mutex<Option<Instant>>,
    /// Whether this gateway's last periodic check of the store has failed.
    has_failed_check: AtomicBool,
    /// Whether the store belongs to another cluster or region.
    has_other_owner: AtomicBool,
    /// Groups (tenants) that are so far over their quota of cache entries that nothing new is cached for them.
    full_groups: Mutex<HashSet<GroupId>>,
    /// Notified each time the used space of the object store has been measured.
    checked: Notify,
    /// Notified when this gateway has stored so much that the used space of the object store should be measured again
    /// at once.
    check_due: Notify,
}

#[derive(Default)]
struct Reads {
    /// Number of running reads of each object.
    running: HashMap<ObjectKey, usize>,
    /// Objects for which clients got a presigned URL, each with the time at which the last URL expires.
    redirected: HashMap<ObjectKey, Instant>,
    /// Objects that are scheduled for deletion, but that this gateway was still reading when it learned of the
    /// deletion. The value is the metadata revision that scheduled the deletion, and the object's size.
    closing: HashMap<ObjectKey, (Revision, u64)>,
    /// The running blob responses, so that those of stalled clients can be found.
    clients: Vec<Weak<dyn ClientRead>>,
    /// This gateway starts no new reads of objects whose deletion was scheduled at or before this metadata revision.
    closed: Revision,
}

impl Reads {
    fn is_read(&self, object: &ObjectKey, now: Instant) -> bool {
        self.running.contains_key(object) || self.redirected.get(object).is_some_and(|until| now < *until)
    }
}

/// A running blob response to a client. If the client stalls, the response can be made to let go of the stored object
/// that it streams from.
pub trait ClientRead: Send + Sync {
    /// The stored object that this response streams from. It cannot be deleted meanwhile.
    fn object(&self) -> Option<ObjectKey>;

    /// Lets go of the stored object or download that this response streams from, if the client is slower than
    /// `patience` allows.
    fn release_beyond(&self, patience: SlowClientLimit);
}

/// How slowly a client may read a blob before its response lets go of the stored object or download that it streams
/// from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlowClientLimit {
    /// The client may pause for less than this time.
    Pause(Duration),
    /// The client must have read this many bytes a second on average since the previous check of its speed.
    Speed(u64),
}

/// A guard that keeps a stored object from being deleted while it is being read or uploaded.
pub struct StoredRead {
    objects: Arc<StoredObjects>,
    object: ObjectKey,
}

impl StoredRead {
    pub fn object(&self) -> ObjectKey {
        self.object
    }
}

impl Drop for StoredRead {
    fn drop(&mut self) {
        let mut reads = self.objects.lock();
        if let Some(running) = reads.running.get_mut(&self.object) {
            *running -= 1;
            if *running == 0 {
                reads.running.remove(&self.object);
            }
        }
    }
}

impl StoredObjects {
    /// Notes whether a write to the store has failed.
    pub fn note_write(&self, has_failed: bool) {
        *self.write_failed_at.lock() = has_failed.then(Instant::now);
    }

    /// Notes whether the periodic check of the store has failed. Returns whether the previous result was different.
    pub fn note_check(&self, has_failed: bool) -> bool {
        let has_changed = self.has_failed_check.swap(has_failed, Ordering::Relaxed) != has_failed;
        if has_changed && !has_failed {
            self.note_write(false);
        }
        has_changed
    }

    /// Whether this gateway's last check of the object store has failed, or its last write if that was recent. Later
    /// requests show this in their traces. The request that caused the write often cannot, because a small blob is
    /// stored after its request has ended.
    pub fn is_failing(&self) -> bool {
        self.has_failed_check.load(Ordering::Relaxed)
            || self.write_failed_at.lock().is_some_and(|at| at.elapsed() < FAILED_WRITE_COUNTS_FOR)
    }

    /// Notes that a pull has left the store because it was too slow.
    pub(crate) fn note_slow_read(&self) {
        *self.slow_at.lock() = Some(Instant::now());
    }

    /// Whether a pull has recently left the store because it was too slow.
    pub fn is_slow(&self) -> bool {
        self.slow_at.lock().is_some_and(|at| at.elapsed() < SLOW_BUCKET_REMEMBERED)
    }

    /// The disk of this gateway's data directory.
    pub fn disk(&self) -> &LocalDisk {
        &self.disk
    }

    /// Whether the store belongs to another cluster or region. Nothing is stored or deleted there.
    pub fn has_other_owner(&self) -> bool {
        self.has_other_owner.load(Ordering::Relaxed)
    }

    /// Sets whether the store belongs to another cluster or region. Returns whether the value has changed.
    pub fn set_other_owner(&self, has_other_owner: bool) -> bool {
        self.has_other_owner.swap(has_other_owner, Ordering::Relaxed) != has_other_owner
    }

    pub fn new(metadata: Arc<MetadataCache>, disk: LocalDisk) -> Self {
        Self {
            metadata,
            disk,
            slow_at: Mutex::default(),
            reads: Mutex::default(),
            used: AtomicU64::new(0),
            unchecked: AtomicU64::new(0),
            reserved: Mutex::default(),
            limit: AtomicU64::new(u64::MAX),
            write_failed_at: Mutex::default(),
            has_failed_check: AtomicBool::new(false),
            has_other_owner: AtomicBool::new(false),
            full_groups: Mutex::default(),
            checked: Notify::new(),
            check_due: Notify::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Reads> {
        self.reads.lock()
    }

    /// Begins to read an object. `None` if it is damaged or about to be deleted.
    pub fn read(self: &Arc<Self>, object: ObjectKey) -> Option<StoredRead> {
        let mut reads = self.lock();
        if self.metadata.is_unreadable(&object) {
            return None;
        }

        *reads.running.entry(object).or_default() += 1;
        Some(StoredRead { objects: Arc::clone(self), object })
    }

    /// Protects an object from deletion during its upload, when the metadata does not refer to it yet. The caller holds
    /// the returned guard until the metadata does.
    pub fn hold(self: &Arc<Self>, object: ObjectKey) -> StoredRead {
        *self.lock().running.entry(object).or_default() += 1;
        StoredRead { objects: Arc::clone(self), object }
    }

    /// Notes that a client was redirected to a presigned URL for this object. The object counts as being read until the
    /// URL expires after `expiry`.
    pub fn redirected(&self, object: ObjectKey, expiry: Duration) {
        self.lock().redirected.insert(object, Instant::now() + expiry);
    }

    /// Stops new reads of objects that await deletion. `retired` lists all objects whose deletion was scheduled since
    /// the previous call, up to the metadata revision `revision`.
    pub fn close(&self, retired: &[Retired], revision: Revision) {
        let mut reads = self.lock();
        let now = Instant::now();
        for Retired { object, revision, size, .. } in retired.iter().filter(|retired| !retired.is_live) {
            self.metadata.mark_unreadable(*object);
            if reads.is_read(object, now) {
                reads.closing.insert(*object, (*revision, *size));
            }
        }
        reads.closed = reads.closed.max(revision);
    }

    /// The metadata revision up to which this gateway knows of scheduled deletions. It starts no new reads of those
    /// objects.
    pub fn closed(&self) -> Revision {
        self.lock().closed
    }

    /// Registers a running blob response, so that it can be made to let go of its stored object if the client stalls.
    pub fn add_client(&self, client: Weak<dyn ClientRead>) {
        let clients = &mut self.lock().clients;
        // Finished reads are removed only when the vector is full, so that the amortised cost is constant.
        if clients.len() == clients.capacity() {
            clients.retain(|client| client.strong_count() > 0);
        }
        clients.push(client);
    }

    /// Makes the responses to stalled clients let go of their stored objects. If objects that await deletion take more
    /// than a small part of the store, their slow readers have to let go too.
    fn release_unread(&self) {
        let (clients, closing) = {
            let reads = self.lock();
            (reads.clients.clone(), reads.closing.clone())
        };

        let room = if self.is_full() { 0 } else { self.limit.load(Ordering::Relaxed) / 100 * RETIRED_READ_MAX };
        let patience = slow_client_limits(&closing, room);

        for client in clients.iter().filter_map(Weak::upgrade) {
            let of_object = client.object().and_then(|object| patience.get(&object));
            let limit = of_object.copied().unwrap_or(SlowClientLimit::Pause(UNREAD_MAX));
            client.release_beyond(limit);
        }
    }

    /// Tells the cluster which objects this gateway no longer needs. Returns a metadata revision and a list of objects.
    /// Every object whose deletion was scheduled up to that revision may be deleted, except the listed ones, which are
    /// still being read.
    pub fn released(&self) -> (Revision, Vec<ObjectKey>) {
        self.release_unread();

        let mut reads = self.lock();
        let now = Instant::now();
        reads.redirected.retain(|_, until| now < *until);
        let mut closing = std::mem::take(&mut reads.closing);
        closing.retain(|object, _| reads.is_read(object, now));
        let mut read: Vec<(Revision, ObjectKey)> = closing.iter().map(|(object, (at, _))| (*at, *object)).collect();
        reads.closing = closing;

        read.sort_unstable();
        let released = match read.get(READ_OBJECTS_MAX) {
            Some((revision, _)) => Revision(revision.0.saturating_sub(1)),
            None => reads.closed,
        };
        read.truncate(READ_OBJECTS_MAX);
        (released, read.into_iter().map(|(_, object)| object).collect())
    }
}

/// How slowly clients may read each of the objects that await deletion.
///
/// Slow clients may keep reading these objects as long as they fit in `room` bytes. The most recently scheduled
/// deletions get the room first, because their readers have had the least time to finish.
fn slow_client_limits(
    closing: &HashMap<ObjectKey, (Revision, u64)>,
    mut room: u64,
) -> HashMap<ObjectKey, SlowClientLimit> {
    let mut retired: Vec<_> = closing.iter().collect();
    retired.sort_unstable_by_key(|(_, (revision, _))| Reverse(*revision));

    let mut patience = HashMap::new();
    for (object, (_, size)) in retired {
        let has_room = *size <= room;
        let allowed = if has_room {
            SlowClientLimit::Pause(RETIRED_UNREAD_MAX)
        } else {
            SlowClientLimit::Speed(RETIRED_SPEED_MIN)
        };
        patience.insert(*object, allowed);
        room = room.saturating_sub(*size);
    }
    patience
}

#[cfg(test)]
mod tests {
    use roadstead_proto::clock::ManualClock;
    use roadstead_proto::configuration::registry::RegionId;
    use roadstead_proto::epoch::FencingToken;
    use roadstead_proto::image::digest::Digest;
    use roadstead_proto::time::Timestamp;
    use roadstead_state::memory::InMemoryMeta;

    use super::*;

    pub(super) fn store(limit: u64) -> Arc<StoredObjects> {
        let clock = Arc::new(ManualClock::at(Timestamp(0)));
        let meta = Arc::new(InMemoryMeta::new(Arc::clone(&clock) as _));
        let metadata = MetadataCache::new(meta, RegionId::default_region(), clock);
        let objects = Arc::new(StoredObjects::new(Arc::new(metadata), LocalDisk::new("data".as_ref())));
        objects.set_limit(Some(limit), 0);
        objects
    }

    /// A client that notes how slowly it may read.
    struct Client(ObjectKey, Mutex<Option<SlowClientLimit>>);

    impl ClientRead for Client {
        fn object(&self) -> Option<ObjectKey> {
            Some(self.0)
        }

        fn release_beyond(&self, patience: SlowClientLimit) {
            *self.1.lock() = Some(patience);
        }
    }

    #[test]
    fn readers_of_retired_objects_keep_a_small_part_of_the_store() {
        let objects = store(100_000);
        let keys = [1, 2, 3].map(|token| ObjectKey { digest: Digest::sha256(b"x"), token: FencingToken(token) });
        let reads = keys.map(|key| objects.read(key));
        let clients = keys.map(|key| Arc::new(Client(key, Mutex::default())));
        for client in clients.iter() {
            objects.add_client(Arc::downgrade(client) as _);
        }
        let patience = || {
            objects.released();
            clients.each_ref().map(|client| client.1.lock().unwrap())
        };

        let normal = SlowClientLimit::Pause(UNREAD_MAX);
        let short = SlowClientLimit::Pause(RETIRED_UNREAD_MAX);
        let slow = SlowClientLimit::Speed(RETIRED_SPEED_MIN);
        assert_eq!(patience(), [normal; 3]);

        let retired = |object, revision| Retired {
            revision: Revision(revision),
            object,
            size: 600,
            retired_at: Timestamp(0),
            is_live: false,
        };
        objects.close(&[retired(keys[0], 1), retired(keys[1], 2)], Revision(2));
        assert_eq!(patience(), [slow, short, normal], "the first one has had more time");

        objects.set_limit(Some(100_000), 96_000);
        assert_eq!(patience(), [slow, slow, normal], "new layers need the space");
        drop(reads);
    }
}

//! What this gateway knows about the object store of its region: which objects it reads, which are about to be deleted,
//! and how much space is left.
//!
//! An object is deleted only after every gateway of the region has closed it to new reads and finished the running ones.
//! The gateways report that with their keep-alives ([`StoredObjects::released`]). Clients that do not read cannot delay that for
//! long: their body then continues from another source if they read on.
//!
//! A fixed waiting period would be simpler. But it would have to be longer than the slowest download, and the store would be full of
//! objects that wait for its end.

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
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::metadata_cache::MetadataCache;

mod reservations;

pub use reservations::StoreReservation;

/// Most retired objects that a report lists as still read. Beyond that, the objects that were retired last wait.
const READ_OBJECTS_MAX: usize = 100;

/// A client that has read nothing for this long loses its source. Clients pause while they unpack a layer, and reading on costs
/// little if the object is still stored.
const UNREAD_MAX: Duration = Duration::from_secs(60);
/// The same if the object is to be deleted.
const RETIRED_UNREAD_MAX: Duration = Duration::from_secs(10);
/// What such objects may take because clients read them slowly, in percent of the store's limit.
const RETIRED_READ_MAX: u64 = 1;
/// Beyond that, clients that read fewer bytes a second continue from another source at once. Faster ones soon end.
const RETIRED_SPEED_MIN: u64 = 1024 * 1024;

/// See the module documentation.
pub struct StoredObjects {
    metadata: Arc<MetadataCache>,
    reads: Mutex<Reads>,
    /// Bytes in the store at the last check, and those that this gateway has stored since.
    used: AtomicU64,
    /// The part of `used` that this gateway has stored since.
    unchecked: AtomicU64,
    /// Bytes of the objects that this gateway is storing, by group.
    reserved: Mutex<HashMap<GroupId, u64>>,
    /// What the store may take; [`u64::MAX`] without a limit.
    limit: AtomicU64,
    /// Whether the store has refused the last object of this gateway.
    is_failing: AtomicBool,
    /// Whether the store belongs to another cluster or region.
    has_other_owner: AtomicBool,
    /// Groups with so many cache entries that no more of their manifests are recorded.
    full_groups: Mutex<HashSet<GroupId>>,
    /// Notified after each check of the space in use.
    checked: Notify,
    /// Notified when the next check must not wait.
    check_due: Notify,
}

#[derive(Default)]
struct Reads {
    /// Number of running reads of each object.
    running: HashMap<ObjectKey, usize>,
    /// Objects that clients may read by a URL until this time.
    redirected: HashMap<ObjectKey, Instant>,
    /// Retired objects that were read when they were closed, with their size and the revision at which they were retired.
    closing: HashMap<ObjectKey, (Revision, u64)>,
    /// The clients that read blobs.
    clients: Vec<Weak<dyn ClientRead>>,
    /// All objects that were retired up to this revision are closed.
    closed: Revision,
}

impl Reads {
    fn is_read(&self, object: &ObjectKey, now: Instant) -> bool {
        self.running.contains_key(object) || self.redirected.get(object).is_some_and(|until| now < *until)
    }
}

/// A client that reads a blob.
pub trait ClientRead: Send + Sync {
    /// The stored object that it keeps from being deleted.
    fn object(&self) -> Option<ObjectKey>;

    /// Releases the source of its bytes if it reads too slowly.
    fn release_beyond(&self, patience: Patience);
}

/// How slowly a client may read without losing its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// It may pause for less than this.
    Pause(Duration),
    /// It must read this many bytes a second, since the last such check.
    Speed(u64),
}

/// A running read of an object, or its upload. The object is not deleted before this is dropped.
pub struct StoredRead {
    objects: Arc<StoredObjects>,
    object: ObjectKey,
}

impl StoredRead {
    pub fn object(&self) -> ObjectKey {
        self.object
    }
}

impl std::fmt::Debug for StoredRead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("StoredRead").field(&self.object).finish()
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
    /// Notes whether the store has taken an object.
    pub fn note_write(&self, has_failed: bool) {
        self.is_failing.store(has_failed, Ordering::Relaxed);
    }

    /// Whether the last write has failed. A small blob is stored after its request has ended, so only later stories show that.
    pub fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// Whether the store belongs to another cluster or region. Nothing is stored or deleted there.
    pub fn has_other_owner(&self) -> bool {
        self.has_other_owner.load(Ordering::Relaxed)
    }

    /// Returns whether that is a change.
    pub(crate) fn set_other_owner(&self, has_other_owner: bool) -> bool {
        self.has_other_owner.swap(has_other_owner, Ordering::Relaxed) != has_other_owner
    }

    pub fn new(metadata: Arc<MetadataCache>) -> Self {
        Self {
            metadata,
            reads: Mutex::default(),
            used: AtomicU64::new(0),
            unchecked: AtomicU64::new(0),
            reserved: Mutex::default(),
            limit: AtomicU64::new(u64::MAX),
            is_failing: AtomicBool::new(false),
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

    /// Keeps an object that this gateway stores from being deleted before it is recorded.
    pub fn hold(self: &Arc<Self>, object: ObjectKey) -> StoredRead {
        *self.lock().running.entry(object).or_default() += 1;
        StoredRead { objects: Arc::clone(self), object }
    }

    /// Notes that a client got a URL for this object, which is valid for `expiry`.
    pub fn redirected(&self, object: ObjectKey, expiry: Duration) {
        self.lock().redirected.insert(object, Instant::now() + expiry);
    }

    /// Closes objects to new reads. `retired` are all objects that were retired after the previous call, up to `revision`.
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

    /// The revision up to which all retired objects are closed.
    pub fn closed(&self) -> Revision {
        self.lock().closed
    }

    /// Adds a client to those that lose their source if they stall.
    pub fn add_client(&self, client: Weak<dyn ClientRead>) {
        let clients = &mut self.lock().clients;
        // Before it grows, so that this takes no time on average.
        if clients.len() == clients.capacity() {
            clients.retain(|client| client.strong_count() > 0);
        }
        clients.push(client);
    }

    /// Releases the sources of clients that do not read. Of retired objects, only a small part of the store may wait for clients that
    /// read slowly.
    fn release_unread(&self) {
        let (clients, closing) = {
            let reads = self.lock();
            (reads.clients.clone(), reads.closing.clone())
        };
        let mut room = if self.is_full() { 0 } else { self.limit.load(Ordering::Relaxed) / 100 * RETIRED_READ_MAX };
        let mut retired: Vec<_> = closing.iter().collect();
        // The last ones have had the least time.
        retired.sort_unstable_by_key(|(_, (revision, _))| Reverse(*revision));
        let mut patience = HashMap::new();
        for (object, (_, size)) in retired {
            let has_room = *size <= room;
            let of_object =
                if has_room { Patience::Pause(RETIRED_UNREAD_MAX) } else { Patience::Speed(RETIRED_SPEED_MIN) };
            patience.insert(*object, of_object);
            room = room.saturating_sub(*size);
        }
        for client in clients.iter().filter_map(Weak::upgrade) {
            let patience = client.object().and_then(|object| patience.get(&object));
            client.release_beyond(*patience.unwrap_or(&Patience::Pause(UNREAD_MAX)));
        }
    }

    /// The revision up to which this gateway reads no retired object, and the exceptions.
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
        let objects = Arc::new(StoredObjects::new(Arc::new(metadata)));
        objects.set_limit(Some(limit), 0);
        objects
    }

    /// A client that notes how slowly it may read.
    struct Client(ObjectKey, Mutex<Option<Patience>>);

    impl ClientRead for Client {
        fn object(&self) -> Option<ObjectKey> {
            Some(self.0)
        }

        fn release_beyond(&self, patience: Patience) {
            *self.1.lock() = Some(patience);
        }
    }

    #[test]
    fn readers_of_retired_objects_keep_a_small_part_of_the_store() {
        let objects = store(100_000);
        let keys = [1, 2, 3].map(|token| ObjectKey { digest: Digest::sha256(b"x"), token: FencingToken(token) });
        let reads = keys.map(|key| objects.read(key));
        let clients = keys.map(|key| Arc::new(Client(key, Mutex::default())));
        clients.iter().for_each(|client| objects.add_client(Arc::downgrade(client) as _));
        let patience = || {
            objects.released();
            clients.each_ref().map(|client| client.1.lock().unwrap())
        };
        let normal = Patience::Pause(UNREAD_MAX);
        let short = Patience::Pause(RETIRED_UNREAD_MAX);
        let slow = Patience::Speed(RETIRED_SPEED_MIN);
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

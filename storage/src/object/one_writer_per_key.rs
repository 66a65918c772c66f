//! Allows one writer per key in this process.
//!
//! The clean-up of a dropped put runs in the background. It would remove the new object if the caller wrote the same
//! key again at once. So the key stays locked until the clean-up is done.

use std::collections::HashSet;
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_proto::cache::entry::ObjectKey;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct Writers {
    /// Locked for single operations, never across an await.
    locked: Mutex<HashSet<ObjectKey>>,
    released: Notify,
}

/// Excludes other writers of one key until dropped.
#[derive(Debug)]
pub(super) struct KeyGuard {
    writers: Arc<Writers>,
    key: ObjectKey,
}

impl Writers {
    /// Waits until no other writer has `key`, and locks it.
    pub(super) async fn lock(self: &Arc<Self>, key: ObjectKey) -> KeyGuard {
        loop {
            let mut released = std::pin::pin!(self.released.notified());
            // Subscribed before the check, so that a release in between is not missed.
            released.as_mut().enable();
            if self.locked.lock().insert(key) {
                return KeyGuard { writers: Arc::clone(self), key };
            }
            released.await;
        }
    }
}

impl Drop for KeyGuard {
    fn drop(&mut self) {
        self.writers.locked.lock().remove(&self.key);
        self.writers.released.notify_waiters();
    }
}

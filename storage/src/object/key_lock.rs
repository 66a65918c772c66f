//! Allows only one writer for each object key in this process.
//!
//! When a put is cancelled, a background task deletes what it has written. If the caller wrote the same key again at
//! once, that task could delete the new object. So the key stays locked until the task is done.

use std::collections::HashSet;
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_proto::cache::entry::ObjectKey;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct Writers {
    /// The keys that currently have a writer. The mutex is never held across an await.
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
            // The waiter is registered before the key is checked. So it is woken even if the key is released between
            // the check and the await.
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

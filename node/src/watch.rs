//! Publishes applied changes to watchers.
//!
//! A member without a quorum sends nothing to watchers and accepts no new watch. A watch begins with the member's revision, which a
//! gateway would take for an update. Gateways therefore find a member that has a quorum, or detect that they are cut off.

use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::outcome::Change;
use roadstead_proto::metadata::{ChangeFeed, MetaError, Watch};

/// Number of changes kept for watchers that resume. A gateway that was disconnected for longer reloads the
/// configuration, which is one read.
const WINDOW: usize = 4096;

/// The change feed of this member.
pub(crate) struct Publisher(ChangeFeed);

impl Publisher {
    /// Starts at `applied`. Earlier changes are not available, because they were applied before this process started.
    pub(crate) fn new(applied: Revision) -> Self {
        Self(ChangeFeed::new(WINDOW, applied))
    }

    /// Sends the changes applied up to `revision` to the watchers. Never waits for a watcher.
    pub(crate) fn publish<'a>(&self, changes: impl IntoIterator<Item = &'a Change>, revision: Revision) {
        for change in changes {
            self.0.publish(change.clone());
        }
        self.0.reached(revision);
    }

    /// Sends the current revision to the watchers.
    pub(crate) fn send_heartbeat(&self) {
        self.0.send_heartbeat();
    }

    /// Reports that a snapshot advanced this member to `revision` without the individual changes. Every running watch
    /// ends, and resuming from an earlier revision fails with [`MetaError::Compacted`].
    pub(crate) fn compact(&self, revision: Revision) {
        self.0.compact(revision);
    }

    /// Subscribes to all changes after `after`.
    pub(crate) fn watch(&self, after: Revision) -> Result<Watch, MetaError> {
        self.0.watch(after)
    }
}

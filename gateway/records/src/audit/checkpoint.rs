//! Asks the task that writes the audit log to catch up, and to say how far it has got.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_proto::records::marks::{LogPosition, Period};
use roadstead_proto::time::Timestamp;
use tokio::sync::Notify;

/// How long a record may take to reach the queue after its time was taken. A checkpoint lags by this much.
pub(crate) const QUEUEING: Duration = Duration::from_millis(250);

/// A moment at which the writer has emptied its queue and written all that it had only counted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Checkpoint {
    /// The observer has seen all requests from before this time, except those in `dropped`.
    pub(crate) observed: Timestamp,
    /// `None` while the disk is stalled.
    pub(crate) saved: Option<Saved>,
    /// The observer has seen exactly the pulls before this position. `None` if some of them still wait for the disk.
    pub(crate) position: Option<LogPosition>,
    /// When requests have found no room in the queue since the last checkpoint that was taken for a report.
    pub(crate) dropped: Option<Period>,
}

/// All records from before `until` are in the files of this run up to `last_file`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Saved {
    pub(crate) until: Timestamp,
    pub(crate) last_file: u64,
}

/// Why a checkpoint is taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Search,
    /// The files are closed, so that they are uploaded.
    Upload,
    Report,
}

pub(super) struct CheckpointRequest {
    pub(super) purpose: Purpose,
    /// Runs in the writer's task, before the observer sees another request.
    pub(super) then: Box<dyn FnOnce(Checkpoint) + Send>,
}

#[derive(Default)]
pub(super) struct CheckpointRequests {
    pub(super) waiting: Mutex<Vec<CheckpointRequest>>,
    pub(super) added: Notify,
}

/// When the changes began that may be in force, but have no record yet.
#[derive(Debug, Default)]
pub(super) struct ChangesUnderWay(Mutex<Vec<Timestamp>>);

impl ChangesUnderWay {
    pub(super) fn begin(self: &Arc<Self>, at: Timestamp) -> ChangeUnderWay {
        self.0.lock().push(at);
        ChangeUnderWay { all: Arc::clone(self), at }
    }

    pub(super) fn since(&self) -> Option<Timestamp> {
        self.0.lock().iter().copied().min()
    }
}

/// While this exists, the log does not count as complete beyond the start of a change.
#[must_use]
pub struct ChangeUnderWay {
    all: Arc<ChangesUnderWay>,
    at: Timestamp,
}

impl Drop for ChangeUnderWay {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        if let Some(index) = all.iter().position(|at| *at == self.at) {
            all.swap_remove(index);
        }
    }
}

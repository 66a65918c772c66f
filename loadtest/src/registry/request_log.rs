//! A log of every request: the faults it met, what was sent, and how it ended. Kept on demand only, because it grows
//! without limit.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;

use super::{Effect, Kind};

/// The log entry of one request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LoggedRequest {
    pub kind: Kind,
    /// The requested repository.
    pub repository: Option<String>,
    /// The requested tag or digest.
    pub reference: Option<String>,
    /// Its `Range` header.
    pub range: Option<String>,
    /// The faults that applied, in order. Of two that contradict each other the first one took effect.
    #[serde(rename = "met")]
    pub effects: Vec<Effect>,
    /// The status of the answer, once there is one.
    pub status: Option<u16>,
    /// The part of the manifest or blob that the answer was to contain; empty for other kinds of answers.
    pub part: Range<u64>,
    /// How many bytes of that part were handed to the connection.
    pub sent: u64,
    /// How the answer ended.
    pub end: End,
}

/// How an answer ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    /// It is still being sent.
    Open,
    /// It was sent completely.
    Whole,
    /// A fault cut it off, or the client disconnected.
    CutOff,
}

/// The log entries of all requests since logging began.
#[derive(Clone, Debug, Default)]
pub(super) struct RequestLog {
    requests: Arc<Mutex<Option<Vec<LoggedRequest>>>>,
}

/// The log entry of a request in flight. It records nothing while the log is off.
#[derive(Debug, Default)]
pub(super) struct LogEntry {
    log: RequestLog,
    index: Option<usize>,
}

impl RequestLog {
    pub(super) fn begin(&self) {
        self.lock().get_or_insert_default();
    }

    pub(super) fn requests(&self) -> Vec<LoggedRequest> {
        self.lock().clone().unwrap_or_default()
    }

    pub(super) fn open(&self, request: impl FnOnce() -> LoggedRequest) -> LogEntry {
        let index = self.lock().as_mut().map(|requests| {
            requests.push(request());
            requests.len() - 1
        });
        LogEntry { log: self.clone(), index }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Vec<LoggedRequest>>> {
        self.requests.lock()
    }
}

impl LogEntry {
    pub(super) fn write(&self, change: impl FnOnce(&mut LoggedRequest)) {
        if let Some(index) = self.index
            && let Some(requests) = self.log.lock().as_mut()
        {
            change(&mut requests[index]);
        }
    }
}

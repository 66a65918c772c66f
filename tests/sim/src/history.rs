//! The history of a run, which is recorded during the run and checked afterwards.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_proto::image::digest::{Digest, encode_hex};
use sha2::{Digest as _, Sha256};

#[derive(Debug, Clone)]
pub(crate) struct Event {
    /// The time since the start of the run.
    pub(crate) at: Duration,
    pub(crate) host: String,
    pub(crate) kind: EventKind,
}

#[derive(Debug, Clone)]
#[expect(dead_code, reason = "some fields are only printed in the history file")]
pub(crate) enum EventKind {
    /// The scenario injected a fault.
    Fault(String),
    /// The software of a host started. The number counts its starts.
    Started(u64),
    /// A gateway started a download from the upstream.
    DownloadStarted {
        get: u64,
        digest: Digest,
        from: u64,
    },
    /// The download ended after this many bytes.
    DownloadEnded {
        get: u64,
        bytes: u64,
        ending: Ending,
    },
    /// A client requested an object from a gateway.
    PullStarted {
        pull: u64,
        gateway: String,
        digest: Digest,
    },
    /// The request ended.
    PullEnded {
        pull: u64,
        result: PullResult,
    },
    /// A client received an object or gave up.
    PullFinished {
        digest: Digest,
        attempts: u64,
        whole: bool,
    },
    /// A gateway requested a lease.
    AcquireRequested {
        call: u64,
        key: String,
    },
    /// The lease was granted.
    Granted {
        call: u64,
        key: String,
        token: u64,
    },
    /// The lease was not granted: another gateway holds it, the object exists, or the outcome is unknown.
    NotGranted {
        call: u64,
    },
    /// A gateway requested to complete a lease.
    CompleteRequested {
        call: u64,
        key: String,
        token: u64,
    },
    /// The result of the completion; `None` if it is unknown.
    Completed {
        call: u64,
        accepted: Option<bool>,
    },
    /// A gateway was notified that its session had ended.
    SessionLost,
    /// A call for a session or a lease failed (`true`), or a keep-alive succeeded again (`false`).
    MetadataOutage(bool),
    /// An administrator requested a configuration change.
    Proposed {
        name: String,
        value: u64,
    },
    /// The change was acknowledged.
    Acknowledged {
        name: String,
        value: u64,
    },
    /// The change was not acknowledged. It may have been applied anyway.
    Unacknowledged {
        name: String,
        value: u64,
        reason: String,
    },
    /// The cluster was restored. Earlier changes may be lost.
    Restored,
    /// An administrator has had a response from the restored cluster.
    RestoreReached,
    WatchStarted {
        watcher: String,
        after: u64,
    },
    /// A watcher was notified of a revision.
    Notified {
        watcher: String,
        revision: u64,
    },
    /// Cache entries or objects were removed, so that they are downloaded again.
    Removed(&'static str),
    /// The objects at the end that only the bucket has, and those that only the metadata has.
    FinalStore {
        unknown: Vec<String>,
        missing: Vec<String>,
    },
    /// The configuration that was read at the end.
    FinalConfiguration {
        values: Vec<(String, u64)>,
    },
    /// The configuration could not be read at the end.
    FinalReadFailed(String),
}

/// How a download from the upstream ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The whole body was sent.
    Whole,
    /// The upstream interrupted it.
    Broken,
    /// The whole body was sent, with a wrong byte.
    Wrong,
    /// The gateway cancelled it or crashed.
    Cancelled,
}

/// What a client received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PullResult {
    /// A complete body, and whether its digest matches.
    Complete {
        is_correct: bool,
        bytes: u64,
    },
    /// Part of a body, before the connection broke or timed out.
    Partial {
        bytes: u64,
    },
    /// An error status.
    Status(u16),
    NoAnswer(String),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct History(Arc<Mutex<Vec<Event>>>);

impl History {
    /// A recorder for the events of `host`.
    pub(crate) fn of(&self, host: impl Into<String>) -> Recorder {
        Recorder { history: self.clone(), host: host.into() }
    }

    pub(crate) fn all(&self) -> Vec<Event> {
        self.0.lock().clone()
    }

    /// A hash of all events. Equal histories have equal hashes.
    pub(crate) fn hash(&self) -> String {
        let mut hash = Sha256::new();
        for event in self.0.lock().iter() {
            hash.update(format!("{event}\n"));
        }
        encode_hex(&hash.finalize()[..8])
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>10.3} {:<12} {:?}", self.at.as_secs_f64(), self.host, self.kind)
    }
}

/// Records the events of one host.
#[derive(Debug, Clone)]
pub(crate) struct Recorder {
    history: History,
    host: String,
}

impl Recorder {
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    /// Records an event at the current time of the host.
    pub(crate) fn record(&self, kind: EventKind) {
        self.record_at(turmoil::sim_elapsed().unwrap_or_default(), kind);
    }

    /// Records an event from outside the simulated hosts.
    pub(crate) fn record_at(&self, at: Duration, kind: EventKind) {
        tracing::debug!(target: "history", host = self.host, ?kind);
        self.history.0.lock().push(Event { at, host: self.host.clone(), kind });
    }
}

/// Assigns numbers to calls.
#[derive(Debug, Clone, Default)]
pub(crate) struct Counter(Arc<std::sync::atomic::AtomicU64>);

impl Counter {
    pub(crate) fn next(&self) -> u64 {
        self.0.fetch_add(1, std::sync::atomic::Ordering::Relaxed) + 1
    }
}

/// A value that the hosts and the driver share. All of them run on one thread.
pub(crate) type Shared<T> = Rc<RefCell<T>>;

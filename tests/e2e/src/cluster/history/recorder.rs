//! Records the operations of many clients in one history.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::operation::{Action, History, Operation, Tick};

/// Records operations of concurrent clients.
///
/// Times are drawn from one counter, before an operation is sent and after its answer arrived. This always shows that
/// one operation ended before another began, without a clock. If two numbers are drawn at the same time, either order
/// is valid.
#[derive(Debug)]
pub struct Recorder<K, V> {
    ticks: AtomicU64,
    history: Mutex<History<K, V>>,
}

impl<K, V> Default for Recorder<K, V> {
    fn default() -> Self {
        Self { ticks: AtomicU64::new(0), history: Mutex::default() }
    }
}

/// An operation that was sent and has not returned.
#[derive(Clone, Copy, Debug)]
#[must_use = "the outcome of the operation has to be recorded"]
pub struct PendingOperation {
    client: u32,
    called: Tick,
}

impl<K: Ord + Clone, V: Clone> Recorder<K, V> {
    fn tick(&self) -> Tick {
        // Sequentially consistent, because all threads have to agree on the order of the ticks.
        self.ticks.fetch_add(1, Ordering::SeqCst)
    }

    fn push(&self, key: K, operation: Operation<V>) {
        self.history.lock().push(key, operation);
    }

    /// Call this directly before an operation is sent.
    pub fn begin(&self, client: u32) -> PendingOperation {
        PendingOperation { client, called: self.tick() }
    }

    /// Records an acknowledged write or an answered read.
    pub fn returned(&self, operation: PendingOperation, key: K, action: Action<V>) {
        let returned = Some(self.tick());
        let PendingOperation { client, called } = operation;
        self.push(key, Operation { client, called, returned, action });
    }

    /// Records a write with an unknown outcome: it may have been executed, may be executed later, or never. Do not call
    /// this for a write that was definitely refused: that is not part of the history.
    pub fn outcome_unknown(&self, operation: PendingOperation, key: K, value: Option<V>) {
        let PendingOperation { client, called } = operation;
        self.push(key, Operation { client, called, returned: None, action: Action::Write(value) });
    }

    /// The operations recorded so far.
    pub fn snapshot(&self) -> History<K, V> {
        self.history.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history::check;

    #[test]
    fn operations_that_do_not_overlap_are_ordered() {
        let recorder = Recorder::<_, u64>::default();
        let first = recorder.begin(1);
        recorder.returned(first, "a", Action::Write(Some(1)));
        let second = recorder.begin(2);
        recorder.returned(second, "a", Action::Read(None));
        let history = recorder.snapshot();
        assert_eq!((history.acknowledged(), history.unknown()), (1, 0));
        assert!(check(&history).is_err(), "the write had returned before the read was sent");
    }

    #[test]
    fn overlapping_operations_have_no_order() {
        for seen in [None, Some(1)] {
            let recorder = Recorder::<_, u64>::default();
            let write = recorder.begin(1);
            let read = recorder.begin(2);
            recorder.returned(write, "a", Action::Write(Some(1)));
            recorder.returned(read, "a", Action::Read(seen));
            check(&recorder.snapshot()).unwrap();
        }
    }

    #[test]
    fn a_write_with_an_unknown_outcome_may_have_been_executed() {
        for seen in [None, Some(1)] {
            let recorder = Recorder::<_, u64>::default();
            let write = recorder.begin(1);
            recorder.outcome_unknown(write, "a", Some(1));
            let read = recorder.begin(2);
            recorder.returned(read, "a", Action::Read(seen));
            let history = recorder.snapshot();
            assert_eq!((history.acknowledged(), history.unknown()), (0, 1));
            check(&history).unwrap();
        }
    }
}

//! An operation of one client on one key, with its times.

use std::collections::BTreeMap;

/// A logical time. Only the order of ticks is meaningful.
pub type Tick = u64;

/// An operation on a register, with its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action<V> {
    /// Sets the value; `None` removes it.
    Write(Option<V>),
    /// Returned this value; `None` if there was none.
    Read(Option<V>),
}

/// One operation on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation<V> {
    /// The client, for the error report.
    pub client: u32,
    /// When the operation was sent.
    pub called: Tick,
    /// When the answer arrived; `None` if the outcome is unknown. Reads without an answer are left out of histories.
    pub returned: Option<Tick>,
    /// The operation and its result.
    pub action: Action<V>,
}

/// Operations by key. Every key begins without a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History<K, V> {
    /// The operations of each key, in any order.
    pub keys: BTreeMap<K, Vec<Operation<V>>>,
}

impl<K, V> Default for History<K, V> {
    fn default() -> Self {
        Self { keys: BTreeMap::new() }
    }
}

impl<K: Ord, V> History<K, V> {
    /// Adds an operation on a key.
    pub fn push(&mut self, key: K, operation: Operation<V>) {
        self.keys.entry(key).or_default().push(operation);
    }

    /// Number of acknowledged writes.
    pub fn acknowledged(&self) -> usize {
        self.writes().filter(|operation| operation.returned.is_some()).count()
    }

    /// Number of writes with an unknown outcome.
    pub fn unknown(&self) -> usize {
        self.writes().filter(|operation| operation.returned.is_none()).count()
    }

    fn writes(&self) -> impl Iterator<Item = &Operation<V>> {
        self.keys.values().flatten().filter(|operation| matches!(operation.action, Action::Write(_)))
    }
}

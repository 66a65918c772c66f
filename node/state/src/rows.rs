//! The state machine's ordered key-value tables as bytes, which is how a host provides them. A raft node keeps them on
//! disk, and tests keep them in memory. [`crate::table`] adds the types.

use std::collections::BTreeMap;
use std::ops::Bound;

use roadstead_proto::wire::DecodeError;

use crate::table::schema::TableId;

/// A key and its value.
pub type RawRow = (Vec<u8>, Vec<u8>);

/// The rows could not be read or written, or they are damaged.
#[derive(Debug, thiserror::Error)]
#[error("cannot read or write metadata rows: {0}")]
pub struct RowsError(#[source] Box<dyn std::error::Error + Send + Sync>);

impl RowsError {
    /// Wraps an error of the underlying storage.
    pub fn new(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self(source.into())
    }
}

/// A key does not have the form that its table requires.
pub(super) struct InvalidKey(pub(super) TableId);

impl From<InvalidKey> for RowsError {
    fn from(InvalidKey(table): InvalidKey) -> Self {
        Self::new(format!("invalid key in table `{}`", table.name()))
    }
}

impl From<DecodeError> for RowsError {
    fn from(error: DecodeError) -> Self {
        Self::new(error)
    }
}

/// Read access to ordered rows.
pub trait Rows {
    /// The value under `key`.
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError>;

    /// Whether there is a value under `key`.
    fn contains(&self, table: TableId, key: &[u8]) -> Result<bool, RowsError> {
        Ok(self.get(table, key)?.is_some())
    }

    /// Returns at most `limit` rows, in key order. Their keys start with `prefix` and are greater than `after`.
    fn scan(&self, table: TableId, prefix: &[u8], after: Option<&[u8]>, limit: usize)
    -> Result<Vec<RawRow>, RowsError>;
}

/// Write access. Reads see earlier writes immediately.
pub trait RowsMut: Rows {
    /// Sets the value under `key`.
    fn put(&mut self, table: TableId, key: &[u8], value: &[u8]) -> Result<(), RowsError>;

    /// Removes the value under `key`, if there is one.
    fn delete(&mut self, table: TableId, key: &[u8]) -> Result<(), RowsError>;
}

/// Rows in memory, for dry runs and tests.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemoryRows(BTreeMap<(TableId, Vec<u8>), Vec<u8>>);

impl Rows for MemoryRows {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        Ok(self.0.get(&(table, key.to_vec())).cloned())
    }

    fn scan(
        &self,
        table: TableId,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<RawRow>, RowsError> {
        let start = match after {
            Some(after) if after >= prefix => Bound::Excluded((table, after.to_vec())),
            _ => Bound::Included((table, prefix.to_vec())),
        };
        Ok(self
            .0
            .range((start, Bound::Unbounded))
            .take_while(|((row_table, key), _)| *row_table == table && key.starts_with(prefix))
            .take(limit)
            .map(|((_, key), value)| (key.clone(), value.clone()))
            .collect())
    }
}

impl RowsMut for MemoryRows {
    fn put(&mut self, table: TableId, key: &[u8], value: &[u8]) -> Result<(), RowsError> {
        self.0.insert((table, key.to_vec()), value.to_vec());
        Ok(())
    }

    fn delete(&mut self, table: TableId, key: &[u8]) -> Result<(), RowsError> {
        self.0.remove(&(table, key.to_vec()));
        Ok(())
    }
}

/// Scans the rows under `prefix` whose key is greater than `after`, in pages of `size` rows. The last page is shorter,
/// and may be empty.
pub(super) fn raw_pages(
    rows: &dyn Rows,
    table: TableId,
    prefix: Vec<u8>,
    mut after: Option<Vec<u8>>,
    size: usize,
) -> impl Iterator<Item = Result<Vec<RawRow>, RowsError>> {
    let mut has_more = true;
    std::iter::from_fn(move || {
        if !has_more {
            return None;
        }

        let page = rows.scan(table, &prefix, after.as_deref(), size);
        after = page.as_ref().ok().and_then(|page| page.get(size - 1)).map(|(key, _)| key.clone());
        has_more = after.is_some();
        Some(page)
    })
}

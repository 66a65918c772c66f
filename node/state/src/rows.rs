//! The ordered key-value rows that a host provides, and typed access to them.

use roadstead_proto::wire::Record;

use crate::table::Table;

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// The host could not read or write its rows, or they are damaged.
#[derive(Debug, thiserror::Error)]
#[error("cannot read or write metadata rows: {0}")]
pub struct RowsError(#[source] Box<dyn std::error::Error + Send + Sync>);

impl RowsError {
    /// Wraps an error of the host.
    pub fn new(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self(source.into())
    }

    pub(super) fn invalid_key(table: Table) -> Self {
        Self::new(format!("invalid key in table `{}`", table.name()))
    }
}

/// Read access to ordered rows.
pub trait Rows {
    /// The value under `key`.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError>;

    /// At most `limit` rows, in key order, whose key starts with `prefix` and is greater than `after`.
    fn scan(&self, table: Table, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, RowsError>;
}

/// Write access. Reads see earlier writes immediately.
pub trait RowsMut: Rows {
    /// Sets the value under `key`.
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), RowsError>;

    /// Removes the value under `key`, if there is one.
    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), RowsError>;
}

pub(super) fn load<R: Record>(rows: &(impl Rows + ?Sized), table: Table, key: &[u8]) -> Result<Option<R>, RowsError> {
    rows.get(table, key)?.map(|bytes| R::decode(&bytes)).transpose().map_err(RowsError::new)
}

/// Decodes every row under `prefix`. Only for tables that stay small; large ones are scanned in pages.
pub(super) fn load_all<R: Record>(
    rows: &(impl Rows + ?Sized),
    table: Table,
    prefix: &[u8],
) -> Result<Vec<R>, RowsError> {
    rows.scan(table, prefix, None, usize::MAX)?
        .iter()
        .map(|(_, value)| R::decode(value).map_err(RowsError::new))
        .collect()
}

pub(super) fn store(
    rows: &mut (impl RowsMut + ?Sized),
    table: Table,
    key: &[u8],
    record: &impl Record,
) -> Result<(), RowsError> {
    rows.put(table, key, &record.encode())
}

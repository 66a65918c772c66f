//! Reads and writes the rows of a [`Table`].
//!
//! Every operation returns a [`RowsError`] if the host's rows fail, or if a key or value that it decodes is damaged.

use super::encoding::{AsKey, Key, PrefixOf, Value};
use super::schema::Table;
use crate::rows::{InvalidKey, RawRow, Rows, RowsError, RowsMut, raw_pages};

/// Enough bytes for most keys, so that encoding one allocates only once.
const KEY_CAPACITY: usize = 128;

impl<K: Key, V: Value> Table<K, V> {
    /// The value under `key`.
    pub fn get(self, rows: &dyn Rows, key: impl AsKey<K>) -> Result<Option<V>, RowsError> {
        match rows.get(self.id(), &self.key_bytes(key))? {
            Some(value) => Ok(Some(decode(&value)?)),
            None => Ok(None),
        }
    }

    /// Whether there is a value under `key`. It is not decoded.
    pub fn contains(self, rows: &dyn Rows, key: impl AsKey<K>) -> Result<bool, RowsError> {
        rows.contains(self.id(), &self.key_bytes(key))
    }

    /// Sets the value under `key`.
    pub fn put(self, rows: &mut dyn RowsMut, key: impl AsKey<K>, value: &V) -> Result<(), RowsError> {
        rows.put(self.id(), &self.key_bytes(key), &value.to_bytes())
    }

    /// Removes the value under `key`, if there is one.
    pub fn delete(self, rows: &mut dyn RowsMut, key: impl AsKey<K>) -> Result<(), RowsError> {
        rows.delete(self.id(), &self.key_bytes(key))
    }

    /// Removes every row under `prefix`. Only for few rows, because other commands have to wait.
    pub fn delete_all(self, rows: &mut dyn RowsMut, prefix: impl PrefixOf<K::Parts>) -> Result<(), RowsError> {
        for (key, _) in rows.scan(self.id(), &self.start_of(prefix), None, usize::MAX)? {
            rows.delete(self.id(), &key)?;
        }
        Ok(())
    }

    /// Returns at most `limit` rows under `prefix`, in key order, that follow the cursor `after`.
    ///
    /// A cursor is a position between keys. It consists of bytes, because commands and queries carry it from one step to
    /// the next. [`Row::into_cursor`], [`Self::key_bytes`], [`Self::start_of`] and [`Self::end_of`] return one.
    pub fn scan(
        self,
        rows: &dyn Rows,
        prefix: impl PrefixOf<K::Parts>,
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row<K, V>>, RowsError> {
        Ok(self.rows(rows.scan(self.id(), &self.start_of(prefix), after, limit)?))
    }

    /// The first row under `prefix` that follows the cursor `after`.
    pub fn first(
        self,
        rows: &dyn Rows,
        prefix: impl PrefixOf<K::Parts>,
        after: Option<&[u8]>,
    ) -> Result<Option<Row<K, V>>, RowsError> {
        Ok(self.scan(rows, prefix, after, 1)?.pop())
    }

    /// Like [`Self::scan`], but returns all rows, in pages of `size`. The last page is shorter, and may be empty.
    pub fn pages(
        self,
        rows: &dyn Rows,
        prefix: impl PrefixOf<K::Parts>,
        after: Option<Vec<u8>>,
        size: usize,
    ) -> impl Iterator<Item = Result<Vec<Row<K, V>>, RowsError>> {
        raw_pages(rows, self.id(), self.start_of(prefix), after, size).map(move |page| Ok(self.rows(page?)))
    }

    /// Like [`Self::pages`], but yields the rows one by one. For a search that usually ends early.
    pub fn rows_under(
        self,
        rows: &dyn Rows,
        prefix: impl PrefixOf<K::Parts>,
        size: usize,
    ) -> impl Iterator<Item = Result<Row<K, V>, RowsError>> {
        self.pages(rows, prefix, None, size).flat_map(|page| match page {
            Ok(page) => page.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        })
    }

    /// Decodes every value under `prefix`. Only for few rows; many are read in [`Self::pages`].
    pub fn values(self, rows: &dyn Rows, prefix: impl PrefixOf<K::Parts>) -> Result<Vec<V>, RowsError> {
        let mut values = Vec::new();
        for (_, value) in rows.scan(self.id(), &self.start_of(prefix), None, usize::MAX)? {
            values.push(decode(&value)?);
        }
        Ok(values)
    }

    /// The stored form of a key. As a cursor, it continues a scan after that key.
    pub fn key_bytes(self, key: impl AsKey<K>) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(KEY_CAPACITY);
        key.write(&mut bytes);
        bytes
    }

    /// The stored form of a prefix. As a cursor, it precedes all longer keys that begin with it.
    pub fn start_of(self, prefix: impl PrefixOf<K::Parts>) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(KEY_CAPACITY);
        prefix.write_prefix(&mut bytes);
        bytes
    }

    /// A cursor that skips all keys under `prefix`. The next part of the key must never begin with the byte 255, which
    /// is true of texts and digests.
    pub fn end_of(self, prefix: impl PrefixOf<K::Parts>) -> Vec<u8> {
        let mut bytes = self.start_of(prefix);
        bytes.push(u8::MAX);
        bytes
    }

    /// Gives this table's types to a row that was read by its [`Self::id`].
    pub fn row(self, (key, value): RawRow) -> Row<K, V> {
        Row { table: self, key, value }
    }

    /// Like [`Self::row`], for the result of a scan.
    pub fn rows(self, raw_rows: Vec<RawRow>) -> Vec<Row<K, V>> {
        let mut rows = Vec::with_capacity(raw_rows.len());
        for raw in raw_rows {
            rows.push(self.row(raw));
        }
        rows
    }
}

fn decode<V: Value>(bytes: &[u8]) -> Result<V, RowsError> {
    V::from_bytes(bytes).map_err(RowsError::new)
}

/// A row that a scan has found. Its key and value are decoded on request, because many scans need only one or neither.
///
/// A row is accepted in place of its key, as in `TAGS.delete(rows, &row)`.
pub struct Row<K, V> {
    table: Table<K, V>,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl<K: Key, V: Value> Row<K, V> {
    /// Decodes the key.
    pub fn key(&self) -> Result<K, RowsError> {
        Ok(self.try_key().ok_or(InvalidKey(self.table.id()))?)
    }

    /// Decodes the key in a table that has two kinds of rows. Returns `None` for a row of the other kind.
    pub fn try_key(&self) -> Option<K> {
        let mut bytes = self.key.as_slice();
        let key = K::read(&mut bytes)?;
        bytes.is_empty().then_some(key)
    }

    /// Decodes the value.
    pub fn value(&self) -> Result<V, RowsError> {
        decode(&self.value)
    }

    /// The stored form of the key.
    pub fn key_bytes(&self) -> &[u8] {
        &self.key
    }

    /// The stored form of the value.
    pub fn value_bytes(&self) -> &[u8] {
        &self.value
    }

    /// The cursor that continues a scan after this row.
    pub fn into_cursor(self) -> Vec<u8> {
        self.key
    }
}

impl<K, V> AsKey<K> for Row<K, V> {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.key);
    }
}

//! Holds writes back, so that a command can be refused after it has seen its own result.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound;

use crate::rows::{RawRow, Rows, RowsError, RowsMut};
use crate::table::TableId;

/// Finding a row costs about as much as decoding this many bytes.
const ROW_COST: usize = 64;

/// The new value of each written row. `None` stands for a deletion.
#[derive(Default)]
pub(crate) struct Writes(BTreeMap<(TableId, Vec<u8>), Option<Vec<u8>>>);

impl Writes {
    pub(crate) fn keys(&self) -> impl Iterator<Item = (TableId, &[u8])> {
        self.0.keys().map(|(table, key)| (*table, key.as_slice()))
    }

    pub(crate) fn store(&self, rows: &mut dyn RowsMut) -> Result<(), RowsError> {
        for ((table, key), value) in &self.0 {
            match value {
                Some(value) => rows.put(*table, key, value)?,
                None => rows.delete(*table, key)?,
            }
        }
        Ok(())
    }
}

/// Rows as they would be after some writes.
pub(crate) struct Overlay<'a> {
    stored: &'a dyn Rows,
    writes: Writes,
    work: Cell<usize>,
}

impl<'a> Overlay<'a> {
    pub(crate) fn new(stored: &'a dyn Rows) -> Self {
        Self { stored, writes: Writes::default(), work: Cell::new(0) }
    }

    /// A measure for the cost of the reads so far, in bytes.
    pub(crate) fn work(&self) -> usize {
        self.work.get()
    }

    fn count(&self, value: &[u8]) {
        self.work.update(|work| work + ROW_COST + value.len());
    }

    pub(crate) fn into_writes(self) -> Writes {
        self.writes
    }
}

impl Rows for Overlay<'_> {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        let value = match self.writes.0.get(&(table, key.to_vec())) {
            Some(value) => value.clone(),
            None => self.stored.get(table, key)?,
        };
        self.count(value.as_deref().unwrap_or_default());
        Ok(value)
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
        let written = self.writes.0.range((start, Bound::Unbounded));
        let written = written.take_while(|((row_table, key), _)| *row_table == table && key.starts_with(prefix));

        // Each deletion may hide one of the stored rows.
        let deletions = written.clone().filter(|(_, value)| value.is_none()).count();
        let mut stored =
            self.stored.scan(table, prefix, after, limit.saturating_add(deletions))?.into_iter().peekable();

        let mut rows = Vec::new();
        for ((_, key), value) in written {
            if rows.len() >= limit {
                break;
            }
            rows.extend(std::iter::from_fn(|| stored.next_if(|(other, _)| other < key)));
            stored.next_if(|(other, _)| other == key);
            rows.extend(value.clone().map(|value| (key.clone(), value)));
        }
        rows.extend(stored);
        rows.truncate(limit);

        for (_, value) in &rows {
            self.count(value);
        }
        Ok(rows)
    }
}

impl RowsMut for Overlay<'_> {
    fn put(&mut self, table: TableId, key: &[u8], value: &[u8]) -> Result<(), RowsError> {
        self.writes.0.insert((table, key.to_vec()), Some(value.to_vec()));
        Ok(())
    }

    fn delete(&mut self, table: TableId, key: &[u8]) -> Result<(), RowsError> {
        self.writes.0.insert((table, key.to_vec()), None);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::MemoryRows;

    #[test]
    fn a_scan_sees_what_the_writes_would_store() {
        let table = TableId::Links;
        let mut stored = MemoryRows::default();
        for key in [1, 2, 3, 5, 7, 8] {
            stored.put(table, &[key], b"old").unwrap();
        }

        let mut overlay = Overlay::new(&stored);
        let mut expected = stored.clone();
        for rows in [&mut overlay as &mut dyn RowsMut, &mut expected] {
            for key in [0, 3, 4, 9] {
                rows.put(table, &[key], b"new").unwrap();
            }
            for key in [1, 2, 6, 7] {
                rows.delete(table, &[key]).unwrap();
            }
        }

        for after in (0..10).map(|key| Some(vec![key])).chain([None]) {
            for limit in 1..8 {
                let scan = |rows: &dyn Rows| rows.scan(table, &[], after.as_deref(), limit).unwrap();
                assert_eq!(scan(&overlay), scan(&expected), "{limit} rows after {after:?}");
            }
        }
    }
}

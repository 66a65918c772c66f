//! Previews of cleanups: runs their steps on rows that are discarded afterwards.
//!
//! A second implementation of the selection would sooner or later differ from the first one.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Bound;

use roadstead_proto::cache::cleanup_preview::{Preview, PreviewQuery, PreviewedImage};
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::cache::object::StoredObject;
use roadstead_proto::configuration::registry::{GroupId, RegionId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::metadata::outcome::{CleanupProgress, Outcome};

use super::cleanup_runs;
use crate::rows::{Row, Rows, RowsError, RowsMut, load, load_all};
use crate::stored::references;
use crate::table::{self, Table, id_key};
use crate::{ApplyError, Context};

/// Most steps of a cleanup that a preview examines: some 20,000 entries.
const PREVIEW_STEPS_MAX: usize = 20;
/// Most repositories that are examined for one object.
const REFERENCES_MAX: usize = 1000;
/// Most images in a preview.
const PREVIEWED_IMAGES_MAX: usize = 100;

/// What a cleanup would remove from the state of `revision`.
pub(crate) fn preview(rows: &dyn Rows, query: &PreviewQuery, revision: Revision) -> Result<Preview, RowsError> {
    let mut changed = ChangedRows { rows, changes: BTreeMap::new() };
    let mut counters = crate::read::counters(rows)?;
    counters.now = query.at;
    let revision = Revision(revision.0.saturating_add(1));
    let rows = &mut changed;
    let changes = Vec::new();
    let mut context = Context { rows, revision, counters, changes, quota: None, may_open_shared_upstreams: false };
    let is_complete = match run(&mut context, query) {
        Ok(is_complete) => is_complete,
        // The group does not exist.
        Err(ApplyError::Refused(_)) => true,
        Err(ApplyError::Rows(error)) => return Err(error),
    };
    let removed = changed.content_lost_by(query.group, &query.region)?;
    Ok(Preview { is_complete, ..changed.summed(removed)? })
}

/// Returns whether the cleanup is complete.
fn run(context: &mut Context<'_>, &PreviewQuery { group, keep, .. }: &PreviewQuery) -> Result<bool, ApplyError> {
    // The preview is independent of a cleanup that is running.
    context.rows.delete(Table::Cleanups, &id_key(group.0))?;
    let Outcome::Cleaned(CleanupProgress { run, .. }) = cleanup_runs::begin(context, group, Some(keep))? else {
        return Ok(true);
    };
    for _ in 0..PREVIEW_STEPS_MAX {
        if matches!(cleanup_runs::step(context, group, run, context.counters.now, true)?, Outcome::Cleaned(step) if step.is_complete)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// One of the repositories that had an object, and the size of the object.
type RemovedObject = (EntryRef, u64);

/// Rows with changes that are never written.
struct ChangedRows<'a> {
    rows: &'a dyn Rows,
    /// New values; `None` for removed rows.
    changes: BTreeMap<Table, BTreeMap<Vec<u8>, Option<Vec<u8>>>>,
}

impl ChangedRows<'_> {
    fn removed_keys(&self, table: Table) -> impl Iterator<Item = &Vec<u8>> {
        let changes = self.changes.get(&table).into_iter().flatten();
        changes.filter(|(_, value)| value.is_none()).map(|(key, _)| key)
    }

    /// The content to which a group loses access. If another group has it too, its object stays, but the members of a group must not
    /// learn that from a preview.
    fn content_lost_by(&self, group: GroupId, region: &RegionId) -> Result<Vec<RemovedObject>, RowsError> {
        let upstreams: Vec<Upstream> = load_all(self, Table::Upstreams, &[])?;
        let is_own = |entry: &EntryRef| upstreams.iter().any(|one| one.id == entry.upstream && one.group == group);
        let mut removed = Vec::new();
        let mut examined = HashSet::new();
        for key in self.removed_keys(Table::ContentAccess) {
            let entry = table::entry_of_content_key(key).ok_or_else(|| RowsError::invalid_key(Table::ContentAccess))?;
            let Reference::Digest(digest) = entry.reference else { continue };
            if !examined.insert(digest) || references::of_digest(self, &digest, REFERENCES_MAX)?.iter().any(is_own) {
                continue;
            }
            let object: Option<StoredObject> = load(self.rows, Table::Objects, &table::location_key(&digest, region))?;
            removed.extend(object.map(|object| (entry, object.size)));
        }
        Ok(removed)
    }

    fn summed(&self, objects: Vec<RemovedObject>) -> Result<Preview, RowsError> {
        let mut preview = Preview::default();
        for table in [Table::Tags, Table::ContentAccess] {
            for key in self.removed_keys(table) {
                preview.entries += u64::from(self.rows.get(table, key)?.is_some());
            }
        }
        let mut images: HashMap<(UpstreamId, RepositoryName), u64> = HashMap::new();
        for (entry, size) in objects {
            preview.objects += 1;
            preview.bytes = preview.bytes.saturating_add(size);
            *images.entry((entry.upstream, entry.repository)).or_default() += size;
        }
        let image = |((upstream, repository), bytes)| PreviewedImage { upstream, repository, bytes };
        preview.images = images.into_iter().map(image).collect();
        preview.images.sort_by(|one, other| {
            let order = |image: &PreviewedImage| (image.upstream, image.repository.as_str().to_owned());
            other.bytes.cmp(&one.bytes).then_with(|| order(one).cmp(&order(other)))
        });
        preview.images.truncate(PREVIEWED_IMAGES_MAX);
        Ok(preview)
    }
}

impl Rows for ChangedRows<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        match self.changes.get(&table).and_then(|changes| changes.get(key)) {
            Some(value) => Ok(value.clone()),
            None => self.rows.get(table, key),
        }
    }

    fn scan(&self, table: Table, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, RowsError> {
        let Some(changes) = self.changes.get(&table) else { return self.rows.scan(table, prefix, after, limit) };
        let mut found = Vec::new();
        let mut after = after.map(<[u8]>::to_vec);
        // Stored rows are read in pages, because some of them may be removed.
        loop {
            let page = self.rows.scan(table, prefix, after.as_deref(), limit)?;
            let end = if page.len() < limit { None } else { page.last().map(|(key, _)| key.clone()) };
            let start = match &after {
                Some(after) if after.as_slice() >= prefix => Bound::Excluded(after.clone()),
                _ => Bound::Included(prefix.to_vec()),
            };
            let changed = changes.range((start, end.clone().map_or(Bound::Unbounded, Bound::Included)));
            let changed = changed.take_while(|(key, _)| key.starts_with(prefix));
            let mut merged: BTreeMap<Vec<u8>, Option<Vec<u8>>> =
                page.into_iter().map(|(key, value)| (key, Some(value))).collect();
            merged.extend(changed.map(|(key, value)| (key.clone(), value.clone())));
            found.extend(merged.into_iter().filter_map(|(key, value)| Some((key, value?))));
            if end.is_none() || found.len() >= limit {
                found.truncate(limit);
                return Ok(found);
            }
            after = end;
        }
    }
}

impl RowsMut for ChangedRows<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), RowsError> {
        self.changes.entry(table).or_default().insert(key.to_vec(), Some(value.to_vec()));
        Ok(())
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), RowsError> {
        self.changes.entry(table).or_default().insert(key.to_vec(), None);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Default)]
    struct MapRows(BTreeMap<Vec<u8>, Vec<u8>>);

    impl Rows for MapRows {
        fn get(&self, _: Table, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
            Ok(self.0.get(key).cloned())
        }

        fn scan(&self, _: Table, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, RowsError> {
            let rows = self.0.iter().filter(|(key, _)| key.starts_with(prefix));
            let rows = rows.filter(|(key, _)| after.is_none_or(|after| key.as_slice() > after));
            Ok(rows.take(limit).map(|(key, value)| (key.clone(), value.clone())).collect())
        }
    }

    proptest! {
        /// Rows with pending changes read like rows to which the changes were applied.
        #[test]
        fn changes_are_visible_to_every_read(
            stored in prop::collection::btree_map(prop::collection::vec(0..3_u8, 0..4), any::<u8>(), 0..20),
            changes in prop::collection::vec((prop::collection::vec(0..3_u8, 0..4), any::<Option<u8>>()), 0..20),
            prefix in prop::collection::vec(0..3_u8, 0..3),
            after in prop::option::of(prop::collection::vec(0..3_u8, 0..4)),
            limit in 1..10_usize,
        ) {
            let stored = MapRows(stored.into_iter().map(|(key, value)| (key, vec![value])).collect());
            let mut applied = MapRows(stored.0.clone());
            let mut changed = ChangedRows { rows: &stored, changes: BTreeMap::new() };
            for (key, value) in changes {
                match value {
                    Some(value) => {
                        changed.put(Table::Tags, &key, &[value]).unwrap();
                        applied.0.insert(key, vec![value]);
                    }
                    None => {
                        changed.delete(Table::Tags, &key).unwrap();
                        applied.0.remove(&key);
                    }
                }
            }
            let read = |rows: &dyn Rows| rows.scan(Table::Tags, &prefix, after.as_deref(), limit).unwrap();
            prop_assert_eq!(read(&changed), read(&applied));
            prop_assert_eq!(changed.get(Table::Tags, &prefix).unwrap(), applied.get(Table::Tags, &prefix).unwrap());
        }
    }
}

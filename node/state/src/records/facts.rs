//! Stores the facts about digests: when each was first seen, confirmed and used, and which checks it has passed.
//!
//! A row is created when a manifest is fetched, pulled or queued for a check. It outlives the eviction of the manifest
//! for as long as the image is in use, so that a node can pull the image of a long-running pod again.

use std::time::Duration;

use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::records::facts::{DigestRecord, FactsCount, FactsKey, IN_USE, Pass, PassesChanged};
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record as _;

use super::checks;
use crate::read::facts::{count, covering_indexes, record};
use crate::rows::{InvalidKey, RowsError, store};
use crate::table::{self, TableId, id_key};
use crate::{ApplyError, Context, read};

/// A use is recorded at most this often, so that a popular image does not cause a write with every report.
const USE_INTERVAL: Duration = Duration::from_hours(1);
/// The most indexes that the row of a platform remembers.
const REMEMBERED_INDEXES: usize = 4;
/// The most tags that the row of a digest remembers.
const REMEMBERED_TAGS: usize = 8;
/// A group that is close to its limit keeps the rows of unserved digests for this long, so that their checks can end.
const UNSERVED_KEPT: Duration = Duration::from_hours(1);

/// A repository at an upstream, as one group names it.
pub(crate) struct NamedRepository<'a> {
    pub(crate) group: GroupId,
    pub(crate) name: &'a FullName,
    pub(crate) upstream: UpstreamId,
    pub(crate) repository: &'a RepositoryName,
}

impl NamedRepository<'_> {
    pub(crate) fn key(&self, digest: Digest) -> FactsKey {
        FactsKey { group: self.group, name: self.name.clone(), digest }
    }
}

/// Changes the row of a digest, and creates it if necessary. Returns `false`, without a change, if the group has no room
/// for another row.
pub(crate) fn update(
    context: &mut Context<'_>,
    place: &NamedRepository<'_>,
    digest: Digest,
    change: impl FnOnce(&mut DigestRecord),
) -> Result<bool, RowsError> {
    let key = place.key(digest);
    let mut row = match record(context.rows, &key)? {
        Some(row) => row,
        None => {
            let count = count(context.rows, place.group)?;
            if count.is_full() {
                return Ok(false);
            }
            store_count(context, place.group, FactsCount { rows: count.rows + 1, ..count })?;

            // Another group may have cached the manifest through a shared upstream.
            let cached_at = read::facts::cached_at(context.rows, place.upstream, place.repository, &digest)?;
            DigestRecord::new(place.upstream, place.repository.clone(), cached_at.unwrap_or(context.counters.now))
        }
    };

    if place.upstream != UpstreamId(0) {
        row.upstream = place.upstream;
        row.repository = place.repository.clone();
    }
    change(&mut row);
    store(context.rows, TableId::DigestFacts, &table::facts_key(&key), &row)?;
    Ok(true)
}

fn store_count(context: &mut Context<'_>, group: GroupId, count: FactsCount) -> Result<(), RowsError> {
    if count.rows == 0 {
        return context.rows.delete(TableId::DigestFacts, &id_key(group.0));
    }
    store(context.rows, TableId::DigestFacts, &id_key(group.0), &count)
}

/// Records that an upstream has just delivered or confirmed a manifest for a group.
pub(crate) fn record_seen(
    context: &mut Context<'_>,
    group: GroupId,
    upstream: &Upstream,
    repository: &RepositoryName,
    digest: Digest,
) -> Result<(), RowsError> {
    let now = context.counters.now;
    let name = upstream.full_name(group, repository);
    let place = NamedRepository { group, name: &name, upstream: upstream.id, repository };
    update(context, &place, digest, |row| row.confirmed_at = now).map(drop)
}

/// Records that a client has pulled a manifest. The indexes that cover a platform stay in use with it.
pub(crate) fn record_use(
    context: &mut Context<'_>,
    place: &NamedRepository<'_>,
    digest: Digest,
    tag: Option<Tag>,
    at: Timestamp,
) -> Result<(), RowsError> {
    let known = record(context.rows, &place.key(digest))?;
    let is_new =
        |tag: &Tag| known.as_ref().is_none_or(|row| row.tags.len() < REMEMBERED_TAGS && !row.tags.contains(tag));
    let new_tag = tag.filter(is_new);
    let is_recent = |row: &DigestRecord| row.last_used_at > Timestamp(0) && at.since(row.last_used_at) < USE_INTERVAL;
    if new_tag.is_none() && known.as_ref().is_some_and(is_recent) {
        return Ok(());
    }

    let is_first_use = known.as_ref().is_none_or(|row| row.first_used_at == Timestamp(0));
    let remembered = known.map(|row| row.indexes).unwrap_or_default();
    let mut indexes = covering_indexes(context.rows, place, &[place.upstream], digest, &remembered)?;
    indexes.truncate(REMEMBERED_INDEXES);
    for index in &indexes {
        update(context, place, *index, |row| row.platform_used_at = row.platform_used_at.max(at))?;
    }

    update(context, place, digest, |row| {
        if is_first_use {
            row.first_used_at = at;
        }
        row.last_used_at = row.last_used_at.max(at);
        row.tags.extend(new_tag);
        row.indexes = indexes;
    })?;

    if is_first_use {
        checks::baseline::first_served(context, &place.key(digest))?;
    }
    Ok(())
}

/// Replaces the passes that a digest has for one check. Its row exists, because the check was queued.
pub(crate) fn replace_passes(
    context: &mut Context<'_>,
    key: FactsKey,
    check: &str,
    passes: Vec<Pass>,
) -> Result<(), RowsError> {
    let mut row = record(context.rows, &key)?.ok_or(InvalidKey(TableId::DigestFacts))?;
    row.passed.retain(|pass| pass.check.as_str() != check);
    row.passed.extend(passes);

    store(context.rows, TableId::DigestFacts, &table::facts_key(&key), &row)?;
    announce(context, key, row.passed);
    Ok(())
}

/// A command announces only a digest's final passes, because gateways apply one announcement for each revision.
fn announce(context: &mut Context<'_>, key: FactsKey, passed: Vec<Pass>) {
    context.changes.retain(|change| !matches!(&change.kind, Changed::Passes(earlier) if earlier.key == key));
    context.changed(Changed::Passes(PassesChanged { key, passed, revision: context.revision }));
}

/// Removes a row with the runs of its checks.
fn remove(context: &mut Context<'_>, key: FactsKey, row: &DigestRecord) -> Result<(), RowsError> {
    context.rows.delete(TableId::DigestFacts, &table::facts_key(&key))?;
    checks::remove_runs(context, &key)?;

    let count = count(context.rows, key.group)?;
    store_count(context, key.group, FactsCount { rows: count.rows.saturating_sub(1), ..count })?;
    if !row.passed.is_empty() {
        announce(context, key, Vec::new());
    }
    Ok(())
}

/// Removes the row of a digest that was never served and has passed no check. Returns whether it did.
pub(super) fn remove_if_unused(context: &mut Context<'_>, key: FactsKey) -> Result<bool, RowsError> {
    let Some(row) = record(context.rows, &key)? else { return Ok(false) };
    if row.was_served() || !row.passed.is_empty() {
        return Ok(false);
    }

    remove(context, key, &row)?;
    Ok(true)
}

/// Removes a row if its group is gone, or if its manifest is neither cached, nor new, nor in use. Returns whether it did.
pub(crate) fn remove_if_expired(
    context: &mut Context<'_>,
    key: &[u8],
    value: &[u8],
    now: Timestamp,
) -> Result<bool, RowsError> {
    let Some(key) = table::parse_facts_key(key) else { return Ok(false) };
    let row = DigestRecord::decode(value)?;

    let is_needed = row.is_in_use(now)
        || now.since(row.first_seen_at) <= IN_USE
        || !read::references(context.rows, &key.digest, 1)?.is_empty();
    if is_needed && context.rows.contains(TableId::Groups, &id_key(key.group.0))? {
        return Ok(false);
    }

    remove(context, key, &row)?;
    Ok(true)
}

/// Sets the limit of a group. While more than four fifths of it are used, removes the rows of digests that were never
/// served. Each call examines one batch.
pub(crate) fn limit(
    context: &mut Context<'_>,
    group: GroupId,
    limit: u64,
    after: Option<&[u8]>,
) -> Result<Outcome, ApplyError> {
    let count = count(context.rows, group)?;
    store_count(context, group, FactsCount { limit, ..count })?;
    if count.rows <= limit - limit / 5 {
        return Ok(Outcome::UnusedDropped { next: None });
    }

    let mut batch = context.rows.scan(TableId::DigestFacts, &id_key(group.0), after, limits::REMOVAL_STEP)?;
    for (key, value) in &batch {
        let Some(key) = table::parse_facts_key(key) else { continue };
        let row = DigestRecord::decode(value)?;
        if !row.was_served() && context.counters.now.since(row.first_seen_at) > UNSERVED_KEPT {
            remove(context, key, &row)?;
        }
    }

    let next = if batch.len() == limits::REMOVAL_STEP { batch.pop().map(|(key, _)| key) } else { None };
    Ok(Outcome::UnusedDropped { next })
}

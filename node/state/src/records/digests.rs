//! Tracks which digests are in use, and removes the others. Both concern a digest's facts as well as its checks.
//!
//! The facts outlive the eviction of the manifest for as long as the image is in use, so that a node can pull the image
//! of a long-running pod again.

use std::time::Duration;

use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Tag;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::facts::{DigestRecord, FactsCount, FactsKey, IN_USE, REMEMBERED_TAGS};
use roadstead_proto::time::Timestamp;

use super::checks::{baseline, runs};
use super::facts;
use super::pull_indexes::{self, PulledImage};
use crate::read::facts::{NamedRepository, count, covering_indexes, record};
use crate::rows::{Rows, RowsError};
use crate::table::{DIGEST_FACTS, GROUPS, Row};
use crate::{ApplyError, Context, read};

/// A use is recorded at most this often, so that a popular image does not cause a write with every report.
const USE_INTERVAL: Duration = Duration::from_hours(1);
/// The most indexes that the row of a platform remembers.
const REMEMBERED_INDEXES: usize = 4;
/// A group that is close to its limit keeps the rows of unserved digests for this long, so that their checks can end.
const UNSERVED_KEPT: Duration = Duration::from_hours(1);

/// Records that a client has pulled a manifest. The indexes that cover a platform stay in use with it.
pub(crate) fn record_use(
    context: &mut Context<'_>,
    place: &NamedRepository<'_>,
    upstream: UpstreamId,
    digest: Digest,
    tag: Option<Tag>,
    at: Timestamp,
) -> Result<(), RowsError> {
    let known = record(context.rows, &place.key(digest))?;
    let is_new =
        |tag: &Tag| known.as_ref().is_none_or(|row| row.tags.len() < REMEMBERED_TAGS && !row.tags.contains(tag));
    let new_tag = tag.filter(is_new);
    let is_recent = |row: &DigestRecord| row.last_used_at.is_some_and(|used_at| at.since(used_at) < USE_INTERVAL);
    if new_tag.is_none() && known.as_ref().is_some_and(is_recent) {
        return Ok(());
    }

    let is_first_use = known.as_ref().is_none_or(|row| row.first_used_at.is_none());
    let remembered = known.map(|row| row.indexes).unwrap_or_default();
    let mut indexes = covering_indexes(context.rows, place, &[upstream], digest, &remembered)?;
    indexes.truncate(REMEMBERED_INDEXES);
    for index in &indexes {
        facts::update(context, place, Some(upstream), *index, |row| {
            row.platform_used_at = row.platform_used_at.max(Some(at))
        })?;
    }

    facts::update(context, place, Some(upstream), digest, |row| {
        if is_first_use {
            row.first_used_at = Some(at);
        }
        row.last_used_at = row.last_used_at.max(Some(at));
        row.tags.extend(new_tag);
        row.indexes = indexes;
    })?;

    if is_first_use {
        baseline::first_served(context, &place.key(digest))?;
    }
    Ok(())
}

/// Removes a row if its group is gone, or if its manifest is neither cached, nor new, nor in use. Returns whether it did.
pub(crate) fn remove_if_expired(
    context: &mut Context<'_>,
    stored: &Row<FactsKey, DigestRecord>,
    now: Timestamp,
) -> Result<bool, RowsError> {
    let Some(key) = stored.try_key() else { return Ok(false) };
    let row = stored.value()?;

    let is_needed = row.is_in_use(now)
        || now.since(row.first_seen_at) <= IN_USE
        || !read::references(context.rows, &key.digest, 1)?.is_empty()
        || is_in_pulled_index(context.rows, &key, &row, now)?;
    if is_needed && GROUPS.contains(context.rows, key.group)? {
        return Ok(false);
    }

    runs::remove_with_facts(context, key, &row)?;
    Ok(true)
}

/// Clients that only revalidate an index never pull its platforms, but the findings of its scan are stored with those.
fn is_in_pulled_index(rows: &dyn Rows, key: &FactsKey, row: &DigestRecord, now: Timestamp) -> Result<bool, RowsError> {
    let platform = PulledImage { group: key.group, repository: row.repository.clone(), digest: key.digest };
    pull_indexes::is_in_pulled_index(rows, &platform, now)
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
    facts::store_count(context, group, FactsCount { limit, ..count })?;
    if count.rows <= limit - limit / 5 {
        return Ok(Outcome::UnusedDropped { next: None });
    }

    let mut batch = DIGEST_FACTS.scan(context.rows, (group,), after, limits::REMOVAL_STEP)?;
    for stored in &batch {
        let Some(key) = stored.try_key() else { continue };
        let row = stored.value()?;
        let now = context.counters.now;
        if !row.was_served()
            && now.since(row.first_seen_at) > UNSERVED_KEPT
            && !is_in_pulled_index(context.rows, &key, &row, now)?
        {
            runs::remove_with_facts(context, key, &row)?;
        }
    }

    let next = if batch.len() == limits::REMOVAL_STEP { batch.pop().map(Row::into_cursor) } else { None };
    Ok(Outcome::UnusedDropped { next })
}

//! Stores the facts about digests: when each was first seen, confirmed and used, and which checks it has passed.
//!
//! A row is created when a manifest is fetched, pulled or queued for a check. [`super::digests`] decides how long it
//! is kept.

use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::metadata::outcome::Changed;
use roadstead_proto::records::facts::{DigestRecord, FactsCount, FactsKey, Pass, PassesChanged};

use super::scan_coverage;
use crate::read::facts::{NamedRepository, count, record};
use crate::rows::{InvalidKey, RowsError};
use crate::table::{DIGEST_FACTS, FACTS_COUNTS};
use crate::{Context, read};

/// Changes the row of a digest, and creates it if necessary. Returns `false`, without a change, if the group has no room
/// for another row. `upstream` is where the digest was fetched or used, if it was.
pub(crate) fn update(
    context: &mut Context<'_>,
    place: &NamedRepository<'_>,
    upstream: Option<UpstreamId>,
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
            let cached_at = match upstream {
                Some(upstream) => read::facts::cached_at(context.rows, upstream, place.repository, &digest)?,
                None => None,
            };
            DigestRecord::new(upstream, place.repository.clone(), cached_at.unwrap_or(context.counters.now))
        }
    };

    if upstream.is_some() {
        row.upstream = upstream;
        row.repository = place.repository.clone();
    }
    let use_before = scan_coverage::use_of(&row);
    change(&mut row);
    DIGEST_FACTS.put(context.rows, &key, &row)?;

    if scan_coverage::use_of(&row) != use_before {
        scan_coverage::update(context, &key)?;
    }
    Ok(true)
}

pub(super) fn store_count(context: &mut Context<'_>, group: GroupId, count: FactsCount) -> Result<(), RowsError> {
    if count.rows == 0 {
        return FACTS_COUNTS.delete(context.rows, group);
    }
    FACTS_COUNTS.put(context.rows, group, &count)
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
    let place = NamedRepository { group, name: &name, repository };
    update(context, &place, Some(upstream.id), digest, |row| row.confirmed_at = Some(now)).map(drop)
}

/// Replaces the passes that a digest has for one check. Its row exists, because the check was queued.
pub(crate) fn replace_passes(
    context: &mut Context<'_>,
    key: FactsKey,
    check: &CheckName,
    passes: Vec<Pass>,
) -> Result<(), RowsError> {
    let mut row = record(context.rows, &key)?.ok_or(InvalidKey(DIGEST_FACTS.id()))?;
    let earlier = row.passed.extract_if(.., |pass| pass.check == *check);
    let since = earlier.map(|pass| pass.since).min().unwrap_or(context.counters.now);
    row.passed.extend(passes.into_iter().map(|pass| Pass { since, ..pass }));

    DIGEST_FACTS.put(context.rows, &key, &row)?;
    announce(context, key, row.passed);
    Ok(())
}

/// A command announces only a digest's final passes, because gateways apply one announcement for each revision.
fn announce(context: &mut Context<'_>, key: FactsKey, passed: Vec<Pass>) {
    context.changes.retain(|change| !matches!(&change.kind, Changed::Passes(earlier) if earlier.key == key));
    context.changed(Changed::Passes(PassesChanged { key, passed, revision: context.revision }));
}

/// Removes a row. The runs of its checks must have been removed, because they record their passes in it.
pub(super) fn remove(context: &mut Context<'_>, key: FactsKey, row: &DigestRecord) -> Result<(), RowsError> {
    DIGEST_FACTS.delete(context.rows, &key)?;
    scan_coverage::update(context, &key)?;

    let count = count(context.rows, key.group)?;
    store_count(context, key.group, FactsCount { rows: count.rows.saturating_sub(1), ..count })?;
    if !row.passed.is_empty() {
        announce(context, key, Vec::new());
    }
    Ok(())
}

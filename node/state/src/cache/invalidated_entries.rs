//! Removes invalid cache entries. An entry becomes invalid when its upstream is changed or deleted, or when the
//! upstream's cache is cleared.
//!
//! Invalidated entries are invisible at once. Their rows, and with them the references to stored objects, are removed in steps.

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::epoch::Epoch;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::Outcome;

use super::entry_index::{self, IndexPosition};
use super::removal;
use crate::table::{CONTENT_ACCESS, INDEXED, IndexKey};
use crate::{ApplyError, Context, read};

/// Removes the next batch of invalidated cache entries. No full scan is needed, because the index is ordered by
/// upstream and by cache generation (epoch).
pub(crate) fn drop_next(context: &mut Context<'_>) -> Result<Outcome, ApplyError> {
    let mut after: Option<Vec<u8>> = None;
    loop {
        let Some(row) = INDEXED.first(context.rows, (), after.as_deref())? else {
            return Ok(Outcome::InvalidatedDropped { entries: 0, is_complete: true });
        };

        let IndexKey { epoch, entry, .. } = row.key()?;
        let id = entry.upstream;
        let upstream = read::upstream(context.rows, id)?;
        if upstream.as_ref().is_none_or(|upstream| upstream.epoch != epoch) {
            return drop_group(context, (id, epoch), upstream.is_some());
        }
        after = Some(INDEXED.start_of((id, Epoch(epoch.0.saturating_add(1)))));
    }
}

fn drop_group(
    context: &mut Context<'_>,
    (upstream, epoch): (UpstreamId, Epoch),
    exists: bool,
) -> Result<Outcome, ApplyError> {
    let rows = INDEXED.scan(context.rows, (upstream, epoch), None, limits::REMOVAL_STEP)?;

    let mut removed = 0;
    let mut examined = 0;
    for row in &rows {
        if examined >= limits::REMOVAL_STEP {
            break;
        }

        removed += 1;
        let IndexKey { entry, created_at, .. } = row.key()?;
        let is_removed = match &entry.reference {
            // An invalidated tag keeps its row until the upstream is deleted. The row records that this upstream has
            // served the tag, which prevents an upstream with a lower priority from taking over the name.
            Reference::Tag(_) => !exists,
            // A digest stays if it has been downloaded again since, which gives its row a later epoch.
            Reference::Digest(digest) => {
                let key = (upstream, &entry.repository, digest);
                let access = CONTENT_ACCESS.get(context.rows, key)?;
                access.is_some_and(|access| access.upstream_epoch == epoch)
            }
        };
        if is_removed {
            examined += removal::remove(context, &entry, &[])?;
        }
        entry_index::remove(context, &entry, IndexPosition { epoch, created_at })?;
    }

    Ok(Outcome::InvalidatedDropped { entries: removed, is_complete: false })
}

//! Records which account has got which digest, within the [`bound`] of its group.

pub(crate) mod legacy;
pub(crate) mod pulls;

use std::collections::BTreeSet;

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::records::statistics::{PullerKey, PullerRow, StatisticsRow};
use roadstead_proto::time::Timestamp;

use super::{bound, digests};
use crate::read::facts::NamedRepository;
use crate::rows::RowsError;
use crate::{Context, read};

/// Adds a row of the series of digests.
///
/// `with_new_clients` collects the full names that an account has pulled under a digest or tag for the first time.
pub(super) fn record(
    context: &mut Context<'_>,
    group: GroupId,
    row: &StatisticsRow,
    with_new_clients: &mut BTreeSet<(GroupId, FullName)>,
) -> Result<(), RowsError> {
    let (Some(repository), Some(digest)) = (row.repository.clone(), row.digest) else {
        return bound::note_dropped(context, group);
    };

    let key = PullerKey {
        group,
        repository,
        digest,
        upstream: row.upstream,
        host: row.host.clone(),
        account: row.account.clone().unwrap_or_default(),
        tag: row.tag.clone(),
        rule: row.rule.clone(),
    };
    let puller = PullerRow { key, counts: row.counts };
    let is_new = if read::has_begun_migration(context.rows)? {
        pulls::add(context, &puller)?
    } else {
        legacy::add(context, &puller)?
    };

    // The pull may have found no room. What is in use must not depend on that.
    let at = row.counts.last_pulled_at.unwrap_or_default().min(context.counters.now);
    if !puller.key.is_refusal()
        && let Some(name) = record_use(context, &puller.key, at)?
        && is_new
    {
        with_new_clients.insert((group, name));
    }
    Ok(())
}

/// Returns the full name of the image, unless its upstream has been deleted.
fn record_use(context: &mut Context<'_>, puller: &PullerKey, at: Timestamp) -> Result<Option<FullName>, RowsError> {
    let Some(id) = puller.upstream else { return Ok(None) };
    let Some(upstream) = read::upstream(context.rows, id)? else { return Ok(None) };

    let name = upstream.full_name(puller.group, &puller.repository);
    let place = NamedRepository { group: puller.group, name: &name, repository: &puller.repository };
    digests::record_use(context, &place, id, puller.digest, puller.tag.clone(), at)?;
    Ok(Some(name))
}

//! Records which account has got which digest, within a limit on rows.

use std::collections::BTreeSet;

use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::team::ANONYMOUS;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::limits;
use roadstead_proto::records::statistics::{Counts, PullerCount, StatisticsRow};
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record as _;

use super::digests;
use crate::read::facts::NamedRepository;
use crate::rows::{Rows, RowsError, load, store};
use crate::table::{self, TableId};
use crate::{Context, read};

pub(crate) fn count(rows: &dyn Rows, group: u64) -> Result<PullerCount, RowsError> {
    Ok(load(rows, TableId::Pullers, &table::puller_count_key(group))?.unwrap_or_default())
}

fn change_count(context: &mut Context<'_>, group: u64, change: impl Fn(&mut PullerCount)) -> Result<(), RowsError> {
    for group in [0, group] {
        let mut count = count(context.rows, group)?;
        change(&mut count);
        store(context.rows, TableId::Pullers, &table::puller_count_key(group), &count)?;
    }
    Ok(())
}

/// Adds a row of the series of digests. A group may add a row only while it has fewer than remain free.
///
/// `with_new_clients` collects the full names that an account has pulled under a digest or tag for the first time.
pub(super) fn record(
    context: &mut Context<'_>,
    group: u64,
    row: &StatisticsRow,
    with_new_clients: &mut BTreeSet<(GroupId, FullName)>,
) -> Result<(), RowsError> {
    let now = context.counters.now.0;
    let dropped = |context| change_count(context, group, |count| count.dropped_at = now);
    let Ok(digest) = row.digest.parse() else { return dropped(context) };

    let key = table::puller_key(group, &digest, row);
    let known: Option<Counts> = load(context.rows, TableId::Pullers, &key)?;

    // This table may lose rows. What is in use must not depend on it.
    if !row.is_refusal()
        && let Some(name) = record_use(context, GroupId(group), digest, row)?
        && known.is_none()
    {
        with_new_clients.insert((GroupId(group), name));
    }

    if known.is_none() {
        let free = limits::PULLER_ROWS_MAX.saturating_sub(count(context.rows, 0)?.rows);
        // Anonymous clients can have any number of addresses, and refused requests any number of names. Neither may
        // displace the other rows.
        let limit = if row.account.starts_with(ANONYMOUS) || row.is_refusal() { free / 2 } else { free };
        if count(context.rows, group)?.rows >= limit {
            return dropped(context);
        }
        change_count(context, group, |count| count.rows += 1)?;
    }

    let mut counts = known.unwrap_or_default();
    counts.add(row.counts());
    counts.last_pulled_at = counts.last_pulled_at.min(now);
    store(context.rows, TableId::Pullers, &key, &counts)
}

/// Returns the full name of the image, unless its upstream has been deleted.
fn record_use(
    context: &mut Context<'_>,
    group: GroupId,
    digest: Digest,
    row: &StatisticsRow,
) -> Result<Option<FullName>, RowsError> {
    let Some(upstream) = read::upstream(context.rows, UpstreamId(row.upstream()))? else { return Ok(None) };
    let Ok(repository) = row.repository.parse() else { return Ok(None) };

    let name = upstream.full_name(group, &repository);
    let place = NamedRepository { group, name: &name, repository: &repository };
    let at = Timestamp(row.counts().last_pulled_at).min(context.counters.now);
    digests::record_use(context, &place, upstream.id, digest, row.tag.parse().ok(), at)?;
    Ok(Some(name))
}

/// Whether the sweep removes a row. If so, it is no longer counted.
pub(crate) fn expires(context: &mut Context<'_>, key: &[u8], value: &[u8], now: Timestamp) -> Result<bool, RowsError> {
    let Some(row) = table::puller_of_key(key) else { return Ok(false) };
    let has_expired = now.since(Timestamp(Counts::decode(value)?.last_pulled_at)) > limits::PULLERS_KEPT;
    if has_expired {
        change_count(context, row.group(), |count| count.rows = count.rows.saturating_sub(1))?;
    }
    Ok(has_expired)
}

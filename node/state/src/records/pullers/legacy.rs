//! The table of releases 0.1 and 0.2, which has one row for each variant of a pull. The entries that they have left in the
//! raft log must still write it, with their limits. The migration then empties it.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::team::ANONYMOUS;
use roadstead_proto::limits;
use roadstead_proto::records::statistics::{Counts, PullerKey, PullerRow};
use roadstead_proto::time::Timestamp;

use crate::Context;
use crate::records::bound;
use crate::rows::{Rows, RowsError};
use crate::table::{PULLER_COUNTS, PULLERS, PullerCountKey, Row};

/// The rows of all groups together. A group could add one only while it had fewer than remained free.
const ROWS_MAX: u64 = 10_000_000;

/// Returns whether the account had no such pull before.
pub(super) fn add(context: &mut Context<'_>, PullerRow { key, counts }: &PullerRow) -> Result<bool, RowsError> {
    let known = PULLERS.get(context.rows, key)?;
    if known.is_none() {
        let free = ROWS_MAX.saturating_sub(bound::count(context.rows, None)?.rows);
        let limit = if key.account.starts_with(ANONYMOUS) || key.is_refusal() { free / 2 } else { free };
        if bound::count(context.rows, Some(key.group))?.rows >= limit {
            bound::note_dropped(context, key.group)?;
            return Ok(true);
        }
        bound::add(context, key.group, 1)?;
    }

    let mut sum = known.unwrap_or_default();
    sum.add(*counts);
    sum.last_pulled_at = sum.last_pulled_at.map(|at| at.min(context.counters.now));
    PULLERS.put(context.rows, key, &sum)?;
    Ok(known.is_none())
}

/// The first rows of the table, after the counts that share it.
pub(crate) fn first_rows(rows: &dyn Rows, limit: usize) -> Result<Vec<Row<PullerKey, Counts>>, RowsError> {
    let last_count = PULLER_COUNTS.key_bytes(PullerCountKey(Some(GroupId(u64::MAX))));
    PULLERS.scan(rows, (), Some(&last_count), limit)
}

/// Whether the sweep removes a row. If so, it is no longer counted.
pub(crate) fn expires(
    context: &mut Context<'_>,
    row: &Row<PullerKey, Counts>,
    now: Timestamp,
) -> Result<bool, RowsError> {
    let Some(puller) = row.try_key() else { return Ok(false) };
    let has_expired = now.since(row.value()?.last_pulled_at.unwrap_or_default()) > limits::PULLERS_KEPT;
    if has_expired {
        bound::remove(context, puller.group, 1)?;
    }
    Ok(has_expired)
}

//! Counts the records of each group, and decides whether it has room for another.
//!
//! A record is a variant in the table of pulls, a row of one of its indexes, or a daily or weekly row of the per-image
//! statistics. Each has a limited size, so their number bounds the space that a group's clients can take on a node.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::limits;
use roadstead_proto::records::statistics::PullerCount;

use crate::Context;
use crate::rows::{Rows, RowsError};
use crate::table::{PULLER_COUNTS, PullerCountKey};

/// Decides up to which number of records a group gets another.
#[derive(Clone, Copy)]
pub(super) enum Importance {
    /// A pull of an authenticated client.
    Essential,
    /// Statistics, and what anyone can cause without end: the pulls of anonymous addresses, and refusals of any name.
    Dispensable,
}

/// The records that a group has, or that all groups have if `group` is `None`.
pub(crate) fn count(rows: &dyn Rows, group: Option<GroupId>) -> Result<PullerCount, RowsError> {
    Ok(PULLER_COUNTS.get(rows, PullerCountKey(group))?.unwrap_or_default())
}

pub(super) fn has_room(rows: &dyn Rows, group: GroupId, importance: Importance) -> Result<bool, RowsError> {
    let limit = match importance {
        Importance::Essential => limits::RECORDS_PER_GROUP_MAX,
        Importance::Dispensable => limits::RECORDS_PER_GROUP,
    };
    Ok(count(rows, Some(group))?.rows < limit)
}

pub(super) fn add(context: &mut Context<'_>, group: GroupId, records: u64) -> Result<(), RowsError> {
    change(context, group, |count| count.rows += records)
}

pub(super) fn remove(context: &mut Context<'_>, group: GroupId, records: u64) -> Result<(), RowsError> {
    change(context, group, |count| count.rows = count.rows.saturating_sub(records))
}

/// Notes that a pull has gone unrecorded, so that answers can say so.
pub(super) fn note_dropped(context: &mut Context<'_>, group: GroupId) -> Result<(), RowsError> {
    let now = context.counters.now;
    change(context, group, |count| count.dropped_at = Some(now))
}

fn change(context: &mut Context<'_>, group: GroupId, change: impl Fn(&mut PullerCount)) -> Result<(), RowsError> {
    for group in [None, Some(group)] {
        let mut count = count(context.rows, group)?;
        change(&mut count);
        PULLER_COUNTS.put(context.rows, PullerCountKey(group), &count)?;
    }
    Ok(())
}

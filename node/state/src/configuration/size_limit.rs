//! Size limits of the configuration. Every gateway reads the whole configuration in one message, so its size is limited, and no
//! group may use up the space of the others.
//!
//! The size is computed from the rows whenever something grows, and not stored. So it is always correct and the same on every
//! replica. This only reads the length of each row, while the change itself makes every gateway
//! read all rows.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::wire::{Record, group_of_row};

use crate::rows::{Rows, RowsError};
use crate::table::Table;
use crate::{ApplyError, Context};

/// The tables that make up the configuration.
const TABLES: [Table; 11] = [
    Table::Groups,
    Table::Registries,
    Table::Prefixes,
    Table::Upstreams,
    Table::Links,
    Table::Tokens,
    Table::SigningKeys,
    Table::CleanupPolicies,
    Table::IdentityProviders,
    Table::ClaimRules,
    Table::GitLab,
];

/// Overhead of a row in the message: the field number, and the length in at most four bytes.
const ROW_OVERHEAD: usize = 5;

/// Rows per scan.
const SCAN_SIZE: usize = 1000;

/// Sizes in bytes of the encoded message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ConfigurationSize {
    /// Size of the registries and upstreams of the queried group.
    pub group: u64,
    /// Size of the whole configuration.
    pub total: u64,
}

/// Computes the size of the configuration. It is never less than that of the encoded message.
///
/// # Errors
/// If the rows cannot be read.
pub fn configuration_size(rows: &(impl Rows + ?Sized), group: GroupId) -> Result<ConfigurationSize, RowsError> {
    let mut size = ConfigurationSize::default();
    for table in TABLES {
        let is_per_group = matches!(table, Table::Registries | Table::Upstreams);
        let mut after: Option<Vec<u8>> = None;
        loop {
            let chunk = rows.scan(table, &[], after.as_deref(), SCAN_SIZE)?;
            for (_, row) in &chunk {
                let length = (row.len() + ROW_OVERHEAD) as u64;
                size.total += length;
                if is_per_group && group_of_row(row).map_err(RowsError::new)? == group {
                    size.group += length;
                }
            }
            if chunk.len() < SCAN_SIZE {
                break;
            }
            after = chunk.into_iter().next_back().map(|(key, _)| key);
        }
    }
    Ok(size)
}

/// Refuses a row that replaces `before` if the configuration would become too large. A row that does not grow is never refused,
/// so that a full configuration can still be reduced.
pub(crate) fn check<R: Record>(
    context: &Context<'_>,
    group: Option<GroupId>,
    before: Option<&R>,
    after: &R,
) -> Result<(), ApplyError> {
    let Some(quota) = context.quota else { return Ok(()) };
    let length = |row: &R| row.encode().len() + ROW_OVERHEAD;
    let growth = length(after).saturating_sub(before.map_or(0, length)) as u64;
    if growth == 0 {
        return Ok(());
    }
    let size = configuration_size(context.rows, group.unwrap_or(GroupId(0)))?;
    if size.total + growth > quota.total {
        return Err(Refusal::ConfigurationFull(quota.total).into());
    }
    // A group has to leave as much space as it takes, so that other groups can still change theirs. Admins may use all of it.
    let free = quota.total - size.total;
    let group_limit = if quota.per_group < quota.total { quota.per_group.min(free) } else { quota.total };
    if group.is_some() && size.group + growth > group_limit {
        return Err(Refusal::GroupFull(group_limit).into());
    }
    Ok(())
}

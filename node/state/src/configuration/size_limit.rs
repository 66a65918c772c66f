//! Limits the size of the configuration, because every gateway loads all of it in one message. A second limit per group
//! (tenant) keeps one group from using up the space of the others.
//!
//! The size is not stored, but computed from the rows whenever the configuration grows. So it is always correct, and
//! the same on every replica. The computation only reads the length of each row, which is cheap compared with the
//! reload that each change causes on every gateway.
//!
//! Automatic upstreams do not count, so that pulls cannot take the room for a person's change. Their number is limited.

use std::collections::{BTreeMap, BTreeSet};

use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::decision::DigestDecision;
use roadstead_proto::configuration::hold::Hold;
use roadstead_proto::configuration::registry::{GroupId, Link};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::wire::{Record, group_of_row};

use crate::rows::{Rows, RowsError, raw_pages};
use crate::table::{Key as _, LINKS, TableId, UPSTREAMS};
use crate::{ApplyError, Context};

/// The tables that make up the configuration.
pub(crate) const TABLES: [TableId; 14] = [
    TableId::Groups,
    TableId::Pins,
    TableId::DigestDecisions,
    TableId::Holds,
    TableId::Registries,
    TableId::Prefixes,
    TableId::Upstreams,
    TableId::Links,
    TableId::Tokens,
    TableId::SigningKeys,
    TableId::CleanupPolicies,
    TableId::IdentityProviders,
    TableId::SignInRules,
    TableId::GitLab,
];

/// The bytes that each row adds to the protobuf message with the whole configuration: one for the field number, and at
/// most four for the length.
const ROW_OVERHEAD: usize = 5;

/// Rows per scan.
const SCAN_SIZE: usize = 1000;

/// The size of the configuration in bytes, when it is encoded as the message that gateways load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ConfigurationSize {
    /// Size of the rules, pins, decisions, holds, registries and upstreams of the queried group.
    pub group: u64,
    /// Size of the whole configuration.
    pub total: u64,
}

/// Computes the size of the configuration in bytes. Apart from automatic upstreams, the result is an upper bound for the
/// encoded message that gateways load.
///
/// # Errors
/// If the rows cannot be read.
pub fn configuration_size(rows: &dyn Rows, group: GroupId) -> Result<ConfigurationSize, RowsError> {
    Ok(ConfigurationSizes::measure(rows)?.of(group))
}

/// The [`ConfigurationSize`] of every group, from one pass over the rows.
#[derive(Debug, Default)]
pub(crate) struct ConfigurationSizes {
    pub(crate) groups: BTreeMap<GroupId, u64>,
    pub(crate) total: u64,
}

impl ConfigurationSizes {
    pub(crate) fn measure(rows: &dyn Rows) -> Result<Self, RowsError> {
        let mut automatic = BTreeSet::new();
        for link in LINKS.values(rows, ())?.into_iter().filter(Link::is_automatic) {
            automatic.insert((TableId::Links, LINKS.key_bytes(link.id)));
            automatic.insert((TableId::Upstreams, UPSTREAMS.key_bytes(link.upstream)));
        }

        let mut sizes = Self::default();
        for table in TABLES {
            for page in raw_pages(rows, table, Vec::new(), None, SCAN_SIZE) {
                for (key, row) in &page? {
                    if !automatic.is_empty() && automatic.contains(&(table, key.clone())) {
                        continue;
                    }

                    let mut length = (row.len() + ROW_OVERHEAD) as u64;
                    sizes.total += length;

                    let group = match table {
                        TableId::Groups | TableId::Pins => GroupId::read(&mut key.as_slice()),
                        TableId::Registries | TableId::Upstreams => Some(group_of_row(row)?),
                        TableId::DigestDecisions => {
                            let decision = DigestDecision::decode(row)?;
                            payer(decision.group, decision.only_in)
                        }
                        TableId::Holds => {
                            let hold = Hold::decode(row)?;
                            // Any group can add former pins to a hold of the company.
                            if hold.only_group().is_none() {
                                length = self::length(&hold.seen_by(None));
                            }
                            payer(hold.group, hold.only_in)
                        }
                        _ => None,
                    };
                    if let Some(group) = group {
                        *sizes.groups.entry(group).or_default() += length;
                    }
                }
            }
        }
        Ok(sizes)
    }

    /// Counts rows that have been added since the measurement.
    pub(super) fn add(&mut self, group: Option<GroupId>, growth: u64) {
        self.total += growth;
        if let Some(group) = group {
            *self.groups.entry(group).or_default() += growth;
        }
    }

    pub(crate) fn of(&self, group: GroupId) -> ConfigurationSize {
        ConfigurationSize { group: self.groups.get(&group).copied().unwrap_or(0), total: self.total }
    }
}

/// The group whose room a decision or hold of `group` takes. The company does not pay for the names of other groups.
pub(super) fn payer(group: Option<GroupId>, only_in: Option<GroupId>) -> Option<GroupId> {
    only_in.filter(|_| group == Some(GroupId::COMPANY)).or(group)
}

/// Fails if replacing the row `before` by `after` would make the configuration too large. A row that does not grow
/// always passes, so that a full configuration can still be reduced.
pub(crate) fn check<R: Record>(
    context: &Context<'_>,
    group: Option<GroupId>,
    before: Option<&R>,
    after: &R,
) -> Result<(), ApplyError> {
    check_growth(context, group, length(after).saturating_sub(before.map_or(0, length)))
}

pub(super) fn length(row: &impl Record) -> u64 {
    (row.encode().len() + ROW_OVERHEAD) as u64
}

pub(super) fn check_growth(context: &Context<'_>, group: Option<GroupId>, growth: u64) -> Result<(), ApplyError> {
    if growth == 0 || context.is_in_transaction() {
        return Ok(());
    }
    Ok(Room::measure(context)?.take(group, growth)?)
}

/// The room that the quota of a command leaves in the configuration.
pub(super) struct Room {
    quota: Option<ConfigurationQuota>,
    before: ConfigurationSizes,
    taken: ConfigurationSizes,
}

impl Room {
    pub(super) fn measure(context: &Context<'_>) -> Result<Self, RowsError> {
        let before = context.quota.map(|_| ConfigurationSizes::measure(context.rows)).transpose()?;
        Ok(Self { quota: context.quota, before: before.unwrap_or_default(), taken: ConfigurationSizes::default() })
    }

    /// Reserves `growth` bytes for a group, or for none.
    pub(super) fn take(&mut self, group: Option<GroupId>, growth: u64) -> Result<(), Refusal> {
        let Some(quota) = self.quota.filter(|_| growth > 0) else { return Ok(()) };

        let [size, taken] = [&self.before, &self.taken].map(|sizes| sizes.of(group.unwrap_or(GroupId(0))));
        if size.total + taken.total + growth > quota.total {
            return Err(Refusal::ConfigurationFull(quota.total));
        }

        let group_limit = group_limit(quota, size.total);
        if group.is_some() && size.group + taken.group + growth > group_limit {
            return Err(Refusal::GroupFull(group_limit));
        }

        self.taken.add(group, growth);
        Ok(())
    }
}

/// The limit on the size of a group, in a configuration of `total` bytes.
///
/// It is also limited to the space that is still free, so that some always remains for other groups. Admins are exempt
/// from that: their quota has `per_group` equal to `total`.
pub(crate) fn group_limit(quota: ConfigurationQuota, total: u64) -> u64 {
    let free = quota.total.saturating_sub(total);
    if quota.per_group < quota.total { quota.per_group.min(free) } else { quota.total }
}

//! Values of metadata rows that are not part of the configuration and not shown to clients.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::fleet::{FleetMember, Registration, Report};
use crate::cache::entry::ContentKind;
use crate::cache::lease::{GatewayId, SessionId};
use crate::configuration::registry::{GroupId, RegionId, UpstreamId};
use crate::day::Day;
use crate::epoch::{Epoch, FencingToken, Revision};
use crate::image::digest::Digest;
use crate::limits;
use crate::time::Timestamp;

/// The one row of `Table::Counters`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// The time of the last command, which the rows that it writes get.
    pub now: Timestamp,
    /// The last group id that was assigned.
    pub last_group: u64,
    pub last_registry: u64,
    pub last_upstream: u64,
    pub last_link: u64,
    pub last_token: u64,
    pub last_signing_key: u64,
    pub last_identity_provider: u64,
    pub last_claim_rule: u64,
    /// When the configuration last changed.
    pub configuration: Revision,
    /// The latest purge whose row was removed. Results of work that began before it are discarded, whatever their entry is.
    pub last_swept_purge: Epoch,
}

/// A row of `Table::Purges`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Purge {
    /// Results of work that began before this revision are discarded.
    pub epoch: Epoch,
    /// When the purge happened.
    pub at: Timestamp,
}

/// A row of `Table::Children`: all digests that one manifest names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Children(pub Vec<Digest>);

/// A row of `Table::EntryUses`: the last use of an entry that was not a download, including use through a manifest that names it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntryUse {
    /// The time of the last recorded use: at most [`crate::limits::LAST_USED_INTERVAL`] before the actual one. Zero if none was
    /// recorded.
    pub at: Timestamp,
    /// The groups that have used the entry in any way. Several only if its upstream is shared.
    pub groups: BTreeSet<GroupId>,
}

/// A row of `Table::Cleanups`: the progress of a cleanup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cleanup {
    /// Fencing token of the gateway that runs it.
    pub run: FencingToken,
    /// When the gateway last made progress.
    pub progress_at: Timestamp,
    /// The upstream being examined; those with lower ids are done.
    pub upstream: UpstreamId,
    /// The last index key that was examined.
    pub after: Option<Vec<u8>>,
    /// Entries removed.
    pub deleted_entries: u64,
    /// Their size in bytes.
    pub deleted_bytes: u64,
    /// How long unused entries are kept, if this differs from the policy.
    pub keep: Option<Duration>,
}

/// A row of `Table::Indexed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Indexed {
    /// Manifest or blob. The key does not tell them apart for a digest.
    pub kind: ContentKind,
    /// Number of descriptors that are stored for a manifest.
    pub descriptors: u32,
    /// The group in whose quota the entry counts, unless that group owns the upstream.
    pub other_group: Option<GroupId>,
}

impl Indexed {
    /// What the entry counts in a quota, in descriptors. They take rows too, also if their content is never cached.
    pub fn weight(&self) -> u64 {
        limits::DESCRIPTORS_PER_ENTRY + u64::from(self.descriptors)
    }
}

/// A row of `Table::EntryCounts`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryCount {
    /// The epoch of the upstream in which the entries were counted. In any other epoch the count is invalidated.
    pub epoch: Epoch,
    pub entries: u64,
    /// The descriptors of all manifests.
    pub descriptors: u64,
    /// The [weight](Indexed::weight) of the entries that count for groups that the upstream is shared with.
    pub other_groups: BTreeMap<GroupId, u64>,
}

impl EntryCount {
    /// The number of entries in the quota of each group. `owner` is the group of the upstream.
    pub fn costs(&self, owner: GroupId) -> impl Iterator<Item = (GroupId, u64)> {
        let all = self.entries.saturating_mul(limits::DESCRIPTORS_PER_ENTRY).saturating_add(self.descriptors);
        let own = all.saturating_sub(self.other_groups.values().sum());
        let other_groups = self.other_groups.iter().map(|(group, weight)| (*group, *weight));
        other_groups.chain([(owner, own)]).map(|(group, weight)| (group, weight / limits::DESCRIPTORS_PER_ENTRY))
    }
}

/// The one row of `Table::Sweep`: the progress of the daily removal of obsolete rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SweepProgress {
    /// The day on which it began.
    pub day: Day,
    /// The day that other machines had confirmed then.
    pub confirmed_day: Day,
    /// The id of the table that is being examined; 0 after the last one.
    pub table: u32,
    /// The last key of that table that was examined.
    pub after: Option<Vec<u8>>,
}

/// A row of `Table::TokenUses`: when a token was last used. Also one of `Table::DigestOrigins`: when a registry last delivered content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastUse {
    pub at: Timestamp,
}

/// A row of `Table::Sessions`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub gateway: String,
    pub region: RegionId,
    /// The address for other gateways.
    pub address: String,
    /// The version of Roadstead that it runs.
    pub version: String,
    pub opened_at: Timestamp,
}

impl Session {
    /// The gateway as a member of the fleet.
    pub fn member(self, session: SessionId, report: Option<Report>, last_report_ago: Duration) -> FleetMember {
        let Self { gateway, region, address, version, opened_at } = self;
        let registration = Registration { gateway: GatewayId(gateway), region, address, version };
        FleetMember { session, registration, opened_at, report, last_report_ago }
    }
}

/// A row of `Table::Leases`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    pub session: SessionId,
    /// The fencing token in force.
    pub token: FencingToken,
}

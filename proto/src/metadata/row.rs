//! Types of the metadata rows for internal bookkeeping, such as counters, indexes and leases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::fleet::{FleetMember, Registration, Report};
use crate::cache::entry::ContentKind;
use crate::cache::lease::{GatewayId, SessionId};
use crate::configuration::registry::{GroupId, RegionId};
use crate::day::Day;
use crate::epoch::{Epoch, FencingToken, Revision};
use crate::image::digest::Digest;
use crate::limits;
use crate::time::Timestamp;

/// The state machine's clock and the last ids that it has assigned. This is the only row of `table::COUNTERS`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// The state machine's current time: that of the last command. Rows that a command writes get this time.
    pub now: Timestamp,
    /// The last group id that was assigned.
    pub last_group: u64,
    pub last_registry: u64,
    pub last_upstream: u64,
    pub last_link: u64,
    pub last_token: u64,
    pub last_signing_key: u64,
    pub last_identity_provider: u64,
    pub last_sign_in_rule: u64,
    /// The raft revision at which the configuration last changed. The creation and expiry of automatic upstreams do
    /// not count.
    pub configuration: Revision,
    /// The revision of the newest row that has expired from `table::PURGES`.
    ///
    /// Each row there keeps a running download from restoring a deleted cache entry. An expired row cannot do that any
    /// more. So every download that began before this revision is discarded, whichever entry it is for.
    pub last_swept_purge: Epoch,
    /// When a backup was last restored. Zero if never.
    pub restored_at: Timestamp,
    /// The revision of the last [`SecurityChange::Recall`](crate::metadata::security_change::SecurityChange).
    pub last_recall: Revision,
    /// The revision of the last [`SecurityChange::Revocation`](crate::metadata::security_change::SecurityChange).
    pub last_revocation: Revision,
    /// Whether commands take into account that the company's rules and decisions bind the other groups. It is set by the
    /// first command that only version 0.3 or later can have proposed: a gateway's first `DeriveSources`, or a change
    /// through the API.
    pub company_binds_groups: bool,
}

/// A row of `table::PURGES`: a cache entry was deleted on request. The row prevents a download that was already running
/// from bringing the entry back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Purge {
    /// The revision at which the cache entry was deleted. Downloads of the entry that began earlier are discarded.
    pub epoch: Epoch,
    /// When the cache entry was deleted.
    pub at: Timestamp,
}

/// A row of `table::CHILDREN`: all digests that one manifest names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Children(pub Vec<Digest>);

/// A row of `table::ENTRY_USES`: when a cache entry was last used indirectly. For example, a pull of a manifest counts
/// as a use of its layers, even if the client does not download them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntryUse {
    /// The time of the last recorded use: at most [`crate::limits::LAST_USED_INTERVAL`] before the actual one. Zero if
    /// none was recorded.
    pub at: Timestamp,
    /// The groups (tenants) that have used the cache entry. There is more than one only if its upstream is shared
    /// between groups.
    pub groups: BTreeSet<GroupId>,
}

/// A row of `table::INDEXED`, the index by which an upstream's cache entries are listed in order of creation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Indexed {
    /// Manifest or blob. The row's key does not show which of the two a digest is.
    pub kind: ContentKind,
    /// Number of descriptors that are stored for a manifest.
    pub descriptors: u32,
    /// The group whose quota the entry counts against. `None` if that is the group that owns the upstream.
    pub other_group: Option<GroupId>,
}

impl Indexed {
    /// How much of its group's quota a manifest or blob takes: a fixed amount, plus 1 for each layer or manifest that
    /// it refers to. References count because each takes a metadata row, even if its content is never cached.
    pub fn weight(&self) -> u64 {
        limits::DESCRIPTORS_PER_ENTRY + u64::from(self.descriptors)
    }
}

/// A row of `table::ENTRY_COUNTS`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryCount {
    /// The upstream's `epoch` when the entries were counted. The epoch changes whenever the upstream's whole cache is
    /// invalidated, and this count is then out of date.
    pub epoch: Epoch,
    pub entries: u64,
    /// The total number of descriptors in the upstream's cached manifests.
    pub descriptors: u64,
    /// For an upstream that is shared between groups (tenants): the quota that its cache entries take from each group
    /// other than the owner. Each value is a sum of entry [weights](Indexed::weight).
    pub other_groups: BTreeMap<GroupId, u64>,
    /// How many of the `entries` are tags. They have a limit of their own, and take nothing from the quota.
    pub tags: u64,
    /// How many of the `tags` belong to each group other than the owner.
    pub other_groups_tags: BTreeMap<GroupId, u64>,
}

impl EntryCount {
    /// The count of an upstream without entries.
    pub fn empty(epoch: Epoch) -> Self {
        Self {
            epoch,
            entries: 0,
            descriptors: 0,
            other_groups: BTreeMap::new(),
            tags: 0,
            other_groups_tags: BTreeMap::new(),
        }
    }

    /// How many of the upstream's tags count against the limit of each group. `owner` is the group of the upstream.
    pub fn tags_by_group(&self, owner: GroupId) -> impl Iterator<Item = (GroupId, u64)> {
        let own = self.tags.saturating_sub(self.other_groups_tags.values().sum());
        self.other_groups_tags.iter().map(|(group, tags)| (*group, *tags)).chain([(owner, own)])
    }

    /// How much the upstream's manifests and blobs take from the quota of each group. `owner` is the upstream's group.
    pub fn costs(&self, owner: GroupId) -> impl Iterator<Item = (GroupId, u64)> {
        let content = self.entries.saturating_sub(self.tags);
        let all = content.saturating_mul(limits::DESCRIPTORS_PER_ENTRY).saturating_add(self.descriptors);
        let own = all.saturating_sub(self.other_groups.values().sum());
        let other_groups = self.other_groups.iter().map(|(group, weight)| (*group, *weight));
        other_groups.chain([(owner, own)]).map(|(group, weight)| (group, weight / limits::DESCRIPTORS_PER_ENTRY))
    }
}

/// The one row of `table::SWEEP`: the progress of the daily removal of obsolete rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SweepProgress {
    /// The day on which this scan for obsolete rows began.
    pub day: Day,
    /// Like `day`, the day on which this scan began, but checked against another machine's clock in case the local one
    /// is wrong.
    pub confirmed_day: Day,
    /// The id of the table that is being examined; 0 after the last one.
    pub table: u32,
    /// The last key that was examined in `table`. The scan continues after it.
    pub after: Option<Vec<u8>>,
}

/// A row that holds only a time. In `table::TOKEN_USES`, it is when a token was last used. In `table::DIGEST_ORIGINS`, it
/// is when a digest was last downloaded from a registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastUse {
    pub at: Timestamp,
}

/// A row of `table::SESSIONS`: a gateway that is connected to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub gateway: String,
    pub region: RegionId,
    /// The address at which other gateways reach this gateway.
    pub address: String,
    /// The version of Roadstead that the gateway runs.
    pub version: String,
    pub opened_at: Timestamp,
}

impl Session {
    /// Combines this row with the gateway's last status report, for the list of connected gateways.
    pub fn member(self, session: SessionId, report: Option<Report>, last_report_ago: Duration) -> FleetMember {
        let Self { gateway, region, address, version, opened_at } = self;
        let registration = Registration { gateway: GatewayId(gateway), region, address, version };
        FleetMember { session, registration, opened_at, report, last_report_ago }
    }
}

/// A row of `table::LEASES`: which gateway has the exclusive right to download a blob or manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    pub session: SessionId,
    /// The fencing token of the current holder. It grows with each grant, so that commands of earlier holders can be
    /// refused.
    pub token: FencingToken,
}

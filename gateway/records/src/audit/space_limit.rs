//! The space of the audit log in the object store of the region: its limit, and how much a gateway may write in a day.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::day::Day;
use roadstead_proto::limits::AUDIT_SEGMENT_BYTES;

/// The limit in a bucket without a budget: half a billion records.
pub const AUDIT_MAX_BYTES: u64 = 50_000_000_000;
/// The records of one day may take this part of the limit before compression, which shrinks them to a seventh. So whatever clients
/// do, the log reaches back for weeks.
const DAYS_MIN: u64 = 4;
/// What a group's changes of access may take in a day, however large the log is: some 50,000 changes. This also limits how many
/// registries and upstreams it can create and delete, whose statistics outlive them.
const ACCESS_CHANGES_MAX_BYTES: u64 = 32 * 1024 * 1024;

/// What a file takes on a disk, which gives space in blocks.
pub(super) fn stored_size(bytes: u64) -> u64 {
    bytes.next_multiple_of(4096)
}

/// Shared by the space manager, which sets the limit, and the tasks of the log.
#[derive(Debug)]
pub struct AuditSpace {
    limit: AtomicU64,
    gateways: AtomicU64,
    stored: AtomicU64,
    /// The bytes of each group's changes of access on one day.
    access_changes: Mutex<(Day, HashMap<GroupId, u64>)>,
}

impl Default for AuditSpace {
    fn default() -> Self {
        Self {
            limit: AUDIT_MAX_BYTES.into(),
            gateways: 1.into(),
            stored: AUDIT_MAX_BYTES.into(),
            access_changes: Mutex::default(),
        }
    }
}

impl AuditSpace {
    /// Sets what the files of all gateways of the region may take together.
    pub fn set_limit(&self, limit: u64, gateways: usize) {
        self.limit.store(limit, Ordering::Relaxed);
        self.gateways.store(gateways.max(1) as u64, Ordering::Relaxed);
    }

    pub fn limit(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    /// The size of the stored files. Until it is known, and if it is more, it counts as the limit.
    pub fn stored(&self) -> u64 {
        self.stored.load(Ordering::Relaxed).min(self.limit())
    }

    pub(super) fn set_stored(&self, bytes: u64) {
        self.stored.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn add_stored(&self, bytes: u64) {
        self.stored.fetch_add(bytes, Ordering::Relaxed);
    }

    /// What the records of this gateway may take in a day, before compression. At least one file, so that a log with a tiny limit
    /// still names what happened last.
    pub(super) fn daily_max(&self) -> u64 {
        (self.limit() / DAYS_MIN / self.gateways.load(Ordering::Relaxed)).max(AUDIT_SEGMENT_BYTES / 4)
    }

    /// Adds to what a group's changes of access have taken today. Returns that sum, and how much they may take: as much as all
    /// groups leave free.
    pub(super) fn add_access_change(&self, today: Day, group: GroupId, bytes: u64) -> (u64, u64) {
        let (day, by_group) = &mut *self.access_changes.lock();
        if std::mem::replace(day, today) != today {
            by_group.clear();
        }
        *by_group.entry(group).or_default() += bytes;
        let free = self.daily_max().saturating_sub(by_group.values().sum());
        (by_group[&group], free.min(ACCESS_CHANGES_MAX_BYTES))
    }
}

//! The space of the audit log in the object store of the region: its limit, and how much a gateway may write in a day.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::day::Day;
use roadstead_proto::limits::AUDIT_SEGMENT_BYTES;

/// The size limit of the audit log if the object store has no known size limit: about half a billion records.
pub const AUDIT_MAX_BYTES: u64 = 50_000_000_000;
/// The uncompressed records of one day may take at most the audit log's size limit divided by this. Compression shrinks
/// them to about a seventh, so the log reaches back for weeks, whatever clients do.
const DAYS_MIN: u64 = 4;
/// Daily limit, in bytes per group (tenant), for the audit records of changes that affect access: about 50,000 changes.
/// It applies however large the log may be. It also limits how many registries and upstreams a group can create and
/// delete. That matters because their statistics are kept after deletion.
const ACCESS_CHANGES_MAX_BYTES: u64 = 32 * 1024 * 1024;

/// The space that a file of this size takes on a disk, rounded up to whole blocks.
pub(super) fn stored_size(bytes: u64) -> u64 {
    bytes.next_multiple_of(4096)
}

/// The size limit of the audit log and its current size in the object store. The task that manages the store's space
/// sets the limit, and the tasks of the audit log read it.
#[derive(Debug)]
pub struct AuditSpace {
    limit: AtomicU64,
    gateways: AtomicU64,
    stored: AtomicU64,
    /// The current day, and that day's bytes of audit records for each group (tenant). Only records of changes that
    /// affect access are counted.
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
    /// Sets how many bytes the audit files of the region may take in total, and how many gateways share that limit.
    pub fn set_limit(&self, limit: u64, gateways: usize) {
        self.limit.store(limit, Ordering::Relaxed);
        self.gateways.store(gateways.max(1) as u64, Ordering::Relaxed);
    }

    pub fn limit(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    /// The size of the stored audit files, at most the limit. Until the size has been measured, this is the limit.
    pub fn stored(&self) -> u64 {
        self.stored.load(Ordering::Relaxed).min(self.limit())
    }

    pub(super) fn set_stored(&self, bytes: u64) {
        self.stored.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn add_stored(&self, bytes: u64) {
        self.stored.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Most bytes that the records of this gateway may take in a day, before compression. The result is at least a
    /// quarter of the maximum size of a log file, so that a log with a tiny limit still has detailed records.
    pub(super) fn daily_max(&self) -> u64 {
        (self.limit() / DAYS_MIN / self.gateways.load(Ordering::Relaxed)).max(AUDIT_SEGMENT_BYTES / 4)
    }

    /// Counts `bytes` of audit records for a group's (tenant's) changes that affect access. Returns the group's total
    /// for today and its allowance. The allowance is what all groups together have left of the daily limit, at most
    /// `ACCESS_CHANGES_MAX_BYTES`.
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

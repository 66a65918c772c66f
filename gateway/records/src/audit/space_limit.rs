//! The space of the audit log in the object store of the region: its limit, and how much a gateway may write in a day.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::day::Day;
use roadstead_proto::limits::AUDIT_SEGMENT_BYTES;

/// The size limit of the audit log if the object store has no known size limit: twice what a region of 20 busy gateways
/// writes in 400 days, with its indexes.
pub const AUDIT_MAX_BYTES: u64 = 100_000_000_000;
/// The size limit of the audit log is divided by this number to get the daily limit for uncompressed records. Records
/// compress to about a seventh, so the log holds several weeks even if every day reaches its limit.
const DAYS_MIN: u64 = 4;
/// Daily limit, in bytes per group (tenant), for the audit records of configuration changes that affect access. It
/// allows about 50,000 changes, and does not grow with the size of the log.
///
/// Indirectly, this also limits how many registries and upstreams a group can create and delete in a day. Each of them
/// leaves statistics behind after its deletion.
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
    is_measured: AtomicBool,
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
            is_measured: false.into(),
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

    /// The total size of the audit files in the object store, capped at the log's size limit. Returns the size limit if
    /// the files have not been measured yet.
    pub fn stored(&self) -> u64 {
        self.stored.load(Ordering::Relaxed).min(self.limit())
    }

    /// Like [`Self::stored`], but `None` if this gateway has not measured the files yet.
    pub fn measured(&self) -> Option<u64> {
        self.is_measured.load(Ordering::Acquire).then(|| self.stored())
    }

    pub(super) fn set_stored(&self, bytes: u64) {
        self.stored.store(bytes, Ordering::Relaxed);
        self.is_measured.store(true, Ordering::Release);
    }

    pub(super) fn add_stored(&self, bytes: u64) {
        self.stored.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Most bytes that the records of this gateway may take in a day, before compression. The result is at least a
    /// quarter of the maximum size of a log file, so that a log with a tiny limit still has detailed records.
    pub(super) fn daily_max(&self) -> u64 {
        (self.limit() / DAYS_MIN / self.gateways.load(Ordering::Relaxed)).max(AUDIT_SEGMENT_BYTES / 4)
    }

    /// Adds `bytes` to today's audit records of a group (tenant). Only records of configuration changes that affect
    /// access are counted here.
    ///
    /// Returns the group's total for today, and the most that this total may reach. That maximum is the unused part of
    /// the gateway's daily limit, capped at `ACCESS_CHANGES_MAX_BYTES`.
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

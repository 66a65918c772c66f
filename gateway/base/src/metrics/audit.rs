//! The metrics of the audit log.

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Gauge, Meter};

use super::counters::{counter, counter_by};

#[derive(Debug, Clone)]
pub struct AuditMetrics {
    records: Counter<u64>,
    merged: Counter<u64>,
    dropped: Counter<u64>,
    segments: Counter<u64>,
    waiting: Gauge<u64>,
    stored: Gauge<u64>,
    limit: Gauge<u64>,
    unverified: Counter<u64>,
}

impl AuditMetrics {
    pub fn new(meter: &Meter) -> Self {
        let counter = |name, help| counter(meter, name, help);
        let gauge = |name: &'static str, help: &'static str| meter.u64_gauge(name).with_description(help).build();
        Self {
            records: counter("roadstead_audit_records", "Pulls and changes that were written to the audit log"),
            merged: counter(
                "roadstead_audit_merged",
                "Pulls and changes that were counted in the record of others, because a client repeated them or made too many",
            ),
            dropped: counter_by(
                meter,
                "roadstead_audit_dropped",
                "Pulls and changes that are missing in the audit log or in the statistics, by reason",
                "reason",
                &["queue", "disk", "spool_full", "statistics"],
            ),
            segments: counter_by(
                meter,
                "roadstead_audit_segments",
                "Uploads of audit log segments to the object store, by outcome",
                "outcome",
                &["shipped", "failed"],
            ),
            waiting: gauge(
                "roadstead_audit_waiting_bytes",
                "Bytes of the audit log that wait on this machine for their upload",
            ),
            stored: gauge("roadstead_audit_stored_bytes", "Bytes of the audit log in the object store of the region"),
            limit: gauge(
                "roadstead_audit_limit_bytes",
                "What the audit log may take in the object store. Above it, its oldest day is deleted",
            ),
            unverified: counter(
                "roadstead_audit_unverified",
                "Files of the audit log that were read and that may have been changed or forged",
            ),
        }
    }

    /// Counts records written to the audit log.
    pub fn recorded(&self, records: u64) {
        self.records.add(records, &[]);
    }

    /// Counts pulls and changes without a record of their own.
    pub fn merged(&self, events: u64) {
        self.merged.add(events, &[]);
    }

    /// The space that the audit log takes in the object store, and its limit.
    pub fn space(&self, stored: u64, limit: u64) {
        self.stored.record(stored, &[]);
        self.limit.record(limit, &[]);
    }

    /// Counts a file of the audit log that may have been changed or forged.
    pub fn unverified(&self) {
        self.unverified.add(1, &[]);
    }

    /// Counts dropped audit records.
    pub fn dropped(&self, reason: &'static str, records: u64) {
        self.dropped.add(records, &[KeyValue::new("reason", reason)]);
    }

    /// Counts an attempt to upload a segment of the audit log.
    pub fn segment(&self, outcome: &'static str) {
        self.segments.add(1, &[KeyValue::new("outcome", outcome)]);
    }

    /// Sets the size of the audit log's spool, in bytes.
    pub fn waiting(&self, bytes: u64) {
        self.waiting.record(bytes, &[]);
    }
}

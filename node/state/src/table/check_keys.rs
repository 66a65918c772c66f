//! Builds the keys of `Table::Checks`, `Table::CheckQueue` and `Table::Outboxes`.

use roadstead_proto::image::digest::Digest;
use roadstead_proto::records::checks::CheckRun;

use super::keys::Key;

/// The number of priorities in the queue of a check.
pub const PRIORITIES: u64 = 3;

/// The common prefix of the runs of a digest.
pub fn checks_prefix(group: u64, digest: &Digest) -> Vec<u8> {
    Key::default().id(group).digest(digest).0
}

/// The common prefix of the runs of a digest under one full name.
pub fn named_checks_prefix(group: u64, digest: &Digest, name: &str) -> Vec<u8> {
    Key(checks_prefix(group, digest)).text(name).0
}

pub fn check_key(group: u64, digest: &Digest, name: &str, check: &str) -> Vec<u8> {
    Key(named_checks_prefix(group, digest, name)).text(check).0
}

/// The row of `Table::CheckQueue` that says when a worker of the check was last active.
pub fn worker_key(group: u64, check: &str) -> Vec<u8> {
    Key::default().id(group).text(check).0
}

/// What follows this prefix is the due time and the [`check_key`].
pub fn queue_prefix(group: u64, check: &str, priority: u64) -> Vec<u8> {
    Key(worker_key(group, check)).id(priority).0
}

/// Digests that a pull waits for come first, then those without a result, and then repetitions.
pub fn queue_key(run: &CheckRun, check_key: &[u8]) -> Vec<u8> {
    let priority = if run.checked_at > 0 { 2 } else { u64::from(!run.is_urgent) };
    [&Key(queue_prefix(run.group, &run.check, priority)).id(run.due_at).0, check_key].concat()
}

pub fn outbox_key(group: u64, webhook: &str) -> Vec<u8> {
    Key::default().id(group).text(webhook).0
}

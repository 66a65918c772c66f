//! Builds the keys of the tables of checks and notices.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::records::checks::{CheckKey, CheckPriority, CheckRun};
use roadstead_proto::records::notices::Outbox;
use roadstead_proto::time::Timestamp;

use super::keys::{Key, Parts};

/// A part of the queue of a check. Every run is in exactly one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// Due runs that pulls are waiting for. A run has a row for each of its clients. The rows are ordered by client,
    /// priority and full name, so that clients and their repositories can take turns.
    Awaited,
    /// The other due runs that are not repetitions, with the same rows as in `Awaited`.
    Background,
    /// Runs that become ready later, such as retries and claimed runs, ordered by due time.
    Delayed,
    /// Repetitions, ordered by due time.
    Repeat,
}

/// A parsed row of `TableId::CheckQueue`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuedRun {
    /// Zero in a lane that is ordered by due time.
    pub client: u64,
    pub due_at: Timestamp,
    /// The run's [`check_key`].
    pub key: Vec<u8>,
}

impl Lane {
    pub fn of(run: &CheckRun) -> Self {
        match run.priority {
            CheckPriority::Repeat => Self::Repeat,
            _ if !run.is_ready => Self::Delayed,
            CheckPriority::Refused | CheckPriority::Requested => Self::Awaited,
            CheckPriority::Background => Self::Background,
        }
    }

    fn has_turns(self) -> bool {
        matches!(self, Self::Awaited | Self::Background)
    }

    /// The common prefix of the lane's keys in `TableId::CheckQueue`.
    pub fn prefix(self, group: GroupId, check: &CheckName) -> Vec<u8> {
        let number = match self {
            Self::Awaited => b'a',
            Self::Background => b'b',
            Self::Delayed => b'd',
            Self::Repeat => b'r',
        };
        [check_state_key(group, check), vec![number]].concat()
    }

    /// Parses one of the [`queue_keys`] of this lane without its prefix.
    pub fn parse(self, key: &[u8]) -> Option<QueuedRun> {
        let mut parts = Parts(key);
        let mut client = 0;
        if self.has_turns() {
            client = parts.id()?;
            let _priority = parts.id()?;
            parts.text::<String>()?;
        }
        Some(QueuedRun { client, due_at: Timestamp(parts.id()?), key: parts.0.to_vec() })
    }
}

/// The common prefix of the runs of a digest.
pub fn checks_prefix(group: GroupId, digest: &Digest) -> Vec<u8> {
    Key::default().id(group.0).digest(digest).0
}

/// The common prefix of the runs of a digest under one full name.
pub fn named_checks_prefix(group: GroupId, digest: &Digest, name: &str) -> Vec<u8> {
    Key(checks_prefix(group, digest)).text(name).0
}

pub fn check_key(key: &CheckKey) -> Vec<u8> {
    Key(named_checks_prefix(key.group, &key.digest, &key.name)).text(key.check.as_str()).0
}

/// Key of `TableId::CheckStates`.
pub fn check_state_key(group: GroupId, check: &CheckName) -> Vec<u8> {
    Key::default().id(group.0).text(check.as_str()).0
}

/// The keys of a run in `TableId::CheckQueue`.
pub fn queue_keys(run: &CheckRun, check_key: &[u8]) -> Vec<Vec<u8>> {
    let lane = Lane::of(run);
    let prefix = lane.prefix(run.group, &run.check);
    let finish = |key: Key| [&key.id(run.due_at.0).0, check_key].concat();
    if !lane.has_turns() {
        return vec![finish(Key(prefix))];
    }

    let key_of = |client: &u64| finish(Key(priority_prefix(&prefix, *client, run.priority)).text(&run.name));
    run.waiting_clients().iter().map(key_of).collect()
}

/// The common prefix of a client's runs in a lane with turns.
pub fn client_prefix(lane_prefix: &[u8], client: u64) -> Vec<u8> {
    Key(lane_prefix.to_vec()).id(client).0
}

/// The common prefix of a client's runs of one priority.
pub fn priority_prefix(lane_prefix: &[u8], client: u64, priority: CheckPriority) -> Vec<u8> {
    Key(client_prefix(lane_prefix, client)).id(priority as u64).0
}

/// A key that sorts after those of a client, and before those of the next client.
pub fn after_client(lane_prefix: &[u8], client: u64) -> Vec<u8> {
    [client_prefix(lane_prefix, client), vec![u8::MAX]].concat()
}

/// A key that sorts after those of a full name under a [`priority_prefix`], and before those of the next name.
pub fn after_repository(priority_prefix: &[u8], name: &str) -> Vec<u8> {
    [priority_prefix, name.as_bytes(), &[1]].concat()
}

/// Key of `TableId::CheckList`. The runs that need attention come first.
pub fn check_list_key(run: &CheckRun, check_key: &[u8]) -> Vec<u8> {
    let is_admitted = run.has_passed() || run.acceptance.is_some();
    let rank = match (is_admitted, run.failures > 0) {
        (false, true) => 0,
        (false, false) => 1,
        (true, true) => 2,
        (true, false) => 3,
    };
    [&Key::default().id(run.group.0).id(rank).id(u64::MAX - run.queued_at.0).0, check_key].concat()
}

/// The [`check_key`] in a [`check_list_key`].
pub fn check_of_list_key(key: &[u8]) -> Option<&[u8]> {
    key.get(3 * size_of::<u64>()..)
}

/// Key of `TableId::Outboxes`.
pub fn outbox_key(group: u64, webhook: &str) -> Vec<u8> {
    Key::default().id(group).text(webhook).0
}

/// Key of `TableId::AnnouncedEvents`. It includes the webhook's creation time, so that a new webhook of the same name
/// starts afresh.
pub fn announced_key(group: u64, outbox: &Outbox, event: u64) -> Vec<u8> {
    Key(outbox_key(group, &outbox.webhook)).id(outbox.created_at).id(event).0
}

//! The keys of facts, of the runs of checks, and of the indexes of those runs.

use std::cmp::Reverse;

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::records::checks::{CheckKey, CheckPriority, CheckRun};
use roadstead_proto::records::facts::FactsKey;
use roadstead_proto::time::Timestamp;

use super::encoding::{AsKey, Key, Value, ValueError, stored_as, struct_key};
use super::parts::byte_key;

struct_key!(FactsKey { group: GroupId, name: FullName, digest: Digest });
struct_key!(CheckKey { group: GroupId, digest: Digest, name: FullName, check: CheckName });
stored_as!(CheckPriority: u64, |priority| *priority as u64, |number| Self::try_from(i32::try_from(number).ok()?).ok());

/// A part of the queue of a check. Every run is in exactly one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// Due runs that pulls are waiting for.
    Awaited,
    /// The other due runs that are not repetitions.
    Background,
    /// Runs that become ready later, such as retries and claimed runs.
    Delayed,
    /// Repetitions.
    Repeat,
}

byte_key!(Lane { Awaited = b'a', Background = b'b', Delayed = b'd', Repeat = b'r' });

impl Lane {
    /// The lane that `run` is in.
    pub fn of(run: &CheckRun) -> Self {
        match run.priority {
            CheckPriority::Repeat => Self::Repeat,
            _ if !run.is_ready => Self::Delayed,
            CheckPriority::Refused | CheckPriority::Requested => Self::Awaited,
            CheckPriority::Background => Self::Background,
        }
    }

    /// Whether the lane's rows have a [`TurnKey`]. Otherwise they have a [`ScheduleKey`].
    pub fn has_turns(self) -> bool {
        matches!(self, Self::Awaited | Self::Background)
    }
}

/// Identifies one lane of one check's queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaneKey {
    pub group: GroupId,
    pub check: CheckName,
    pub lane: Lane,
}

struct_key!(LaneKey { group: GroupId, check: CheckName, lane: Lane });

impl LaneKey {
    pub fn new(group: GroupId, check: &CheckName, lane: Lane) -> Self {
        Self { group, check: check.clone(), lane }
    }
}

/// The place of a run in a lane where clients take turns, and within each client its repositories.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TurnKey {
    pub lane: LaneKey,
    pub client: u64,
    pub priority: CheckPriority,
    pub name: FullName,
    pub due_at: Timestamp,
    pub run: CheckKey,
}

struct_key!(TurnKey {
    lane: LaneKey,
    client: u64,
    priority: CheckPriority,
    name: FullName,
    due_at: Timestamp,
    run: CheckKey
});

impl TurnKey {
    /// The place of `run` among the runs of one of its waiting clients.
    pub fn of(run: &CheckRun, client: u64) -> Self {
        let lane = LaneKey::new(run.group, &run.check, Lane::of(run));
        Self { lane, client, priority: run.priority, name: run.name.clone(), due_at: run.due_at, run: run.key() }
    }
}

/// The place of a run in a lane that is ordered by due time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleKey {
    pub lane: LaneKey,
    pub due_at: Timestamp,
    pub run: CheckKey,
}

struct_key!(ScheduleKey { lane: LaneKey, due_at: Timestamp, run: CheckKey });

impl ScheduleKey {
    pub fn of(run: &CheckRun) -> Self {
        Self { lane: LaneKey::new(run.group, &run.check, Lane::of(run)), due_at: run.due_at, run: run.key() }
    }
}

/// The value of a row in any lane, stored as one byte. It lets runs be counted by priority without loading them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueuedPriority(pub CheckPriority);

impl Value for QueuedPriority {
    fn to_bytes(&self) -> Vec<u8> {
        vec![self.0 as u8]
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, ValueError> {
        let priority = bytes.first().and_then(|number| CheckPriority::try_from(i32::from(*number)).ok());
        Ok(Self(priority.ok_or("invalid priority in the queue of a check")?))
    }
}

/// The place of a run in its group's list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckListKey {
    pub group: GroupId,
    /// Lowest for the runs that most need attention.
    pub rank: u64,
    pub queued_at: Reverse<Timestamp>,
    pub run: CheckKey,
}

struct_key!(CheckListKey { group: GroupId, rank: u64, queued_at: Reverse<Timestamp>, run: CheckKey });

impl CheckListKey {
    pub fn of(run: &CheckRun) -> Self {
        let is_admitted = run.has_passed() || run.acceptance.is_some();
        let rank = match (is_admitted, run.failures > 0) {
            (false, true) => 0,
            (false, false) => 1,
            (true, true) => 2,
            (true, false) => 3,
        };
        Self { group: run.group, rank, queued_at: Reverse(run.queued_at), run: run.key() }
    }
}

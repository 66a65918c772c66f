//! Three counters that are derived from the raft log index.
//!
//! A revision is a point in the history of the metadata. An epoch is the revision at which a cache was last
//! invalidated, so that downloads from before can be discarded. A fencing token identifies a download lease, so that
//! writes of a former holder can be refused.

use std::fmt;

/// A point in the metadata's history: the raft log index of an applied command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Revision(pub u64);

/// The revision (raft log index) at which cached data was last invalidated as a whole.
///
/// An upstream's epoch is raised by a purge of its cache, and by a change of its URL or user name. An entry's epoch is
/// raised by a purge of the entry.
///
/// A command that records a download carries the revision at which the download began. The result is discarded if the
/// epoch of its upstream or entry is later. So a purge also covers content that was still being downloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Epoch(pub u64);

impl From<Revision> for Epoch {
    fn from(revision: Revision) -> Self {
        Self(revision.0)
    }
}

/// Identifies one grant of a lease. Fencing tokens strictly increase over the cluster's history (each is the revision
/// of its grant), so a former holder of a lease is always recognised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken(pub u64);

/// Fencing tokens with this bit set are provisional. A gateway makes them up while the metadata nodes are unavailable,
/// so they belong to no granted lease.
const PROVISIONAL: u64 = 1 << 63;

impl FencingToken {
    /// Makes up a token for the name of a stored object, while the metadata nodes are unavailable and cannot grant a
    /// real one. `random` distinguishes concurrent writers.
    ///
    /// The top bit is set, so the token never equals a real one: those are raft log indexes, which stay below 2^63.
    pub fn provisional(random: u64) -> Self {
        Self(PROVISIONAL | random)
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

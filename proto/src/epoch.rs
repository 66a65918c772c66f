//! Revisions and epochs, which identify outdated results, and fencing tokens, which identify former leaseholders.

use std::fmt;

/// A point in the metadata's history: the raft log index of an applied command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Revision(pub u64);

/// The revision at which something last became invalid as a whole.
///
/// An upstream's epoch is raised by a purge of its cache and by a change of its URL or user name. An entry's epoch is raised by
/// a purge of the entry. A command that records the result of a download carries the revision at which the download began. It is
/// discarded if an epoch that it touches is later, so that a purge also covers content that was being downloaded. Revisions and
/// epochs are indexes of the same log, and can be compared directly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Epoch(pub u64);

impl From<Revision> for Epoch {
    fn from(revision: Revision) -> Self {
        Self(revision.0)
    }
}

/// Identifies one grant of a lease. Fencing tokens strictly increase over the cluster's history (each is the revision of its
/// grant), so a former holder of a lease is always recognised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken(pub u64);

/// Fencing tokens from here on are provisional: no lease was granted under them.
const PROVISIONAL: u64 = 1 << 63;

impl FencingToken {
    /// Names an object that is written while no leases can be granted. It never equals a granted token, because revisions stay
    /// below. `random` distinguishes concurrent writers.
    pub fn provisional(random: u64) -> Self {
        Self(PROVISIONAL | random)
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

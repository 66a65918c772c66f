//! A record on its way to the local log files.

use roadstead_proto::time::Timestamp;
use roadstead_storage::object::{SegmentFolder, SegmentKind};

/// An encoded record with its kind and time.
#[derive(Debug, Clone)]
pub(super) struct SpoolLine {
    pub(super) kind: SegmentKind,
    pub(super) at: Timestamp,
    pub(super) bytes: Vec<u8>,
    /// Set for a change that affects access, and for a gap. Such a line may use the space that the spool otherwise leaves
    /// free, and is kept until it can be written.
    pub(super) is_vital: bool,
}

impl SpoolLine {
    pub(super) fn folder(&self) -> SegmentFolder {
        SegmentFolder::of(self.kind, self.at)
    }
}

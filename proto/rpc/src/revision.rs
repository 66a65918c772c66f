//! Revisions (raft log indexes) in the gRPC metadata of calls, which make reads monotonic.
//!
//! A client talks to several raft members, each of which may have applied a different revision. Every response states
//! the revision that it reflects, and every request states the latest revision that the client has seen. A member that
//! has not applied that revision waits a moment, and then returns an error. So a client never reads older metadata than
//! before, whichever member it asks.

use roadstead_proto::epoch::Revision;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Code, Status};

use crate::status::ERROR_HEADER;

/// The gRPC header that carries a revision (raft log index). In a request, it is the lowest revision that the response
/// may reflect. In a response, it is the revision that the response reflects.
pub const REVISION_HEADER: &str = "roadstead-revision";

/// An error kind (see [`ERROR_HEADER`]): the raft member has not yet applied the log index that the request requires.
/// The request was not executed.
const BEHIND: &str = "behind";

/// Adds a revision (raft log index) to the gRPC metadata of a call.
pub fn put_revision(metadata: &mut MetadataMap, revision: Revision) {
    metadata.insert(REVISION_HEADER, AsciiMetadataValue::from(revision.0));
}

/// The revision (raft log index) in the gRPC metadata of a call; zero if there is none.
pub fn revision_of(metadata: &MetadataMap) -> Revision {
    let text = metadata.get(REVISION_HEADER).and_then(|value| value.to_str().ok());
    Revision(text.and_then(|text| text.parse().ok()).unwrap_or_default())
}

/// The error of a raft member that has applied its log only up to `applied`, while the request requires the later log
/// index `requested`.
pub fn behind(applied: Revision, requested: Revision) -> Status {
    let text = format!("this node is at revision {}, but the request requires revision {}", applied.0, requested.0);
    behind_because(&text)
}

/// The error of a raft member that is reachable, but whose copy of the metadata may be out of date. `text` gives the
/// reason.
pub fn behind_because(text: &str) -> Status {
    let mut status = Status::new(Code::Unavailable, text);
    status.metadata_mut().insert(ERROR_HEADER, AsciiMetadataValue::from_static(BEHIND));
    status
}

/// Whether the error means that the raft member's copy of the metadata is not recent enough (see [`behind`]).
pub fn is_behind(status: &Status) -> bool {
    status.metadata().get(ERROR_HEADER).is_some_and(|kind| kind.as_bytes() == BEHIND.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_survives_a_round_trip() {
        let mut metadata = MetadataMap::new();
        assert_eq!(revision_of(&metadata), Revision(0));
        put_revision(&mut metadata, Revision(u64::MAX));
        assert_eq!(revision_of(&metadata), Revision(u64::MAX));
    }

    #[test]
    fn only_the_error_of_a_member_that_is_behind_is_recognised() {
        assert!(is_behind(&behind(Revision(1), Revision(2))));
        assert!(!is_behind(&Status::unavailable("connection closed")));
    }
}

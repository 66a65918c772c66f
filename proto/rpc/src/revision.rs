//! Revisions in the gRPC metadata of calls.
//!
//! A client talks to several members, each of which may have applied a different revision. Every response contains the revision
//! that it shows, and every request the latest revision that the client has seen. A member that has not applied that revision
//! waits a moment, and then returns an error. So a client never reads older metadata than before, whichever member it asks.

use roadstead_proto::epoch::Revision;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Code, Status};

use crate::status::ERROR_HEADER;

/// In a request: the lowest revision that the response may show. In a response: the revision that it shows.
pub const REVISION_HEADER: &str = "roadstead-revision";

/// The error kind (see [`ERROR_HEADER`]) of a member that has not reached the requested revision. Nothing was done.
const BEHIND: &str = "behind";

/// Adds a revision to the metadata of a call.
pub fn put_revision(metadata: &mut MetadataMap, revision: Revision) {
    metadata.insert(REVISION_HEADER, AsciiMetadataValue::from(revision.0));
}

/// The revision in the metadata of a call; zero if there is none.
pub fn revision_of(metadata: &MetadataMap) -> Revision {
    let text = metadata.get(REVISION_HEADER).and_then(|value| value.to_str().ok());
    Revision(text.and_then(|text| text.parse().ok()).unwrap_or_default())
}

/// The error of a member that has only applied `applied`, if the request requires the later revision `requested`.
pub fn behind(applied: Revision, requested: Revision) -> Status {
    let text = format!("this node is at revision {}, but the request requires revision {}", applied.0, requested.0);
    behind_because(&text)
}

/// The error of a member that is reachable, but may lack changes.
pub fn behind_because(text: &str) -> Status {
    let mut status = Status::new(Code::Unavailable, text);
    status.metadata_mut().insert(ERROR_HEADER, AsciiMetadataValue::from_static(BEHIND));
    status
}

/// Whether the error means that the member is [`behind`].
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

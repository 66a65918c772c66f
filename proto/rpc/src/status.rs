//! Converts errors of the metadata store to and from gRPC statuses. A gRPC header carries the kind of error.
//!
//! A status without that header comes from the transport. [`was_sent`] returns whether such a call may have been
//! executed.

use std::error::Error;

use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::wire::Record;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// The gRPC header that carries the kind of error, such as `not-leader`.
pub const ERROR_HEADER: &str = "roadstead-error";
/// The gRPC header in which a raft member that is not the leader returns the leader's address (`host:port`).
pub const LEADER_HEADER: &str = "roadstead-leader";

const NOT_LEADER: &str = "not-leader";
const UNAVAILABLE: &str = "unavailable";
const COMPACTED: &str = "compacted";
const DAMAGED: &str = "damaged";
const REFUSED: &str = "refused";

/// Converts an error to a gRPC status.
pub fn to_status(error: &MetaError) -> Status {
    let (code, kind) = match error {
        MetaError::Refused(_) => (Code::FailedPrecondition, REFUSED),
        MetaError::NotLeader { .. } => (Code::Unavailable, NOT_LEADER),
        MetaError::Unavailable(_) => (Code::Unavailable, UNAVAILABLE),
        MetaError::Compacted => (Code::OutOfRange, COMPACTED),
        MetaError::Damaged(_) => (Code::DataLoss, DAMAGED),
    };
    let message = match error {
        MetaError::Unavailable(reason) | MetaError::Damaged(reason) => reason.clone(),
        other => other.to_string(),
    };

    let mut status = match error {
        MetaError::Refused(refusal) => {
            let refused: Result<Outcome, Refusal> = Err(*refusal);
            Status::with_details(code, message, refused.encode().into())
        }
        _ => Status::new(code, message),
    };

    status.metadata_mut().insert(ERROR_HEADER, MetadataValue::from_static(kind));
    if let MetaError::NotLeader { leader: Some(leader) } = error
        && let Ok(leader) = leader.parse()
    {
        status.metadata_mut().insert(LEADER_HEADER, leader);
    }

    status
}

/// Converts a gRPC status to an error.
pub fn from_status(status: &Status) -> MetaError {
    let text = |header: &str| status.metadata().get(header).and_then(|value| value.to_str().ok());
    match text(ERROR_HEADER) {
        Some(NOT_LEADER) => MetaError::NotLeader { leader: text(LEADER_HEADER).map(str::to_owned) },
        Some(COMPACTED) => MetaError::Compacted,
        Some(DAMAGED) => MetaError::Damaged(status.message().to_owned()),
        Some(REFUSED) => match Result::<Outcome, Refusal>::decode(status.details()) {
            Ok(Err(refusal)) => MetaError::Refused(refusal),
            _ => MetaError::Damaged("unknown refusal; the node may run a newer version".to_owned()),
        },
        _ => MetaError::Unavailable(message_with_causes(status)),
    }
}

/// The message of a status, followed by the messages of its source errors. A transport error is not specific enough
/// without them.
fn message_with_causes(status: &Status) -> String {
    let mut message = status.message().to_owned();
    for cause in causes(status).map(ToString::to_string) {
        if !message.contains(&cause) {
            message = format!("{message}: {cause}");
        }
    }
    message
}

fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |&error| error.source())
}

/// Whether a failed call may have reached the server. It has not if no connection was established.
pub fn was_sent(status: &Status) -> bool {
    !causes(status).any(|cause| cause.is::<tonic::ConnectError>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use roadstead_proto::configuration::registry::UpstreamId;

    #[test]
    fn errors_survive_a_round_trip() {
        for error in [
            MetaError::NotLeader { leader: Some("10.0.0.1:7000".to_owned()) },
            MetaError::NotLeader { leader: None },
            MetaError::Unavailable("no quorum".to_owned()),
            MetaError::Compacted,
            MetaError::Damaged("a row".to_owned()),
            MetaError::Refused(Refusal::NoSession),
            MetaError::Refused(Refusal::NoUpstream(UpstreamId(7))),
            MetaError::Refused(Refusal::TooManyUpstreams(20)),
        ] {
            assert_eq!(from_status(&to_status(&error)), error);
        }
    }

    #[test]
    fn an_error_of_the_transport_means_unavailable() {
        let status = Status::deadline_exceeded("late");
        assert_eq!(from_status(&status), MetaError::Unavailable("late".to_owned()));
        assert!(was_sent(&status));
    }
}

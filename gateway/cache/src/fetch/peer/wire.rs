//! Converts between domain types and the gRPC messages that gateways send to each other.

use std::time::Duration;

use http::StatusCode;
use roadstead_proto::cache::entry::BlobLocation;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::records::story::Explanation;
use roadstead_proto::time::millis;
use roadstead_proto::wire::{DecodeError, Record};
use roadstead_rpc::pb::peer::v1 as pb;
use roadstead_upstream::error::{MissKind, UpstreamDenial, UpstreamFault, UpstreamMiss};

use crate::fetch::error::FetchError;
use crate::fetch::peer::event::{FollowEvent, UpstreamRepository};

fn invalid_field(message: &'static str, field: &'static str) -> DecodeError {
    DecodeError::Field { message, field }
}

fn parse_upstream_repository(upstream: u64, repository: &str) -> Result<UpstreamRepository, DecodeError> {
    let repository: RepositoryName = repository.parse().map_err(|_| invalid_field("FollowEvent", "repository"))?;
    Ok((UpstreamId(upstream), repository))
}

pub(crate) fn not_here_to(not_here: UpstreamMiss, upstream: UpstreamId, repository: &RepositoryName) -> pb::NotHere {
    let upstream = upstream.0;
    let repository = repository.as_str().to_owned();
    let explanation = not_here.explanation.as_deref().map(Record::to_message);
    pb::NotHere { reason: not_here.kind.reason().to_owned(), upstream, repository, explanation }
}

fn not_here_from(message: pb::NotHere) -> Result<FollowEvent, DecodeError> {
    let kinds = [MissKind::NotFound, MissKind::Denied, MissKind::TokenDenied, MissKind::Forbidden];
    let kind = kinds.into_iter().find(|kind| kind.reason() == message.reason);
    let not_here = UpstreamMiss {
        kind: kind.ok_or(invalid_field("NotHere", "reason"))?,
        explanation: message.explanation.map(Explanation::from_message).transpose()?.map(Box::new),
    };
    Ok(FollowEvent::NotHere(not_here, parse_upstream_repository(message.upstream, &message.repository)?))
}

/// Encodes a failed download for the other gateways that read it. `None` if the cause lies in this gateway and not in
/// the upstream: the other gateways then try the download themselves.
pub(crate) fn failure_to(failure: &FetchError) -> Option<pb::Failed> {
    match failure {
        FetchError::Upstream { fault, .. } if fault.is_own() => None,
        FetchError::Upstream { fault, .. } => Some(fault_to(fault)),
        _ if failure.is_damage() => Some(fault_to(&UpstreamFault::Damaged(failure.to_string()))),
        _ => None,
    }
}

fn fault_to(fault: &UpstreamFault) -> pb::Failed {
    let retry_after_ms = fault.retry_after().map(millis);
    let fault = fault.original();
    let status = match fault {
        UpstreamFault::Status { status, .. }
        | UpstreamFault::CredentialsRefused(status, _)
        | UpstreamFault::RedirectTarget(status, _) => Some(u32::from(status.as_u16())),
        UpstreamFault::Denied(denial) => Some(u32::from(denial.status.as_u16())),
        _ => None,
    };

    let message = match fault {
        UpstreamFault::Connection(error) => error.to_string(),
        UpstreamFault::Timeout(text)
        | UpstreamFault::RedirectTarget(_, text)
        | UpstreamFault::ForbiddenAddress(text)
        | UpstreamFault::CredentialsSealed(text)
        | UpstreamFault::NotRenewed(text)
        | UpstreamFault::ForeignRealm(text)
        | UpstreamFault::Redirect(text)
        | UpstreamFault::Damaged(text)
        | UpstreamFault::BadAnswer(text) => text.clone(),
        UpstreamFault::Denied(denial) => format!("{}: {}", denial.code, denial.message),
        other => other.to_string(),
    };

    pb::Failed {
        reason: fault.exact_reason().to_owned(),
        message,
        status,
        retry_after_ms,
        explanation: fault.explanation().map(Record::to_message),
    }
}

/// Decodes the upstream failure that another gateway has reported. An unknown reason, as a newer version may send,
/// becomes `UpstreamFault::BadAnswer`.
fn fault_from(failed: pb::Failed) -> UpstreamFault {
    let wait = failed.retry_after_ms.map(Duration::from_millis);
    let status = failed.status.and_then(|status| StatusCode::from_u16(u16::try_from(status).ok()?).ok());
    let explanation = failed.explanation.and_then(|message| Explanation::from_message(message).ok()).map(Box::new);

    match (failed.reason.as_str(), status) {
        ("connection", _) => UpstreamFault::Connection(failed.message.into()),
        ("forbidden_address", _) => UpstreamFault::ForbiddenAddress(failed.message),
        ("timeout", _) => UpstreamFault::Timeout(failed.message),
        ("rate_limited", _) => UpstreamFault::explained(StatusCode::TOO_MANY_REQUESTS, wait, explanation),
        ("server_error" | "unauthorized" | "forbidden" | "status", Some(status)) => {
            UpstreamFault::explained(status, wait, explanation)
        }
        ("credentials_refused", Some(status)) => UpstreamFault::CredentialsRefused(status, explanation),
        ("credentials_sealed", _) => UpstreamFault::CredentialsSealed(failed.message),
        ("credentials_not_renewed", _) => UpstreamFault::NotRenewed(failed.message),
        ("foreign_realm", _) => UpstreamFault::ForeignRealm(failed.message),
        ("redirect_target", Some(status)) => UpstreamFault::RedirectTarget(status, failed.message),
        ("redirect", _) => UpstreamFault::Redirect(failed.message),
        ("damaged", _) => UpstreamFault::Damaged(failed.message),
        ("refused", Some(status)) => {
            let (code, message) = failed.message.split_once(": ").unwrap_or(("DENIED", &failed.message));
            UpstreamFault::Denied(Box::new(UpstreamDenial {
                status,
                code: code.to_owned(),
                message: message.to_owned(),
            }))
        }
        _ => UpstreamFault::BadAnswer(failed.message),
    }
}

pub(crate) fn event_from(message: pb::FollowEvent) -> Result<FollowEvent, DecodeError> {
    use pb::follow_event::Event as Pb;
    Ok(match message.event.ok_or(invalid_field("FollowEvent", "event"))? {
        Pb::Leading(leading) => FollowEvent::Leading(parse_upstream_repository(leading.upstream, &leading.repository)?),
        Pb::Opened(opened) => FollowEvent::Opened {
            size: opened.size,
            from: parse_upstream_repository(opened.upstream, &opened.repository)?,
            began: Revision(opened.began),
        },
        Pb::Data(bytes) => FollowEvent::Data(bytes),
        Pb::Verified(verified) => FollowEvent::Verified(verified.size),
        Pb::Recorded(recorded) => FollowEvent::Recorded(recorded.location.map(BlobLocation::from_message).transpose()?),
        Pb::NotHere(not_here) => not_here_from(not_here)?,
        Pb::Failed(failed) => FollowEvent::Failed(fault_from(failed)),
        Pb::Gone(pb::Gone {}) => FollowEvent::Gone,
    })
}

#[cfg(test)]
mod tests {
    use roadstead_proto::configuration::registry::GroupId;

    use super::*;

    #[test]
    fn faults_mean_the_same_at_the_other_end() {
        let wait = Duration::from_secs(7);
        let explanation = Some(Box::new(Explanation::new(Some(GroupId(2)), "DENIED: the key has expired".to_owned())));

        for fault in [
            UpstreamFault::explained(StatusCode::BAD_REQUEST, None, explanation.clone()),
            UpstreamFault::CredentialsRefused(StatusCode::FORBIDDEN, explanation),
            UpstreamFault::Connection("reset".into()),
            UpstreamFault::ForbiddenAddress("127.0.0.1 is closed".to_owned()),
            UpstreamFault::timeout(wait),
            UpstreamFault::of_status(StatusCode::TOO_MANY_REQUESTS, Some(wait)),
            UpstreamFault::of_status(StatusCode::TOO_MANY_REQUESTS, None),
            UpstreamFault::of_status(StatusCode::SERVICE_UNAVAILABLE, Some(wait)),
            UpstreamFault::of_status(StatusCode::FORBIDDEN, None),
            UpstreamFault::CredentialsRefused(StatusCode::UNAUTHORIZED, None),
            UpstreamFault::CredentialsSealed("the key".to_owned()),
            UpstreamFault::ForeignRealm("https://elsewhere".to_owned()),
            UpstreamFault::RedirectTarget(StatusCode::GONE, "cdn.example".to_owned()),
            UpstreamFault::Redirect("to ftp".to_owned()),
            UpstreamFault::BadAnswer("nonsense".to_owned()),
            UpstreamFault::Denied(Box::new(UpstreamDenial {
                status: StatusCode::FORBIDDEN,
                code: "PROJECTPOLICYVIOLATION".to_owned(),
                message: "12 vulnerabilities: see the report".to_owned(),
            })),
        ] {
            assert_eq!(fault_from(fault_to(&fault)), fault);
        }

        let limit = |wait| UpstreamFault::of_status(StatusCode::TOO_MANY_REQUESTS, Some(wait));
        let paused = UpstreamFault::Paused { fault: Box::new(limit(2 * wait)), retry_in: wait };
        assert_eq!(fault_from(fault_to(&paused)), limit(wait));
    }

    #[test]
    fn a_failure_of_this_gateway_is_not_passed_on_to_followers() {
        assert!(failure_to(&FetchError::Abandoned).is_none());
        assert!(
            failure_to(&FetchError::Upstream { upstream: String::new(), fault: UpstreamFault::QueueFull }).is_none()
        );
    }

    #[test]
    fn a_follower_learns_that_the_blob_was_damaged() {
        let fault = fault_from(failure_to(&FetchError::TooLarge(7)).unwrap());
        assert_eq!(fault.step("a").cause, Some(roadstead_proto::records::story::Cause::DamagedContent));
    }
}

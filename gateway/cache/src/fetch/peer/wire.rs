//! Converts between domain types and the gRPC messages that gateways send to each other.

use std::time::Duration;

use http::StatusCode;
use roadstead_proto::cache::entry::BlobLocation;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::time::millis;
use roadstead_proto::wire::{DecodeError, Record};
use roadstead_rpc::pb::peer::v1 as pb;
use roadstead_upstream::error::{UpstreamDenial, UpstreamFault, UpstreamMiss};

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
    pb::NotHere { reason: not_here.reason().to_owned(), upstream, repository }
}

fn not_here_from(message: &pb::NotHere) -> Result<FollowEvent, DecodeError> {
    let all = [UpstreamMiss::NotFound, UpstreamMiss::Denied, UpstreamMiss::TokenDenied, UpstreamMiss::Forbidden];
    let not_here = all.into_iter().find(|not_here| not_here.reason() == message.reason);
    let not_here = not_here.ok_or(invalid_field("NotHere", "reason"))?;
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
    let status = match fault {
        UpstreamFault::Status { status, .. }
        | UpstreamFault::CredentialsRefused(status)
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
        UpstreamFault::Paused { fault, .. } => fault.exact_reason().to_owned(),
        other => other.to_string(),
    };

    let wait = fault.retry_after();
    pb::Failed { reason: fault.exact_reason().to_owned(), message, status, retry_after_ms: wait.map(millis) }
}

/// Decodes the upstream failure that another gateway has reported. An unknown reason, as a newer version may send,
/// becomes `UpstreamFault::BadAnswer`.
fn fault_from(failed: pb::Failed) -> UpstreamFault {
    let wait = failed.retry_after_ms.map(Duration::from_millis);
    let status = failed.status.and_then(|status| StatusCode::from_u16(u16::try_from(status).ok()?).ok());

    match (failed.reason.as_str(), status) {
        ("connection", _) => UpstreamFault::Connection(failed.message.into()),
        ("forbidden_address", _) => UpstreamFault::ForbiddenAddress(failed.message),
        ("timeout", _) => UpstreamFault::Timeout(failed.message),
        ("rate_limited", _) => UpstreamFault::RateLimited { retry_after: wait },
        ("server_error" | "unauthorized" | "forbidden" | "status", Some(status)) => {
            UpstreamFault::Status { status, retry_after: wait }
        }
        ("credentials_refused", Some(status)) => UpstreamFault::CredentialsRefused(status),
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
        (reason, _) if reason.starts_with("breaker_") => {
            let fault = match failed.message.as_str() {
                "rate_limited" => UpstreamFault::RateLimited { retry_after: wait },
                "timeout" => UpstreamFault::Timeout("it did not respond a moment ago".to_owned()),
                "connection" => UpstreamFault::Connection("it failed a moment ago".into()),
                "credentials_refused" => UpstreamFault::CredentialsRefused(StatusCode::UNAUTHORIZED),
                _ => UpstreamFault::Status { status: StatusCode::BAD_GATEWAY, retry_after: wait },
            };
            UpstreamFault::Paused { fault: Box::new(fault), retry_in: wait.unwrap_or_default() }
        }
        _ => UpstreamFault::BadAnswer(failed.message),
    }
}

pub(crate) fn event_from(message: pb::FollowEvent) -> Result<FollowEvent, DecodeError> {
    use pb::follow_event::Event as Pb;
    Ok(match message.event.ok_or(invalid_field("FollowEvent", "event"))? {
        Pb::Opened(opened) => FollowEvent::Opened {
            size: opened.size,
            from: parse_upstream_repository(opened.upstream, &opened.repository)?,
            began: Revision(opened.began),
        },
        Pb::Data(bytes) => FollowEvent::Data(bytes),
        Pb::Verified(verified) => FollowEvent::Verified(verified.size),
        Pb::Recorded(recorded) => FollowEvent::Recorded(recorded.location.map(BlobLocation::from_message).transpose()?),
        Pb::NotHere(not_here) => not_here_from(&not_here)?,
        Pb::Failed(failed) => FollowEvent::Failed(fault_from(failed)),
        Pb::Gone(pb::Gone {}) => FollowEvent::Gone,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_mean_the_same_at_the_other_end() {
        let wait = Duration::from_secs(7);
        for fault in [
            UpstreamFault::Connection("reset".into()),
            UpstreamFault::ForbiddenAddress("127.0.0.1 is closed".to_owned()),
            UpstreamFault::timeout(wait),
            UpstreamFault::RateLimited { retry_after: Some(wait) },
            UpstreamFault::RateLimited { retry_after: None },
            UpstreamFault::Status { status: StatusCode::SERVICE_UNAVAILABLE, retry_after: Some(wait) },
            UpstreamFault::Status { status: StatusCode::FORBIDDEN, retry_after: None },
            UpstreamFault::CredentialsRefused(StatusCode::UNAUTHORIZED),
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
        let left = UpstreamFault::Paused {
            fault: Box::new(UpstreamFault::RateLimited { retry_after: Some(wait) }),
            retry_in: wait,
        };
        assert_eq!(fault_from(fault_to(&left)), left);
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

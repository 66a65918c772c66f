//! The fleet: domain ↔ protobuf.

use std::time::Duration;

use super::codec::{DecodeError, Record};
use super::fields::{credential_from, entry_from, entry_to, millis, required};
use super::object;
use crate::cache::lease::{GatewayId, SessionId};
use crate::configuration::registry::GroupId;
use crate::configuration::upstream::{Base, SourceId};
use crate::epoch::Revision;
use crate::metadata::fleet::{
    Fleet, FleetMember, RateReading, Registration, Report, RetryAfter, SourceFailure, SourceStatus,
};
use crate::pb::meta::v1 as pb;
use crate::time::{Timestamp, WrongClock};

fn pause_to(pause: RetryAfter) -> pb::RetryAfter {
    pb::RetryAfter { left_ms: millis(pause.left), status: pause.status.into() }
}

fn pause_from(m: pb::RetryAfter) -> Result<RetryAfter, DecodeError> {
    let status = u16::try_from(m.status).map_err(|_| DecodeError::field("Wait", "status"))?;
    Ok(RetryAfter { left: Duration::from_millis(m.left_ms), status })
}

impl Record for SourceStatus {
    type Message = pb::SourceStatus;

    fn to_message(&self) -> pb::SourceStatus {
        pb::SourceStatus {
            base: self.source.base.as_str().to_owned(),
            credential: self.source.credential.0.to_vec(),
            counted: self.counted.clone(),
            rate: self.rate.as_ref().map(|rate| pb::RateReading {
                limit: rate.limit,
                remaining: rate.remaining,
                window_ms: millis(rate.window),
                age_ms: millis(rate.age),
            }),
            blobs: self.blobs.map(pause_to),
            manifests: self.manifests.map(pause_to),
            group: self.group.0,
            signed_in_ms: self.signed_in.map(millis),
            recovered_ms: self.recovered.map(millis),
            failure: self.failure.clone().map(|failure| pb::SourceFailure {
                gateway: failure.gateway,
                age_ms: millis(failure.age),
                cause: failure.cause,
                refuses_credentials: failure.refuses_credentials,
            }),
        }
    }

    fn from_message(m: pb::SourceStatus) -> Result<Self, DecodeError> {
        let credential = credential_from(&m.credential, "SourceStanding")?;
        Ok(Self {
            group: GroupId(m.group),
            source: SourceId { base: Base::from_stored(m.base), credential },
            counted: m.counted,
            rate: m.rate.map(|rate| RateReading {
                limit: rate.limit,
                remaining: rate.remaining,
                window: Duration::from_millis(rate.window_ms),
                age: Duration::from_millis(rate.age_ms),
            }),
            blobs: m.blobs.map(pause_from).transpose()?,
            manifests: m.manifests.map(pause_from).transpose()?,
            signed_in: m.signed_in_ms.map(Duration::from_millis),
            recovered: m.recovered_ms.map(Duration::from_millis),
            failure: m.failure.map(|failure| SourceFailure {
                gateway: failure.gateway,
                age: Duration::from_millis(failure.age_ms),
                cause: failure.cause,
                refuses_credentials: failure.refuses_credentials,
            }),
        })
    }
}

impl Record for Report {
    type Message = pb::Report;

    fn to_message(&self) -> pb::Report {
        pb::Report {
            draining: self.draining,
            downloads: self.downloads,
            requests: self.requests,
            circuits: self.circuits.iter().map(Record::to_message).collect(),
            released: self.released.0,
            read_objects: self.read_objects.iter().map(|object| object::object_to(object, 0)).collect(),
            disk_bytes: self.disk_bytes,
            disk_limit_bytes: self.disk_limit_bytes,
            certificate_expires_at: self.certificate_expires_at.map(|at| at.0),
            deleted_content: self.deleted_content.iter().map(entry_to).collect(),
            time: self.time.0,
        }
    }

    fn from_message(m: pb::Report) -> Result<Self, DecodeError> {
        let circuits = m.circuits.into_iter().map(SourceStatus::from_message).collect::<Result<_, _>>()?;
        Ok(Self {
            draining: m.draining,
            downloads: m.downloads,
            requests: m.requests,
            circuits,
            released: Revision(m.released),
            read_objects: m.read_objects.iter().map(object::object_from).collect::<Result<_, _>>()?,
            disk_bytes: m.disk_bytes,
            disk_limit_bytes: m.disk_limit_bytes,
            certificate_expires_at: m.certificate_expires_at.map(Timestamp),
            deleted_content: m.deleted_content.into_iter().map(Some).map(entry_from).collect::<Result<_, _>>()?,
            time: Timestamp(m.time),
        })
    }
}

impl Record for FleetMember {
    type Message = pb::FleetMember;

    fn to_message(&self) -> pb::FleetMember {
        pb::FleetMember {
            session: self.session.0,
            gateway: self.registration.gateway.0.clone(),
            region: self.registration.region.as_str().to_owned(),
            address: self.registration.address.clone(),
            version: self.registration.version.clone(),
            opened_at: self.opened_at.0,
            report: self.report.as_ref().map(Record::to_message),
            last_report_ago_ms: millis(self.last_report_ago),
        }
    }

    fn from_message(m: pb::FleetMember) -> Result<Self, DecodeError> {
        let region = m.region.parse().map_err(|_| DecodeError::field("FleetMember", "region"))?;
        Ok(Self {
            session: SessionId(m.session),
            registration: Registration {
                gateway: GatewayId(m.gateway),
                region,
                address: m.address,
                version: m.version,
            },
            opened_at: Timestamp(m.opened_at),
            report: m.report.map(Report::from_message).transpose()?,
            last_report_ago: Duration::from_millis(m.last_report_ago_ms),
        })
    }
}

impl Record for Fleet {
    type Message = pb::Fleet;

    fn to_message(&self) -> pb::Fleet {
        let clock = |clock: &WrongClock| pb::WrongClock {
            owner: clock.owner.clone(),
            compared_with: clock.compared_with.clone(),
            ahead_ms: clock.ahead_ms,
        };
        pb::Fleet {
            gateways: self.gateways.iter().map(Record::to_message).collect(),
            circuits: self.circuits.iter().map(Record::to_message).collect(),
            wrong_clocks: self.wrong_clocks.iter().map(clock).collect(),
        }
    }

    fn from_message(m: pb::Fleet) -> Result<Self, DecodeError> {
        let clock = |clock: pb::WrongClock| WrongClock {
            owner: clock.owner,
            compared_with: clock.compared_with,
            ahead_ms: clock.ahead_ms,
        };
        Ok(Self {
            gateways: m.gateways.into_iter().map(FleetMember::from_message).collect::<Result<_, _>>()?,
            circuits: m.circuits.into_iter().map(SourceStatus::from_message).collect::<Result<_, _>>()?,
            wrong_clocks: m.wrong_clocks.into_iter().map(clock).collect(),
        })
    }
}

/// A keep-alive of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeepAlive {
    pub session: SessionId,
    /// The report of its gateway.
    pub report: Report,
}

impl Record for KeepAlive {
    type Message = pb::KeepAliveRequest;

    fn to_message(&self) -> pb::KeepAliveRequest {
        pb::KeepAliveRequest { session: self.session.0, report: Some(self.report.to_message()) }
    }

    fn from_message(m: pb::KeepAliveRequest) -> Result<Self, DecodeError> {
        let report = Report::from_message(required(m.report, "KeepAliveRequest", "report")?)?;
        Ok(Self { session: SessionId(m.session), report })
    }
}

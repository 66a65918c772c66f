//! What is recorded about cached content: domain ↔ protobuf.

use super::codec::{DecodeError, Record};
use super::fields::digest;
use crate::cache::entry::{Absence, BlobLocation, ObjectKey, Route};
use crate::configuration::registry::UpstreamId;
use crate::epoch::{FencingToken, Revision};
use crate::pb::meta::v1 as pb;
use crate::time::Timestamp;

impl Record for BlobLocation {
    type Message = pb::BlobLocation;

    fn to_message(&self) -> pb::BlobLocation {
        pb::BlobLocation {
            digest: self.key.digest.hash().to_vec(),
            token: self.key.token.0,
            size: self.size,
            stored_at: self.stored_at.0,
        }
    }

    fn from_message(m: pb::BlobLocation) -> Result<Self, DecodeError> {
        let key = ObjectKey { digest: digest(&m.digest, "BlobLocation")?, token: FencingToken(m.token) };
        Ok(Self { key, size: m.size, stored_at: Timestamp(m.stored_at) })
    }
}

impl Record for Route {
    type Message = pb::Route;

    fn to_message(&self) -> pb::Route {
        let absence = |a: &Absence| pb::Absence { upstream: a.upstream.0, asked_at: a.asked_at.0, times: a.times };
        let not_here = self.not_here.iter().map(absence).collect();
        pb::Route { upstream: self.upstream.0, not_here, routing: self.routing.0 }
    }

    fn from_message(m: pb::Route) -> Result<Self, DecodeError> {
        let absence = |m: pb::Absence| Absence {
            upstream: UpstreamId(m.upstream),
            asked_at: Timestamp(m.asked_at),
            times: m.times,
        };
        let not_here = m.not_here.into_iter().map(absence).collect();
        Ok(Self { upstream: UpstreamId(m.upstream), not_here, routing: Revision(m.routing) })
    }
}

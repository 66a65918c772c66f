//! A cached tag: domain ↔ protobuf. The message has no field for the kind of answer, and uses the time zero instead.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use crate::cache::entry::{TagAnswer, TagEntry};
use crate::epoch::Epoch;
use crate::pb::meta::v1 as pb;
use crate::time::Timestamp;

impl Record for TagEntry {
    type Message = pb::TagEntry;

    fn to_message(&self) -> pb::TagEntry {
        pb::TagEntry {
            digest: self.digest.to_wire(),
            checked_at: self.checked_at.0,
            created_at: self.created_at.0,
            updated_at: self.updated_at.0,
            upstream_etag: self.upstream_etag.clone(),
            gone_since: match self.answer {
                TagAnswer::Image => None,
                TagAnswer::Gone { since } => Some(since.0),
                TagAnswer::Withdrawn | TagAnswer::Missing => Some(0),
            },
            upstream_epoch: self.upstream_epoch.0,
            history: self.history.to_wire(),
        }
    }

    fn from_message(m: pb::TagEntry) -> Result<Self, DecodeError> {
        Ok(Self {
            digest: WireField::from_wire(m.digest, "TagEntry", "digest")?,
            checked_at: Timestamp(m.checked_at),
            created_at: Timestamp(m.created_at),
            updated_at: Timestamp(m.updated_at),
            upstream_etag: m.upstream_etag,
            answer: match (m.gone_since, m.created_at) {
                (None, _) => TagAnswer::Image,
                (Some(0), 0) => TagAnswer::Missing,
                (Some(0), _) => TagAnswer::Withdrawn,
                (Some(since), _) => TagAnswer::Gone { since: Timestamp(since) },
            },
            upstream_epoch: Epoch(m.upstream_epoch),
            history: WireField::from_wire(m.history, "TagEntry", "history")?,
        })
    }
}

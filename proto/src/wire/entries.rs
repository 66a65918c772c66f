//! Cache entries and their counts: domain ↔ protobuf.

use super::codec::{DecodeError, Record};
use super::fields::{digest, entry_from, entry_to, kind_from, kind_to, optional, required};
use crate::cache::entry::{CachedEntry, Usage};
use crate::configuration::registry::{GroupId, UpstreamId};
use crate::epoch::Epoch;
use crate::metadata::query::EntryCounts;
use crate::metadata::row::EntryCount;
use crate::pb::meta::v1 as pb;
use crate::time::Timestamp;

impl Record for EntryCounts {
    type Message = pb::EntryCounts;

    fn to_message(&self) -> pb::EntryCounts {
        let encode = |(upstream, count): &(UpstreamId, EntryCount)| pb::UpstreamEntries {
            upstream: upstream.0,
            count: Some(count.to_message()),
        };
        pb::EntryCounts { upstreams: self.0.iter().map(encode).collect() }
    }

    fn from_message(m: pb::EntryCounts) -> Result<Self, DecodeError> {
        let decode = |m: pb::UpstreamEntries| {
            let count = EntryCount::from_message(required(m.count, "UpstreamEntries", "count")?)?;
            Ok((UpstreamId(m.upstream), count))
        };
        m.upstreams.into_iter().map(decode).collect::<Result<_, _>>().map(Self)
    }
}

impl Record for CachedEntry {
    type Message = pb::CachedEntry;

    fn to_message(&self) -> pb::CachedEntry {
        pb::CachedEntry {
            entry: Some(entry_to(&self.entry)),
            kind: kind_to(self.kind),
            digest: self.digest.hash().to_vec(),
            checked_at: self.checked_at.0,
            created_at: self.created_at.0,
            updated_at: self.updated_at.0,
            upstream_etag: self.upstream_etag.clone(),
            content: self.content.as_ref().map(Record::to_message),
            usage: Some(self.usage.to_message()),
        }
    }

    fn from_message(m: pb::CachedEntry) -> Result<Self, DecodeError> {
        const NAME: &str = "CachedEntry";
        Ok(Self {
            entry: entry_from(m.entry)?,
            kind: kind_from(m.kind, NAME)?,
            digest: digest(&m.digest, NAME)?,
            checked_at: Timestamp(m.checked_at),
            created_at: Timestamp(m.created_at),
            updated_at: Timestamp(m.updated_at),
            upstream_etag: m.upstream_etag,
            content: optional(m.content)?,
            usage: Usage::from_message(required(m.usage, NAME, "usage")?)?,
        })
    }
}

impl Record for EntryCount {
    type Message = pb::EntryCount;

    fn to_message(&self) -> pb::EntryCount {
        let other_groups = self
            .other_groups
            .iter()
            .map(|(group, weight)| pb::GroupEntries { group: group.0, weight: *weight })
            .collect();
        pb::EntryCount { epoch: self.epoch.0, entries: self.entries, descriptors: self.descriptors, other_groups }
    }

    fn from_message(m: pb::EntryCount) -> Result<Self, DecodeError> {
        let other_groups =
            m.other_groups.iter().map(|other_group| (GroupId(other_group.group), other_group.weight)).collect();
        Ok(Self { epoch: Epoch(m.epoch), entries: m.entries, descriptors: m.descriptors, other_groups })
    }
}

/// The group of a registry or upstream row, without decoding the rest of it.
pub fn group_of_row(row: &[u8]) -> Result<GroupId, DecodeError> {
    let message = <pb::OfGroup as prost::Message>::decode(row);
    message.map(|row| GroupId(row.group)).map_err(|error| DecodeError::Protobuf(error.to_string()))
}

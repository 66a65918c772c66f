//! The list of cache entries: domain ↔ protobuf. Only sent, never stored.

use super::codec::{DecodeError, Record};
use super::fields::{count, digest, entry_from, entry_to, kind_from, kind_to, repository, required, sha1_from};
use super::pb::meta::v1 as pb;
use crate::domain::entry::{CachedEntry, ContentAccess, Usage};
use crate::domain::epoch::Epoch;
use crate::domain::query::{EntryCounts, EntryPage, EntryQuery};
use crate::domain::registry::UpstreamId;
use crate::domain::row::EntryCount;
use crate::domain::time::Timestamp;

impl Record for EntryQuery {
    type Message = pb::EntryQuery;

    fn to_message(&self) -> pb::EntryQuery {
        pb::EntryQuery {
            upstream: self.upstream.0,
            repository: self.repository.as_ref().map(ToString::to_string),
            search: self.search.clone(),
            reserved: self.reserved,
            page: self.page,
            per_page: self.per_page as u64,
        }
    }

    fn from_message(m: pb::EntryQuery) -> Result<Self, DecodeError> {
        Ok(Self {
            upstream: UpstreamId(m.upstream),
            repository: m.repository.map(|name| repository(&name, "EntryQuery")).transpose()?,
            search: m.search,
            reserved: m.reserved,
            page: m.page,
            per_page: count(m.per_page),
        })
    }
}

impl Record for EntryPage {
    type Message = pb::EntryPage;

    fn to_message(&self) -> pb::EntryPage {
        pb::EntryPage {
            entries: self.entries.iter().map(Record::to_message).collect(),
            has_next: self.has_next,
            total: self.total,
            is_cut: self.is_cut,
        }
    }

    fn from_message(m: pb::EntryPage) -> Result<Self, DecodeError> {
        Ok(Self {
            entries: m.entries.into_iter().map(CachedEntry::from_message).collect::<Result<_, _>>()?,
            has_next: m.has_next,
            total: m.total,
            is_cut: m.is_cut,
        })
    }
}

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
        let content = self.content.as_ref().map(|content| pb::EntryContent {
            size: content.size,
            media_type: content.media_type.as_str().to_owned(),
            sha1: content.sha1.map(|hash| hash.to_vec()).unwrap_or_default(),
            created_at: content.created_at.0,
            upstream_epoch: content.upstream_epoch.0,
        });
        pb::CachedEntry {
            entry: Some(entry_to(&self.entry)),
            kind: kind_to(self.kind),
            digest: self.digest.hash().to_vec(),
            checked_at: self.checked_at.0,
            created_at: self.created_at.0,
            updated_at: self.updated_at.0,
            upstream_etag: self.upstream_etag.clone(),
            content,
            usage: Some(self.usage.to_message()),
        }
    }

    fn from_message(m: pb::CachedEntry) -> Result<Self, DecodeError> {
        const NAME: &str = "CachedEntry";
        let kind = kind_from(m.kind, NAME)?;
        let content = |m: pb::EntryContent| {
            Ok(ContentAccess {
                kind,
                size: m.size,
                media_type: m.media_type.parse().map_err(|_| DecodeError::field("EntryContent", "media_type"))?,
                sha1: sha1_from(&m.sha1, "EntryContent")?,
                created_at: Timestamp(m.created_at),
                upstream_epoch: Epoch(m.upstream_epoch),
            })
        };
        Ok(Self {
            entry: entry_from(m.entry)?,
            kind,
            digest: digest(&m.digest, NAME)?,
            checked_at: Timestamp(m.checked_at),
            created_at: Timestamp(m.created_at),
            updated_at: Timestamp(m.updated_at),
            upstream_etag: m.upstream_etag,
            content: m.content.map(content).transpose()?,
            usage: Usage::from_message(required(m.usage, NAME, "usage")?)?,
        })
    }
}

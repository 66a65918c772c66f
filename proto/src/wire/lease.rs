//! Lease keys, and the results that gateways record: domain ↔ protobuf.

use std::time::Duration;

use super::codec::{DecodeError, Record};
use super::fields::{digest, entry_from, entry_to, key_from, key_to, kind_from, kind_to, millis, region, sha1_from};
use crate::cache::entry::{Descriptor, ObjectKey};
use crate::cache::lease::{AccessByHead, Completion, FetchedContent, LeaseKey, TagVerdict};
use crate::configuration::registry::{GroupId, RegistryId, UpstreamId};
use crate::epoch::{Epoch, FencingToken, Revision};
use crate::pb::meta::v1 as pb;

fn fetched_to(fetched: &FetchedContent) -> pb::FetchedContent {
    pb::FetchedContent {
        digest: fetched.object.digest.hash().to_vec(),
        object_token: fetched.object.token.0,
        region: fetched.region.as_str().to_owned(),
        size: fetched.size,
        media_type: fetched.media_type.as_str().to_owned(),
        kind: kind_to(fetched.kind),
        sha1: fetched.sha1.map(|hash| hash.to_vec()).unwrap_or_default(),
        children: fetched.children.iter().map(Record::to_message).collect(),
        unreadable: fetched.unreadable.map(|token| token.0),
        copied: fetched.copied,
        group: fetched.group.0,
        prefetched: fetched.is_prefetched,
    }
}

fn fetched_from(m: pb::FetchedContent) -> Result<FetchedContent, DecodeError> {
    const NAME: &str = "FetchedContent";
    Ok(FetchedContent {
        object: ObjectKey { digest: digest(&m.digest, NAME)?, token: FencingToken(m.object_token) },
        region: region(&m.region, NAME)?,
        size: m.size,
        media_type: m.media_type.parse().map_err(|_| DecodeError::field(NAME, "media_type"))?,
        kind: kind_from(m.kind, NAME)?,
        sha1: sha1_from(&m.sha1, NAME)?,
        children: m.children.into_iter().map(Descriptor::from_message).collect::<Result<_, _>>()?,
        unreadable: m.unreadable.map(FencingToken),
        copied: m.copied,
        group: GroupId(m.group),
        is_prefetched: m.prefetched,
    })
}

fn verdict_to(verdict: &TagVerdict) -> pb::complete::Tag {
    match verdict {
        TagVerdict::Names { digest, upstream_etag, registry, not_here, routing, age, group } => {
            pb::complete::Tag::Names(pb::Names {
                digest: digest.hash().to_vec(),
                upstream_etag: upstream_etag.clone(),
                registry: registry.map_or(0, |registry| registry.0),
                not_here: not_here.iter().map(|id| id.0).collect(),
                routing: routing.0,
                age_ms: millis(*age),
                group: group.0,
            })
        }
        TagVerdict::NotHere { forbidden, registry } => {
            let registry = registry.map_or(0, |registry| registry.0);
            pb::complete::Tag::NotHere(pb::NotHere { forbidden: *forbidden, registry })
        }
    }
}

fn verdict_from(verdict: pb::complete::Tag) -> Result<TagVerdict, DecodeError> {
    Ok(match verdict {
        pb::complete::Tag::Names(names) => TagVerdict::Names {
            digest: digest(&names.digest, "Names")?,
            upstream_etag: names.upstream_etag,
            registry: (names.registry != 0).then_some(RegistryId(names.registry)),
            not_here: names.not_here.into_iter().map(UpstreamId).collect(),
            routing: Revision(names.routing),
            age: Duration::from_millis(names.age_ms),
            group: GroupId(names.group),
        },
        pb::complete::Tag::NotHere(pb::NotHere { forbidden, registry }) => {
            TagVerdict::NotHere { forbidden, registry: (registry != 0).then_some(RegistryId(registry)) }
        }
    })
}

pub(super) fn completion_to(completion: &Completion) -> pb::Complete {
    pb::Complete {
        key: Some(key_to(&completion.key)),
        token: completion.token.0,
        began: completion.began.0,
        entry: Some(entry_to(&completion.entry)),
        fetched: completion.fetched.as_ref().map(fetched_to),
        tag: completion.tag.as_ref().map(verdict_to),
    }
}

pub(super) fn completion_from(m: pb::Complete) -> Result<Completion, DecodeError> {
    Ok(Completion {
        key: key_from(m.key)?,
        token: FencingToken(m.token),
        began: Revision(m.began),
        entry: entry_from(m.entry)?,
        fetched: m.fetched.map(fetched_from).transpose()?,
        tag: m.tag.map(verdict_from).transpose()?,
    })
}

pub(super) fn access_by_head_to(confirmed: &AccessByHead) -> pb::RecordAccess {
    pb::RecordAccess {
        entry: Some(entry_to(&confirmed.entry)),
        upstream_epoch: confirmed.upstream_epoch.0,
        began: confirmed.began.0,
        region: confirmed.region.as_str().to_owned(),
        media_type: confirmed.media_type.as_str().to_owned(),
        kind: kind_to(confirmed.kind),
        group: confirmed.group.0,
    }
}

pub(super) fn access_by_head_from(m: pb::RecordAccess) -> Result<AccessByHead, DecodeError> {
    const NAME: &str = "RecordAccess";
    Ok(AccessByHead {
        entry: entry_from(m.entry)?,
        upstream_epoch: Epoch(m.upstream_epoch),
        began: Revision(m.began),
        region: region(&m.region, NAME)?,
        media_type: m.media_type.parse().map_err(|_| DecodeError::field(NAME, "media_type"))?,
        kind: kind_from(m.kind, NAME)?,
        group: GroupId(m.group),
    })
}

impl Record for LeaseKey {
    type Message = pb::LeaseKey;

    fn to_message(&self) -> pb::LeaseKey {
        key_to(self)
    }

    fn from_message(m: pb::LeaseKey) -> Result<Self, DecodeError> {
        key_from(Some(m))
    }
}

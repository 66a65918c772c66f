//! Converts the messages about gateway sessions and download leases to and from protobuf.

use std::time::Duration;

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use crate::cache::lease::{Acquired, LeaseKey, SessionId, TagOutcome};
use crate::configuration::upstream::SourceId;
use crate::epoch::FencingToken;
use crate::metadata::fleet::Report;
use crate::pb::meta::v1 as pb;

/// The message by which a gateway regularly extends its session in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeepAlive {
    pub session: SessionId,
    /// The gateway's current status.
    pub report: Report,
}

/// A request to wait until another gateway's lease on a download has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwaitRelease {
    pub key: LeaseKey,
    /// The fencing token under which the current holder got the lease. The wait ends when that token is no longer
    /// valid.
    pub token: FencingToken,
    /// The longest time to wait.
    pub patience: Duration,
}

reshaped! {
    [KeepAlive { session, report }] = KeepAliveRequest { session, report },
    [AwaitRelease { key, token, patience: timeout_ms }] = AwaitReleaseRequest { key, token, timeout_ms },
}

variant_by_variant! {
    LeaseKey => lease_key::Kind in LeaseKey.kind;
    messages {
        [LeaseKey::Blob { region, source: SourceId { base, credential }, digest }] =
            Blob as BlobKey { region, base, credential, digest },
    }
    values {
        [LeaseKey::Manifest(entry)] = Manifest(entry),
    }
}

variant_by_variant! {
    Acquired => acquired::Answer in Acquired.answer;
    messages {
        [Acquired::Stored { location, access }] = Stored as StoredContent { location, access },
    }
    values {
        [Acquired::Granted(token)] = Granted(token),
        [Acquired::Held(holder)] = Held(holder),
    }
}

variant_by_variant! {
    TagOutcome => complete::Tag;
    messages {
        [TagOutcome::Names { digest, upstream_etag, registry, not_here, routing, age: age_ms, group }] =
            Names { digest, upstream_etag, registry, not_here, routing, age_ms, group },
        [TagOutcome::NotHere { forbidden, registry }] = NotHere { forbidden, registry },
    }
}

//! Leases ensure that only one gateway of the cluster downloads a blob or manifest at a time. A gateway holds its
//! leases through a session that it keeps alive. Fencing tokens identify late results of a former leaseholder.

use std::time::Duration;

use super::entry::{BlobLocation, ContentAccess, ContentKind, Descriptor, EntryRef, ObjectKey};
use crate::configuration::registry::{GroupId, RegionId, RegistryId, UpstreamId};
use crate::configuration::upstream::SourceId;
use crate::epoch::{Epoch, FencingToken, Revision};
use crate::image::digest::Digest;
use crate::image::media_type::MediaType;
use crate::time::Timestamp;

/// How long a gateway's session with the metadata nodes lasts without a keep-alive. When it expires, the gateway loses
/// its download leases. A new raft leader waits this long before it expires sessions, so that a change of leader
/// interrupts no work.
pub const SESSION_TTL: Duration = Duration::from_secs(3);

/// How often a gateway sends a keep-alive to the metadata nodes. The gateway has three attempts before [`SESSION_TTL`]
/// passes and the nodes consider it dead.
pub const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(1);

/// Identifies a gateway's session: its registration with the metadata nodes, which lasts while it sends keep-alives.
/// The gateway's download leases end with the session. The number is the raft log index at which the session was
/// opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// Identifies the download that a lease covers. Only the gateway that holds the lease runs that download.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LeaseKey {
    /// The download of one blob, from one account at one registry, into one region's object store.
    Blob {
        /// The region whose object store receives the bytes.
        region: RegionId,
        /// The registry and credentials that the bytes are fetched with.
        source: SourceId,
        digest: Digest,
    },
    /// The fetch or revalidation of one manifest, by tag or by digest.
    Manifest(EntryRef),
}

/// A gateway's name. It is stable over restarts, so that the metadata nodes recognise a restarted gateway and release
/// the download leases of its previous run.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GatewayId(pub String);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcquireRequest {
    /// The requesting gateway's session with the metadata nodes. The lease ends if that session expires.
    pub session: SessionId,
    /// The download that the lease is requested for.
    pub key: LeaseKey,
    /// The cache entry under which the download will be recorded. If the content is already stored and the entry's
    /// repository is permitted to serve it, no lease is granted, and the response is `Acquired::Stored`.
    pub entry: EntryRef,
    /// The upstream's cache generation (epoch) as the requesting gateway knows it. A new URL or user name raises the
    /// epoch, so a gateway with outdated settings gets no lease.
    pub upstream_epoch: Epoch,
    /// The region whose object store is checked for the content.
    pub region: RegionId,
    /// Set if the gateway has found the stored copy missing or damaged. The value is the token in that copy's object
    /// key. The copy then does not count as stored, so that a lease for a new download can be granted.
    pub unreadable: Option<FencingToken>,
}

/// The result of a download that a gateway ran under a lease. The metadata records the result and releases the lease in
/// one step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Completion {
    pub key: LeaseKey,
    /// The lease's fencing token. The completion is refused if the lease is no longer held under this token.
    pub token: FencingToken,
    /// The revision (raft log index) at which the download began. If one gateway has taken over the download from
    /// another, this is when the first gateway got the lease. The result is discarded if the cache was purged or the
    /// upstream was changed after this revision.
    pub began: Revision,
    /// The cache entry that the download was for.
    pub entry: EntryRef,
    /// Content that was received completely, verified, and written to the object store.
    pub fetched: Option<FetchedContent>,
    /// The upstream's answer for the tag.
    pub tag: Option<TagOutcome>,
}

/// Downloaded content. It came from the cache entry's upstream, or from another region's object store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedContent {
    /// The key under which the content was written to the object store.
    pub object: ObjectKey,
    /// The region whose object store holds the downloaded content.
    pub region: RegionId,
    /// The size of the content in bytes.
    pub size: u64,
    /// The media type as the upstream sent it.
    pub media_type: MediaType,
    /// Whether the content is a manifest or a blob.
    pub kind: ContentKind,
    /// For a manifest, the blobs and manifests that it refers to.
    pub children: Vec<Descriptor>,
    /// Set if the new object replaces a missing or damaged copy of the same content. The value identifies that copy: it
    /// is the token in the copy's object key.
    pub unreadable: Option<FencingToken>,
    /// Whether the content was copied from another region's object store instead of being downloaded from an upstream.
    /// If so, the metadata records only where the new copy is. It does not give the repository permission to serve the
    /// content, so the repository must have that permission already.
    pub copied: bool,
    /// The group (tenant) that is charged for the object's space in the store.
    pub group: GroupId,
    /// Whether the content was downloaded before a client requested it.
    pub is_prefetched: bool,
}

impl FetchedContent {
    /// Builds the record that allows a repository to serve this downloaded content. It is written at time `now` and
    /// raft log index `revision`. If the previous record `before` is still valid, its creation time and revision are
    /// kept.
    pub fn access(
        &self,
        before: Option<&ContentAccess>,
        upstream_epoch: Epoch,
        now: Timestamp,
        revision: Revision,
    ) -> ContentAccess {
        let before = before.filter(|before| before.upstream_epoch == upstream_epoch);
        ContentAccess {
            size: self.size,
            media_type: self.media_type.clone(),
            kind: self.kind,
            created_at: before.map_or(now, |before| before.created_at),
            create_revision: before.map_or(revision, |before| before.create_revision),
            upstream_epoch,
        }
    }
}

/// An upstream's answer for a tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TagOutcome {
    /// The upstream has the tag, and the tag points to `digest`.
    Names {
        digest: Digest,
        /// The upstream's own `ETag`.
        upstream_etag: Option<String>,
        /// The virtual registry through which the tag was requested, so that the metadata can record which of its
        /// upstreams has the tag. `None` if the client addressed the upstream directly.
        registry: Option<RegistryId>,
        /// The upstreams with a higher priority that do not have the tag.
        not_here: Vec<UpstreamId>,
        /// The version of the registry's upstream configuration ([`crate::configuration::registry::Registry::routing`])
        /// when the tag was looked up.
        routing: Revision,
        /// How long ago the upstream answered. This is zero, unless the gateway had to postpone recording the answer
        /// because the metadata nodes were unavailable.
        age: Duration,
        /// The group of the client that pulls the tag.
        group: GroupId,
    },
    /// The upstream does not serve the tag.
    NotHere {
        /// The upstream explicitly denies the image, so that a cached copy must not be served either.
        forbidden: bool,
        /// The virtual registry for which the negative answer is cached. It is set only if that registry already gets
        /// the tag from an upstream with a lower priority, and was checking whether this upstream has the tag by now.
        registry: Option<RegistryId>,
    },
}

/// A request to let an upstream serve content that is already stored, without downloading it again. The content was
/// downloaded through another upstream with the same registry address. A HEAD request with this upstream's own
/// credentials has confirmed that it has access to the content too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessByHead {
    /// The cache entry that is to serve the content. Its reference is the content's digest.
    pub entry: EntryRef,
    /// The upstream's cache generation (epoch) when the HEAD request was sent. A purge of its cache, or a new URL or
    /// user name, raises the epoch.
    pub upstream_epoch: Epoch,
    /// The latest metadata revision (raft log index) that the gateway knew before it sent the HEAD request. If the
    /// cache entry was purged after this revision, this command is refused.
    pub began: Revision,
    /// The region whose object store holds the bytes.
    pub region: RegionId,
    /// The media type to serve the content with.
    pub media_type: MediaType,
    /// Whether the content is a manifest or a blob.
    pub kind: ContentKind,
    /// The group of the client that pulls the content.
    pub group: GroupId,
}

/// The response to an [`AcquireRequest`]. The state machine checks for stored content and for the lease in one atomic
/// step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Acquired {
    /// The lease was granted.
    Granted(FencingToken),
    /// Another gateway holds the lease, and is running the download.
    Held(Holder),
    /// No download is needed: the content is already stored, and the requested repository may serve it.
    Stored {
        /// Where the bytes are.
        location: BlobLocation,
        access: ContentAccess,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub session: SessionId,
    pub token: FencingToken,
    /// The address (`host:port`) at which other gateways can stream the download from the leaseholder; empty if the
    /// leaseholder accepts no such connections.
    pub address: String,
}

//! Sessions and leases: at most one gateway does a piece of work, and late results are recognised.

use std::time::Duration;

use super::entry::{BlobLocation, ContentAccess, ContentKind, Descriptor, EntryRef, ObjectKey};
use crate::configuration::registry::{GroupId, RegionId, RegistryId, UpstreamId};
use crate::configuration::upstream::SourceId;
use crate::epoch::{Epoch, FencingToken, Revision};
use crate::image::digest::Digest;
use crate::image::media_type::MediaType;
use crate::time::Timestamp;

/// How long a session lives without a keep-alive. A new raft leader waits this long before it expires sessions, so that a change
/// of leader interrupts no work.
pub const SESSION_TTL: Duration = Duration::from_secs(3);

/// How often a gateway keeps its session alive: three attempts within [`SESSION_TTL`].
pub const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(1);

/// A gateway's session. Its leases end with it. The number is the revision that opened the session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// The work that a lease covers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LeaseKey {
    /// The download of one blob from one source into one region's object store.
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

/// A gateway's name. It is stable over restarts, so that a new session ends the gateway's old one and its leases.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GatewayId(pub String);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcquireRequest {
    /// The session that will hold the lease.
    pub session: SessionId,
    /// The work that the lease covers.
    pub key: LeaseKey,
    /// The entry that the work is for. The result is recorded there, and its content access decides about `Stored`.
    pub entry: EntryRef,
    /// The upstream's epoch as the requesting gateway knows it. No lease is granted for an outdated URL or outdated credentials.
    pub upstream_epoch: Epoch,
    /// The region whose object store is checked for the content.
    pub region: RegionId,
    /// An object that was found missing or damaged, and does not count as stored.
    pub unreadable: Option<FencingToken>,
}

/// The result of work done under a lease. It is recorded, and the lease released, in one step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Completion {
    pub key: LeaseKey,
    /// The lease's fencing token. The completion is refused if another one is in force.
    pub token: FencingToken,
    /// The revision at which the work began (the first grant, if the work was handed over). A purge or a change of the upstream
    /// after this revision discards the result.
    pub began: Revision,
    /// The entry the work was for.
    pub entry: EntryRef,
    /// Content that was received completely, verified, and written to the object store.
    pub fetched: Option<FetchedContent>,
    /// The upstream's answer for the tag.
    pub tag: Option<TagVerdict>,
}

/// Content that the entry's upstream delivered, or that was copied from another region's object store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedContent {
    /// The object that was committed.
    pub object: ObjectKey,
    /// The region whose object store holds it.
    pub region: RegionId,
    /// Its size in bytes.
    pub size: u64,
    /// The media type as the upstream sent it.
    pub media_type: MediaType,
    /// Manifest or blob.
    pub kind: ContentKind,
    /// SHA-1 for the management API; only present for manifests.
    pub sha1: Option<[u8; 20]>,
    /// The descriptors in a manifest.
    pub children: Vec<Descriptor>,
    /// The missing or damaged object that this one replaces.
    pub unreadable: Option<FencingToken>,
    /// The content was copied from another region's object store, without asking an upstream. Only its location is recorded: it
    /// requires existing content access of the entry, and grants none.
    pub copied: bool,
    /// The group whose part of the store the object takes.
    pub group: GroupId,
    /// Whether it was downloaded before a client requested it.
    pub is_prefetched: bool,
}

impl FetchedContent {
    /// The content access after this download is recorded at `now` and `revision`. `before` is the one until then.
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
            sha1: self.sha1,
            created_at: before.map_or(now, |before| before.created_at),
            create_revision: before.map_or(revision, |before| before.create_revision),
            upstream_epoch,
        }
    }
}

/// An upstream's answer for a tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TagVerdict {
    /// It names this digest.
    Names {
        digest: Digest,
        /// The upstream's own `ETag`.
        upstream_etag: Option<String>,
        /// The virtual registry that the upstream lookup was for. The route is stored for it. `None` if the client named the
        /// upstream itself.
        registry: Option<RegistryId>,
        /// The upstreams with a higher priority that do not have the tag.
        not_here: Vec<UpstreamId>,
        /// The registry's [`crate::configuration::registry::Registry::routing`] during the lookup.
        routing: Revision,
        /// How long ago the upstream answered. Not zero if the answer is recorded after an outage of the metadata.
        age: Duration,
        /// The group that pulls.
        group: GroupId,
    },
    /// The upstream does not serve it.
    NotHere {
        /// The upstream explicitly denies the image, so that a cached copy must not be served either.
        forbidden: bool,
        /// The virtual registry whose route skips this upstream, if the upstream was asked again because of that route.
        registry: Option<RegistryId>,
    },
}

/// Content access confirmed by a HEAD request: another upstream with the same registry address delivered the stored content, and
/// this upstream confirms, with its own credentials, that its repository has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessByHead {
    /// The entry; its reference is the digest.
    pub entry: EntryRef,
    /// The upstream's epoch at the time of the request.
    pub upstream_epoch: Epoch,
    /// The latest revision known before the request.
    pub began: Revision,
    /// The region whose object store holds the bytes.
    pub region: RegionId,
    /// The media type to serve the content with.
    pub media_type: MediaType,
    /// Manifest or blob.
    pub kind: ContentKind,
    /// The group that pulls.
    pub group: GroupId,
}

/// The response to an [`AcquireRequest`], decided while one command is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Acquired {
    /// The lease was granted.
    Granted(FencingToken),
    /// Another session holds the lease.
    Held(Holder),
    /// No work is needed: the content is stored and the entry has content access.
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
    /// The holder's address for other gateways, `host:port`; empty if it serves no peers.
    pub address: String,
}

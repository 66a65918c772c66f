//! The results of commands, and the changes that gateways are notified of.

use crate::cache::entry::{BlobLocation, EntryRef, TagEntry};
use crate::cache::lease::{Acquired, SessionId};
use crate::cache::object::Evicted;
use crate::configuration::registry::{
    ClaimRuleId, GroupId, IdentityProviderId, LinkId, RegistryId, SigningKeyId, TokenId, UpstreamId,
};
use crate::epoch::{FencingToken, Revision};
use crate::metadata::refusal::Refusal;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanupProgress {
    /// Fencing token of the gateway that runs the cleanup.
    pub run: FencingToken,
    /// Entries removed, including those removed by gateways that ran it before.
    pub deleted_entries: u64,
    /// Their size in bytes.
    pub deleted_bytes: u64,
    /// Whether every entry was examined.
    pub is_complete: bool,
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The command was applied.
    Done,
    /// `Bootstrap`: whether anything was created.
    Bootstrapped {
        /// `false` where a registry existed already.
        created: bool,
    },
    /// `CreateGroup`.
    GroupCreated(GroupId),
    /// `CreateRegistry`.
    RegistryCreated {
        registry: RegistryId,
        /// Its group, which may be new too.
        group: GroupId,
    },
    /// `CreateUpstream`.
    UpstreamCreated {
        upstream: UpstreamId,
        /// Its link to the registry.
        link: LinkId,
        /// Its position there, from 1.
        position: u32,
    },
    /// `CreateUnlinkedUpstream`.
    UnlinkedUpstreamCreated(UpstreamId),
    /// `Link` and `MoveLink`.
    Linked {
        link: LinkId,
        /// Its position, from 1.
        position: u32,
    },
    /// `CreateToken`.
    TokenCreated(TokenId),
    /// `AddSigningKey`.
    SigningKeyAdded(SigningKeyId),
    /// `PutIdentityProvider`.
    IdentityProviderPut(IdentityProviderId),
    /// `PutClaimRule`.
    ClaimRulePut(ClaimRuleId),
    /// `BeginCleanup` and `DropUnused`.
    Cleaned(CleanupProgress),
    /// `EvictObjects`.
    Evicted(Evicted),
    /// `DropInvalidated`.
    InvalidatedDropped {
        /// Number of entries removed.
        entries: u64,
        /// Whether no invalidated entry is left.
        is_complete: bool,
    },
    /// `Sweep`.
    Swept {
        /// Number of rows removed.
        rows: u64,
        /// Whether today's sweep has examined all rows.
        is_complete: bool,
    },
    /// `OpenSession`.
    SessionOpened(SessionId),
    /// `Acquire`.
    Acquired(Acquired),
    /// `Complete`.
    Completed(CompletionResult),
}

/// The result of a completion whose fencing token was valid. The lease is released in either case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompletionResult {
    /// The result was recorded. If content was delivered, this is the live object. It differs from the one that was written if
    /// another gateway stored the digest first; the writer then deletes its own object.
    Live(Option<BlobLocation>),
    /// The entry was purged or the upstream changed while the work ran. Nothing was recorded.
    Outdated,
}

/// A change that gateways are notified of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub revision: Revision,
    /// The subject of the change.
    pub kind: Changed,
}

/// What gateways are notified of. All other rows are read on demand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Changed {
    /// Groups, registries, upstreams, links or tokens changed: gateways read the configuration again.
    Configuration,
    /// An entry was purged: gateways remove it from their metadata cache.
    Purged(EntryRef),
    /// Entries were evicted whose objects stay: gateways remove only these.
    Evicted(Vec<EntryRef>),
    /// A tag is new, has moved, or has disappeared or returned at its upstream: gateways no longer use the previous row.
    Tag(EntryRef, Box<TagEntry>),
}

/// An event for a watcher.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchEvent {
    Changed(Change),
    /// Every change up to this revision has been delivered. A later watch can resume from here.
    Progress(Revision),
}

/// The effects of one applied command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The response to the proposer.
    pub outcome: Result<Outcome, Refusal>,
    /// Notifications for gateways, in order.
    pub changes: Vec<Change>,
}

//! The results of commands, and the changes that gateways are notified of.

use crate::cache::entry::{BlobLocation, EntryRef, TagEntry};
use crate::cache::lease::{Acquired, SessionId};
use crate::cache::object::Evicted;
use crate::cache::source::{RepositorySource, SourceKey};
use crate::configuration::registry::{
    GroupId, IdentityProviderId, LinkId, RegistryId, SignInRuleId, SigningKeyId, TokenId, UpstreamId,
};
use crate::epoch::Revision;
use crate::image::full_name::FullName;
use crate::metadata::refusal::Refusal;
use crate::records::checks::{CheckRun, ResultsVoided};
use crate::records::facts::PassesChanged;

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The command was applied.
    Done,
    /// The result of `Command::Transaction`: that of each of its commands.
    Committed(Vec<Outcome>),
    /// The run that the worker is to check, if any is due.
    CheckClaimed(Option<Box<CheckRun>>),
    ResultsVoided(ResultsVoided),
    /// The result of `Command::Bootstrap`.
    Bootstrapped {
        /// Whether anything was created. `false` if a registry already existed.
        created: bool,
    },
    /// The result of `Command::CreateGroup`.
    GroupCreated(GroupId),
    /// The result of `Command::CreateRegistry`.
    RegistryCreated {
        registry: RegistryId,
        /// The group of the new registry. The command may have created the group too.
        group: GroupId,
    },
    /// The result of `Command::ExpireAutomaticUpstream`: whether the upstream was removed.
    UpstreamExpired(bool),
    /// The result of `Command::CreateUpstream` and `Command::CreateAutomaticUpstream`.
    UpstreamCreated {
        upstream: UpstreamId,
        /// The id of the upstream's entry in the virtual registry's list of upstreams.
        link: LinkId,
        /// The upstream's position in the registry, from 1.
        position: u32,
    },
    /// The result of `Command::CreateUnlinkedUpstream`.
    UnlinkedUpstreamCreated(UpstreamId),
    /// The result of `Command::Link` and `Command::MoveLink`.
    Linked {
        link: LinkId,
        /// The upstream's position in the virtual registry's list, from 1.
        position: u32,
    },
    /// The result of `Command::CreateToken`.
    TokenCreated(TokenId),
    /// The result of `Command::AddSigningKey`.
    SigningKeyAdded(SigningKeyId),
    /// The result of `Command::PutIdentityProvider`.
    IdentityProviderPut(IdentityProviderId),
    /// The result of `Command::PutSignInRule`.
    SignInRulePut(SignInRuleId),
    /// The result of `Command::DropUnused` and `Command::LimitFacts`, which remove one batch of unused rows.
    UnusedDropped {
        /// The key after which the next batch begins. `None` if all rows were examined.
        next: Option<Vec<u8>>,
    },
    /// The result of `Command::EvictObjects` and `Command::EvictUnused`.
    Evicted(Evicted),
    /// The result of `Command::DropInvalidated`.
    InvalidatedDropped {
        /// Number of entries removed.
        entries: u64,
        /// Whether no invalidated entry is left.
        is_complete: bool,
    },
    /// The result of `Command::Sweep`.
    Swept {
        /// Number of rows removed.
        rows: u64,
        /// Whether today's scan for obsolete rows has finished.
        is_complete: bool,
    },
    /// The result of `Command::MigrateRecords`.
    RecordsMigrated {
        is_complete: bool,
    },
    /// The result of `Command::DeriveSources`.
    SourcesDerived {
        is_complete: bool,
    },
    /// The result of `Command::OpenSession`.
    SessionOpened(SessionId),
    /// The result of `Command::Acquire`.
    Acquired(Acquired),
    /// The result of `Command::Complete`.
    Completed(CompletionResult),
}

/// The response of the metadata store when a gateway reports a finished download. The gateway's lease on the download
/// is released whether or not the download was recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompletionResult {
    /// The download was recorded. The value is the location of the stored content, or `None` if the download stored
    /// nothing. If another gateway stored the same digest first, the location is that of its copy, and the caller must
    /// delete its own.
    Live(Option<BlobLocation>),
    /// Nothing was recorded, because the cache entry was invalidated or the upstream was changed during the download.
    Outdated,
}

/// A change that gateways are notified of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub revision: Revision,
    /// What has changed.
    pub kind: Changed,
}

/// The kinds of change that are pushed to gateways. Gateways read all other metadata on demand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Changed {
    /// The configuration changed, such as a registry, an upstream or a token. Gateways then read all of it again.
    Configuration,
    /// A cache entry was deleted on request. Gateways drop it from their in-memory copy of the metadata.
    Purged(EntryRef),
    /// An eviction removed these cache entries, but kept their stored objects. Gateways drop these entries from their
    /// in-memory copy of the metadata.
    Evicted(Vec<EntryRef>),
    /// A tag was added, moved to another digest, disappeared from its upstream, or reappeared there. Gateways replace
    /// their cached row of the tag with this one.
    Tag(EntryRef, Box<TagEntry>),
    /// A name has a new source, or no longer has one.
    Source(SourceKey, Option<RepositorySource>),
    /// A digest has passed a check, or its passes were voided or have expired. Gateways update their copy of its facts.
    Passes(PassesChanged),
    /// An image with this full name has a new client, has new findings or has failed a check. The gateway that sends
    /// notices reviews it.
    Image { group: GroupId, name: FullName },
}

/// An event in the stream by which a gateway follows the changes of the metadata.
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

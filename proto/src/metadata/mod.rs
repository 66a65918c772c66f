//! The interfaces to the metadata: [`MetaStore`] for configuration and entries, [`Leases`] for sessions and single flight.
//!
//! Guarantees, which `roadstead_state::conformance` checks for every implementation:
//! - A write that returned `Ok` is durable. A refused write changed nothing. After [`MetaError::Unavailable`] the outcome is
//!   unknown.
//! - A `Linearizable` read sees every write that returned before it began. A `Local` read sees a state that this member has
//!   applied, and never an older one than it showed before.
//! - Fencing tokens strictly increase. Of two completions for one key, only the one with the token in force is recorded.
//! - A watcher receives every change after its revision, in order, or [`MetaError::Compacted`].
//!
//! `roadstead_node::LocalMeta` implements the traits on a raft member, and `roadstead_base::metadata::node_client` over gRPC. The latter
//! decides when a call is repeated; how long it may take is in [`crate::limits`].

pub mod command;
mod error;
pub mod fleet;
pub mod outcome;
pub mod query;
pub mod refusal;
pub mod row;
mod watch;

use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;

use crate::cache::cleanup_preview::{Preview, PreviewQuery};
use crate::cache::entry::{CachedEntry, EntryRef, ObjectKey, TagEntry, TagKey, Usage};
use crate::cache::lease::{AcquireRequest, Acquired, Completion, LeaseKey, SessionId};
use crate::cache::object::{ObjectsPage, ObjectsQuery, StorageQuery, StorageView};
use crate::cache::tag_history::{DigestTags, DigestTagsQuery};
use crate::configuration::Configuration;
use crate::configuration::registry::{GroupId, RegionId, UpstreamId};
use crate::epoch::{FencingToken, Revision};
use crate::image::name::{RepositoryName, Tag};
use crate::metadata::command::Command;
use crate::metadata::fleet::{Fleet, Registration, Report};
pub use crate::metadata::outcome::WatchEvent;
use crate::metadata::outcome::{CompletionResult, Outcome};
use crate::metadata::query::{
    Consistency, ContentQuery, ContentView, EntryCounts, EntryPage, EntryQuery, Query, QueryResponse, TagView,
    TokenView,
};
use crate::records::statistics::{StatisticsPage, StatisticsQuery};
use crate::records::story::search::{FoundStories, StoryQuery};
use crate::time::Timestamp;
pub use error::MetaError;
pub use watch::{ChangeFeed, Watch};

/// The value in a response of the expected kind.
macro_rules! expect {
    ($kind:path, $response:expr) => {
        match $response {
            $kind(value) => Ok(value),
            other => Err(unexpected(&other)),
        }
    };
}

/// A snapshot file, in pieces.
pub type SnapshotPieces = BoxStream<'static, Result<Vec<u8>, MetaError>>;

/// Configuration and cache entries.
///
/// Implementations provide `read`, `propose` and `watch`. The other methods are `read` with the type of its response.
#[async_trait]
pub trait MetaStore: Send + Sync + 'static {
    /// Runs a query. The response is of the variant that the query names.
    async fn read(&self, query: Query, consistency: Consistency) -> Result<QueryResponse, MetaError>;

    /// Applies a command. Returns once it is durable and applied.
    async fn propose(&self, command: Command) -> Result<Outcome, MetaError>;

    /// Every change after `after`, in order.
    async fn watch(&self, after: Revision) -> Result<Watch, MetaError>;

    /// The whole current metadata, for a backup. Only a raft group has the snapshots that a restore needs.
    async fn snapshot(&self) -> Result<SnapshotPieces, MetaError> {
        Err(MetaError::Unavailable("the metadata is not in a raft group".to_owned()))
    }

    /// The whole configuration.
    async fn configuration(&self, consistency: Consistency) -> Result<Configuration, MetaError> {
        expect!(QueryResponse::Configuration, self.read(Query::Configuration, consistency).await?)
    }

    /// A tag of a virtual registry: the last stored route and the entry of its upstream.
    async fn tag(&self, key: &TagKey, consistency: Consistency) -> Result<TagView, MetaError> {
        expect!(QueryResponse::Tag, self.read(Query::Tag(key.clone()), consistency).await?)
    }

    /// A tag of one upstream, as last recorded. An entry of an earlier epoch only shows that the upstream delivered the tag once.
    async fn tag_entry(
        &self,
        upstream: UpstreamId,
        repository: &RepositoryName,
        tag: &Tag,
        consistency: Consistency,
    ) -> Result<Option<TagEntry>, MetaError> {
        expect!(
            QueryResponse::TagEntry,
            self.read(Query::TagEntry { upstream, repository: repository.clone(), tag: tag.clone() }, consistency)
                .await?
        )
    }

    /// The tags that have pointed to a manifest, or to an index that names it. It reads all tags of the repository.
    async fn digest_tags(&self, query: &DigestTagsQuery, consistency: Consistency) -> Result<DigestTags, MetaError> {
        expect!(QueryResponse::DigestTags, self.read(Query::DigestTags(query.clone()), consistency).await?)
    }

    /// Whether an upstream ever delivered anything of a repository, under any address and credentials.
    async fn fetched_from(
        &self,
        upstream: UpstreamId,
        repository: &RepositoryName,
        consistency: Consistency,
    ) -> Result<bool, MetaError> {
        expect!(
            QueryResponse::FetchedFrom,
            self.read(Query::FetchedFrom { upstream, repository: repository.clone() }, consistency).await?
        )
    }

    /// Location, content access and descriptors of a digest, for upstreams in lookup order.
    async fn content(&self, query: &ContentQuery, consistency: Consistency) -> Result<ContentView, MetaError> {
        expect!(QueryResponse::Content, self.read(Query::Content(query.clone()), consistency).await?)
    }

    /// How often an entry was downloaded.
    async fn usage(&self, entry: &EntryRef, consistency: Consistency) -> Result<Option<Usage>, MetaError> {
        expect!(QueryResponse::Usage, self.read(Query::Usage(entry.clone()), consistency).await?)
    }

    /// A page of an upstream's cache entries, newest first.
    async fn entries(&self, query: &EntryQuery, consistency: Consistency) -> Result<EntryPage, MetaError> {
        expect!(QueryResponse::Entries, self.read(Query::Entries(query.clone()), consistency).await?)
    }

    /// One cache entry; `None` if it is invalidated or does not exist.
    async fn entry(&self, entry: &EntryRef, consistency: Consistency) -> Result<Option<CachedEntry>, MetaError> {
        expect!(QueryResponse::Entry, self.read(Query::Entry(entry.clone()), consistency).await?)
    }

    /// The number of cache entries of each upstream.
    async fn entry_counts(&self, consistency: Consistency) -> Result<EntryCounts, MetaError> {
        expect!(QueryResponse::EntryCounts, self.read(Query::EntryCounts, consistency).await?)
    }

    /// The tokens of a group, or of all groups, and when they were last used.
    async fn tokens(&self, group: Option<GroupId>, consistency: Consistency) -> Result<Vec<TokenView>, MetaError> {
        expect!(QueryResponse::Tokens, self.read(Query::Tokens(group), consistency).await?)
    }

    /// Whether a session of the web interface was signed out, as far as the nearest member knows.
    async fn is_signed_out(&self, owner: String, ends_at: Timestamp) -> Result<bool, MetaError> {
        expect!(QueryResponse::IsSignedOut, self.read(Query::IsSignedOut { owner, ends_at }, Consistency::Local).await?)
    }

    /// The stories of failed and slow requests.
    async fn stories(&self, query: &StoryQuery, consistency: Consistency) -> Result<FoundStories, MetaError> {
        expect!(QueryResponse::Stories, self.read(Query::Stories(query.clone()), consistency).await?)
    }

    /// Sums of the statistics in a time span.
    async fn statistics(&self, query: &StatisticsQuery, consistency: Consistency) -> Result<StatisticsPage, MetaError> {
        expect!(QueryResponse::Statistics, self.read(Query::Statistics(query.clone()), consistency).await?)
    }

    /// The space of a region's store, and its retired objects.
    async fn storage(&self, query: &StorageQuery, consistency: Consistency) -> Result<StorageView, MetaError> {
        expect!(QueryResponse::Storage, self.read(Query::Storage(query.clone()), consistency).await?)
    }

    /// A page of a region's live objects, ordered by digest.
    async fn objects(&self, query: &ObjectsQuery, consistency: Consistency) -> Result<ObjectsPage, MetaError> {
        expect!(QueryResponse::Objects, self.read(Query::Objects(query.clone()), consistency).await?)
    }

    /// Those of `objects` that no location of the region names.
    async fn unknown_objects(
        &self,
        region: &RegionId,
        objects: Vec<ObjectKey>,
        consistency: Consistency,
    ) -> Result<Vec<ObjectKey>, MetaError> {
        expect!(
            QueryResponse::UnknownObjects,
            self.read(Query::UnknownObjects { region: region.clone(), objects }, consistency).await?
        )
    }

    /// What a cleanup would remove.
    async fn preview(&self, query: PreviewQuery, consistency: Consistency) -> Result<Preview, MetaError> {
        expect!(QueryResponse::Preview, self.read(Query::Preview(query), consistency).await?)
    }
}

/// Sessions and leases: at most one holder per key in the whole cluster.
#[async_trait]
pub trait Leases: Send + Sync + 'static {
    /// Opens a session. An earlier session of the same gateway ends. Call [`Leases::keep_alive`] every
    /// [`crate::cache::lease::KEEP_ALIVE_EVERY`], or the session ends after [`crate::cache::lease::SESSION_TTL`].
    async fn open_session(&self, registration: &Registration) -> Result<SessionId, MetaError>;

    /// Keeps a session alive, and exchanges the gateway's report for the state of the fleet. Refused with [`Refusal::NoSession`](crate::metadata::refusal::Refusal::NoSession)
    /// once the session has ended.
    async fn keep_alive(&self, session: SessionId, report: &Report) -> Result<Fleet, MetaError>;

    /// Ends a session and releases its leases.
    async fn close_session(&self, session: SessionId) -> Result<(), MetaError>;

    /// Requests a lease. Returns at once and never waits for the holder.
    async fn acquire(&self, request: AcquireRequest) -> Result<Acquired, MetaError>;

    /// Records a result and releases the lease, in one step. Refused with [`Refusal::LeaseLost`](crate::metadata::refusal::Refusal::LeaseLost) for an older token.
    async fn complete(&self, completion: Completion) -> Result<CompletionResult, MetaError>;

    /// Releases a lease without a result. An older token has no effect.
    async fn release(&self, key: &LeaseKey, token: FencingToken) -> Result<(), MetaError>;

    /// Waits at most `timeout` until the lease is no longer held under `token`. Returns whether that happened. Decides by what
    /// this member has applied, so that it works without a quorum.
    async fn await_release(&self, key: &LeaseKey, token: FencingToken, timeout: Duration) -> Result<bool, MetaError>;
}

fn unexpected(response: &impl std::fmt::Debug) -> MetaError {
    MetaError::Damaged(format!("unexpected response {response:?}"))
}

/// See [`Leases::open_session`]. This function and the next ones express lease calls as commands, for all implementations.
pub async fn open_session(
    store: &(impl MetaStore + ?Sized),
    registration: &Registration,
) -> Result<SessionId, MetaError> {
    session_opened(store.propose(Command::OpenSession(registration.clone())).await?)
}

/// The session id in an outcome.
///
/// # Errors
/// If it is the outcome of another command.
pub fn session_opened(outcome: Outcome) -> Result<SessionId, MetaError> {
    expect!(Outcome::SessionOpened, outcome)
}

/// See [`Leases::acquire`].
pub async fn acquire(store: &(impl MetaStore + ?Sized), request: AcquireRequest) -> Result<Acquired, MetaError> {
    acquired(store.propose(Command::Acquire(request)).await?)
}

/// The response in an outcome.
///
/// # Errors
/// If it is the outcome of another command.
pub fn acquired(outcome: Outcome) -> Result<Acquired, MetaError> {
    expect!(Outcome::Acquired, outcome)
}

/// See [`Leases::complete`].
pub async fn complete(
    store: &(impl MetaStore + ?Sized),
    completion: Completion,
) -> Result<CompletionResult, MetaError> {
    match store.propose(Command::Complete(completion)).await? {
        Outcome::Completed(recorded) => Ok(recorded),
        other => Err(unexpected(&other)),
    }
}

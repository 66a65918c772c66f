//! The interfaces to the replicated metadata. [`MetaStore`] holds the configuration and the cache entries. [`Leases`]
//! ensures that only one gateway in the cluster downloads a given blob or manifest at a time.
//!
//! Guarantees, which `roadstead_state::conformance` checks for every implementation:
//! - A write that returned `Ok` is durable. A refused write changed nothing. After [`MetaError::Unavailable`] the
//!   outcome is unknown.
//! - A `Linearizable` read sees every write that returned before it began. A `Local` read sees a state that this member
//!   has applied, and never an older one than it showed before.
//! - Fencing tokens strictly increase. Of two completions for one key, only the one with the token in force is
//!   recorded.
//! - A watcher receives every change after its revision, in order, or [`MetaError::Compacted`].
//!
//! `roadstead_node::LocalMeta` implements the traits on a raft member, and `roadstead_metadata::node_client` over
//! gRPC. The latter decides when a call is repeated; how long it may take is in [`crate::limits`].

pub mod command;
mod error;
pub mod fleet;
pub mod outcome;
pub mod query;
pub mod refusal;
pub mod row;
pub mod security_change;
#[cfg(any(test, feature = "test-util"))]
mod testing;
mod watch;

use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;

use self::query::{DryRun, ImagesView, TagView};
use crate::cache::entry::{CachedEntry, EntryRef, ObjectKey, Route, TagEntry, TagKey, Usage};
use crate::cache::lease::{AcquireRequest, Acquired, Completion, LeaseKey, SessionId};
use crate::cache::object::{ObjectsPage, ObjectsQuery, StorageQuery, StorageView};
use crate::configuration::Configuration;
use crate::configuration::registry::{GroupId, RegionId, UpstreamId};
use crate::epoch::{FencingToken, Revision};
use crate::image::digest::Digest;
use crate::image::name::{RepositoryName, Tag};
use crate::metadata::command::{Command, Proposal};
use crate::metadata::fleet::{Fleet, Registration, Report};
pub use crate::metadata::outcome::WatchEvent;
use crate::metadata::outcome::{CompletionResult, Outcome};
use crate::metadata::query::{
    Consistency, ContentQuery, ContentView, EntryCounts, EntryPage, EntryQuery, Query, QueryResponse, TokenView,
};
use crate::records::allowances::Allowances;
use crate::records::checks::{
    CheckListQuery, CheckQueue, CheckQueueQuery, ChecksPage, ChecksQuery, FindingPage, FindingQuery,
};
use crate::records::facts::{FactsCount, FactsPage, FactsQuery, InUsePage, InUseQuery};
use crate::records::notices::{ClientsPage, ClientsQuery, NoticeKeys, Outboxes, OutboxesQuery};
use crate::records::statistics::{PullersPage, PullersQuery, StatisticsPage, StatisticsQuery};
use crate::records::story::search::{FoundStories, StoryQuery};
use crate::time::Timestamp;
pub use error::MetaError;
pub use watch::{ChangeFeed, Watch};

/// Extracts the value from a response of the expected variant. Any other variant becomes an error.
macro_rules! expect {
    ($kind:path, $response:expr) => {
        match $response {
            $kind(value) => Ok(value),
            other => Err(unexpected(&other)),
        }
    };
}

/// A snapshot of the whole metadata for a backup, as a stream of byte chunks.
pub type SnapshotPieces = BoxStream<'static, Result<Vec<u8>, MetaError>>;

/// Reads and changes the replicated metadata: the configuration, and the records of what is cached.
///
/// Implementations provide `read`, `propose` and `watch`. The query methods, such as `tag`, are typed wrappers around
/// `read`.
#[async_trait]
pub trait MetaStore: Send + Sync + 'static {
    /// Runs a query. The response variant has the same name as the query variant.
    async fn read(&self, query: Query, consistency: Consistency) -> Result<QueryResponse, MetaError>;

    /// Applies a command. Returns once it is durable and applied.
    async fn propose(&self, command: Command) -> Result<Outcome, MetaError>;

    /// Subscribes to the changes of the metadata after the revision `after`. They are delivered in order.
    ///
    /// Fails with [`MetaError::NotLeader`] if nodes are reachable, but none of them receives changes from a leader.
    async fn watch(&self, after: Revision) -> Result<Watch, MetaError>;

    /// Streams a snapshot of the whole metadata, for a backup. The default implementation fails, because a restore
    /// needs a raft snapshot.
    async fn snapshot(&self) -> Result<SnapshotPieces, MetaError> {
        Err(MetaError::Unavailable("the metadata is not in a raft group".to_owned()))
    }

    /// The whole configuration.
    async fn configuration(&self, consistency: Consistency) -> Result<Configuration, MetaError> {
        expect!(QueryResponse::Configuration, self.read(Query::Configuration, consistency).await?)
    }

    /// See [`Query::DryRun`].
    async fn dry_run(&self, proposals: Vec<Proposal>, consistency: Consistency) -> Result<DryRun, MetaError> {
        let dry_run = expect!(QueryResponse::DryRun, self.read(Query::DryRun(proposals), consistency).await?)?;
        Ok(*dry_run)
    }

    /// Which upstream last served a tag in a virtual registry. The route is out of date unless its `routing` is that of
    /// the registry.
    async fn route(&self, key: &TagKey, consistency: Consistency) -> Result<Option<Route>, MetaError> {
        expect!(QueryResponse::Route, self.read(Query::Route(key.clone()), consistency).await?)
    }

    /// Returns the last cache entry that was recorded for a tag of one upstream.
    ///
    /// The entry is returned even if the upstream's cache was cleared since. Its `upstream_epoch` is then older than
    /// the upstream's `epoch`, and it only proves that the upstream once had the tag.
    async fn tag_entry(
        &self,
        upstream: UpstreamId,
        repository: &RepositoryName,
        tag: &Tag,
        consistency: Consistency,
    ) -> Result<Option<TagEntry>, MetaError> {
        let query = Query::TagEntry { upstream, repository: repository.clone(), tag: tag.clone() };
        expect!(QueryResponse::TagEntry, self.read(query, consistency).await?)
    }

    /// See [`Query::Images`].
    async fn images(
        &self,
        group: Option<GroupId>,
        digests: &[Digest],
        consistency: Consistency,
    ) -> Result<ImagesView, MetaError> {
        let query = Query::Images { group, digests: digests.to_vec() };
        expect!(QueryResponse::Images, self.read(query, consistency).await?)
    }

    /// Who has got which digest.
    async fn pullers(&self, query: &PullersQuery, consistency: Consistency) -> Result<PullersPage, MetaError> {
        expect!(QueryResponse::Pullers, self.read(Query::Pullers(query.clone()), consistency).await?)
    }

    /// The runs of all checks of some digests.
    async fn checks(&self, query: &ChecksQuery, consistency: Consistency) -> Result<ChecksPage, MetaError> {
        expect!(QueryResponse::Checks, self.read(Query::Checks(query.clone()), consistency).await?)
    }

    /// A page of a group's runs, each with only the last line of its output.
    async fn check_list(&self, query: &CheckListQuery, consistency: Consistency) -> Result<ChecksPage, MetaError> {
        expect!(QueryResponse::Checks, self.read(Query::CheckList(query.clone()), consistency).await?)
    }

    /// The runs of a check that are due.
    async fn check_queue(&self, query: &CheckQueueQuery, consistency: Consistency) -> Result<CheckQueue, MetaError> {
        expect!(QueryResponse::CheckQueue, self.read(Query::CheckQueue(query.clone()), consistency).await?)
    }

    /// The images in use whose scan has a finding.
    async fn finding(&self, query: &FindingQuery, consistency: Consistency) -> Result<FindingPage, MetaError> {
        expect!(QueryResponse::Finding, self.read(Query::Finding(query.clone()), consistency).await?)
    }

    /// The outboxes of a group's webhooks.
    async fn outboxes(&self, query: &OutboxesQuery, consistency: Consistency) -> Result<Outboxes, MetaError> {
        expect!(QueryResponse::Outboxes, self.read(Query::Outboxes(query.clone()), consistency).await?)
    }

    /// See [`Query::NewNotices`].
    async fn new_notices(&self, keys: NoticeKeys, consistency: Consistency) -> Result<NoticeKeys, MetaError> {
        expect!(QueryResponse::NewNotices, self.read(Query::NewNotices(keys), consistency).await?)
    }

    /// A page of the accounts that have pulled digests of a repository.
    async fn clients(&self, query: &ClientsQuery, consistency: Consistency) -> Result<ClientsPage, MetaError> {
        expect!(QueryResponse::Clients, self.read(Query::Clients(query.clone()), consistency).await?)
    }

    /// See [`Query::NewestTags`].
    async fn newest_tags(
        &self,
        upstream: UpstreamId,
        repository: &RepositoryName,
        consistency: Consistency,
    ) -> Result<Vec<TagView>, MetaError> {
        let query = Query::NewestTags { upstream, repository: repository.clone() };
        expect!(QueryResponse::NewestTags, self.read(query, consistency).await?)
    }

    /// The facts about digests of one repository.
    async fn facts(&self, query: FactsQuery, consistency: Consistency) -> Result<FactsPage, MetaError> {
        expect!(QueryResponse::Facts, self.read(Query::Facts(query), consistency).await?)
    }

    /// See [`Query::FactsCount`].
    async fn facts_count(&self, group: GroupId, consistency: Consistency) -> Result<FactsCount, MetaError> {
        expect!(QueryResponse::FactsCount, self.read(Query::FactsCount(group), consistency).await?)
    }

    /// A page of the images that a group has in use.
    async fn in_use(&self, query: &InUseQuery, consistency: Consistency) -> Result<InUsePage, MetaError> {
        expect!(QueryResponse::InUse, self.read(Query::InUse(query.clone()), consistency).await?)
    }

    /// Whether an upstream ever delivered any content of a repository, even before its URL or credentials were changed.
    async fn fetched_from(
        &self,
        upstream: UpstreamId,
        repository: &RepositoryName,
        consistency: Consistency,
    ) -> Result<bool, MetaError> {
        let query = Query::FetchedFrom { upstream, repository: repository.clone() };
        expect!(QueryResponse::FetchedFrom, self.read(query, consistency).await?)
    }

    /// Looks up where the content of a digest is stored. For each upstream in the query, the result also tells whether
    /// the upstream is known to have that content, and whether a cached manifest of the upstream refers to it.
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

    /// See [`Query::Allowances`].
    async fn allowances(&self, consistency: Consistency) -> Result<Allowances, MetaError> {
        expect!(QueryResponse::Allowances, self.read(Query::Allowances, consistency).await?)
    }

    /// The tokens of a group, or of all groups, and when they were last used.
    async fn tokens(&self, group: Option<GroupId>, consistency: Consistency) -> Result<Vec<TokenView>, MetaError> {
        expect!(QueryResponse::Tokens, self.read(Query::Tokens(group), consistency).await?)
    }

    /// Whether a session of the web interface was signed out. Reads from the nearest raft member, which may lag behind.
    async fn is_signed_out(&self, owner: String, ends_at: Timestamp) -> Result<bool, MetaError> {
        let query = Query::IsSignedOut { owner, ends_at };
        expect!(QueryResponse::IsSignedOut, self.read(query, Consistency::Local).await?)
    }

    /// Searches the records of failed and slow requests.
    async fn stories(&self, query: &StoryQuery, consistency: Consistency) -> Result<FoundStories, MetaError> {
        expect!(QueryResponse::Stories, self.read(Query::Stories(query.clone()), consistency).await?)
    }

    /// Sums of the statistics in a time span.
    async fn statistics(&self, query: &StatisticsQuery, consistency: Consistency) -> Result<StatisticsPage, MetaError> {
        expect!(QueryResponse::Statistics, self.read(Query::Statistics(query.clone()), consistency).await?)
    }

    /// The space that a region's object store takes, and the objects in it that are marked for deletion.
    async fn storage(&self, query: &StorageQuery, consistency: Consistency) -> Result<StorageView, MetaError> {
        expect!(QueryResponse::Storage, self.read(Query::Storage(query.clone()), consistency).await?)
    }

    /// A page of the objects in a region's store that are not marked for deletion, ordered by digest.
    async fn objects(&self, query: &ObjectsQuery, consistency: Consistency) -> Result<ObjectsPage, MetaError> {
        expect!(QueryResponse::Objects, self.read(Query::Objects(query.clone()), consistency).await?)
    }

    /// Returns those of `objects` that are unknown to the metadata: it has no record of them in this region.
    async fn unknown_objects(
        &self,
        region: &RegionId,
        objects: Vec<ObjectKey>,
        consistency: Consistency,
    ) -> Result<Vec<ObjectKey>, MetaError> {
        let query = Query::UnknownObjects { region: region.clone(), objects };
        expect!(QueryResponse::UnknownObjects, self.read(query, consistency).await?)
    }
}

/// Grants leases. A lease gives one gateway in the cluster the exclusive right to download a blob or manifest. It ends
/// at the latest with the gateway's session, which the gateway extends by keep-alives.
#[async_trait]
pub trait Leases: Send + Sync + 'static {
    /// Registers a gateway with the cluster, and returns its new session. An earlier session of the same gateway ends.
    /// Call [`Leases::keep_alive`] every [`crate::cache::lease::KEEP_ALIVE_EVERY`], or the session ends after
    /// [`crate::cache::lease::SESSION_TTL`].
    async fn open_session(&self, registration: &Registration) -> Result<SessionId, MetaError>;

    /// Extends a gateway's session, submits its status report, and returns the status of all gateways. Refused with
    /// [`Refusal::NoSession`](crate::metadata::refusal::Refusal::NoSession) once the session has ended.
    async fn keep_alive(&self, session: SessionId, report: &Report) -> Result<Fleet, MetaError>;

    /// Ends a gateway's session in the cluster, and releases the download leases that the gateway holds.
    async fn close_session(&self, session: SessionId) -> Result<(), MetaError>;

    /// Requests the exclusive right to download a blob or manifest. If another gateway holds that lease, the call
    /// reports the holder and does not wait.
    async fn acquire(&self, request: AcquireRequest) -> Result<Acquired, MetaError>;

    /// Records the result of a download and releases its lease, in one step. Refused with
    /// [`Refusal::LeaseLost`](crate::metadata::refusal::Refusal::LeaseLost) if the caller no longer holds the lease.
    async fn complete(&self, completion: Completion) -> Result<CompletionResult, MetaError>;

    /// Releases the lease on a download without recording a result. Does nothing if `token` is that of an earlier
    /// holder.
    async fn release(&self, key: &LeaseKey, token: FencingToken) -> Result<(), MetaError>;

    /// Waits at most `timeout` for the end of the download lease that was granted with `token`. Returns whether the
    /// lease has ended. The raft member checks only its local state, so the call works without a quorum.
    async fn await_release(&self, key: &LeaseKey, token: FencingToken, timeout: Duration) -> Result<bool, MetaError>;
}

fn unexpected(response: &impl std::fmt::Debug) -> MetaError {
    MetaError::Damaged(format!("unexpected response {response:?}"))
}

/// Implements [`Leases::open_session`] by proposing a command. All implementations of the trait share this function.
pub async fn open_session(
    store: &(impl MetaStore + ?Sized),
    registration: &Registration,
) -> Result<SessionId, MetaError> {
    let outcome = store.propose(Command::OpenSession(registration.clone())).await?;
    session_opened(outcome)
}

/// Extracts the session id from the outcome of `Command::OpenSession`.
///
/// # Errors
/// If the outcome belongs to another command.
pub fn session_opened(outcome: Outcome) -> Result<SessionId, MetaError> {
    expect!(Outcome::SessionOpened, outcome)
}

/// Implements [`Leases::acquire`] by proposing a command.
pub async fn acquire(store: &(impl MetaStore + ?Sized), request: AcquireRequest) -> Result<Acquired, MetaError> {
    let outcome = store.propose(Command::Acquire(request)).await?;
    acquired(outcome)
}

/// Extracts the response from the outcome of `Command::Acquire`.
///
/// # Errors
/// If the outcome belongs to another command.
pub fn acquired(outcome: Outcome) -> Result<Acquired, MetaError> {
    expect!(Outcome::Acquired, outcome)
}

/// Implements [`Leases::complete`] by proposing a command.
pub async fn complete(
    store: &(impl MetaStore + ?Sized),
    completion: Completion,
) -> Result<CompletionResult, MetaError> {
    let outcome = store.propose(Command::Complete(completion)).await?;
    expect!(Outcome::Completed, outcome)
}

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
mod query_table;
pub mod refusal;
pub mod row;
pub mod security_change;
#[cfg(any(test, feature = "test-util"))]
mod testing;
pub mod transaction;
mod watch;

use std::any::type_name;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use futures::stream::BoxStream;

use crate::cache::lease::{AcquireRequest, Acquired, Completion, LeaseKey, SessionId};
use crate::configuration::Configuration;
use crate::epoch::{FencingToken, Revision};
use crate::metadata::command::Command;
use crate::metadata::fleet::{Fleet, Registration, Report};
pub use crate::metadata::outcome::WatchEvent;
use crate::metadata::outcome::{CompletionResult, Outcome};
use crate::metadata::query::{ConfigurationQuery, Consistency};
use crate::records::allowances::NodeVolume;
pub use error::MetaError;
pub use query_table::{AnyAnswer, AnyQuery, Query};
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
/// Implementations provide `read`, `propose` and `watch`. Callers read with [`MetaStoreExt::query`].
#[async_trait]
pub trait MetaStore: Send + Sync + 'static {
    /// Runs a query of any type.
    async fn read(&self, query: AnyQuery, consistency: Consistency) -> Result<AnyAnswer, MetaError>;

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

    /// The volumes of all nodes that respond. Metadata in memory has none.
    async fn volumes(&self) -> Vec<NodeVolume> {
        Vec::new()
    }

    /// Reads the whole configuration.
    async fn configuration(&self, consistency: Consistency) -> Result<Configuration, MetaError> {
        self.query(&ConfigurationQuery, consistency).await
    }
}

/// Typed queries for every [`MetaStore`]. They are in a separate trait, because a generic method would rule out
/// `dyn MetaStore`.
pub trait MetaStoreExt: MetaStore {
    /// Runs a query, and returns its answer.
    ///
    /// # Errors
    /// Those of [`MetaStore::read`], and [`MetaError::Damaged`] if a node sends the answer to another kind of query.
    fn query<Q: Query>(&self, query: &Q, consistency: Consistency) -> BoxFuture<'_, Result<Q::Answer, MetaError>> {
        let answer = self.read(query.clone().into(), consistency);
        Box::pin(async move {
            Q::extract(answer.await?)
                .ok_or_else(|| MetaError::Damaged(format!("unexpected answer to {}", type_name::<Q>())))
        })
    }
}

impl<M: MetaStore + ?Sized> MetaStoreExt for M {}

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

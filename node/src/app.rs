//! A raft member: its data directory, raft and background jobs.
//!
//! A member starts in this order: lock the directory; remove leftovers of interrupted writes; open and verify the log,
//! the state and the snapshot; check or write the marker file, which names the directory's owner; start raft; create a
//! new raft group if configured; stand for election if this member is the only voter; start the background jobs.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::network::NetSnapshot;
use openraft::{LogIdOptionExt as _, RaftMetrics, RaftNetworkFactory, ServerState};
use parking_lot::Mutex;
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::ChangeFeed;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tracing::{debug, error, warn};

use crate::blocking::blocking;
use crate::clock_skew::ClockSkew;
use crate::config::{Components, Config, Formation};
use crate::directory::Directory;
use crate::error::{StartError, Stopped, raft_error};
use crate::local_metadata::LocalMeta;
use crate::membership::{Leadership, MembershipChanges};
use crate::raft::config::raft_config;
use crate::raft::group_name::GroupName;
use crate::raft::log::LogStore;
use crate::raft::log_file::LogFile;
use crate::raft::log_writer::LogWriter;
use crate::raft::machine::Machine;
use crate::raft::network::{MembershipWatch, Peers};
use crate::raft::slow_members::SlowMembers;
use crate::raft::snapshot::{SnapshotFile, Snapshots};
use crate::raft::{RaftHandle, Types};
use crate::raft_group::greeter::Greeter;
use crate::sessions::Sessions;
use crate::status::{Role, Status, role_of};
use crate::store::files::Closed;
use crate::store::full_disk::WaitPermit;
use crate::store::layout::{LOG_FILE, STATE_FILE};
use crate::store::marker::DirectoryLock;

/// How often a raft member sends its last applied log index to the gateways that watch it for changes.
const WATCH_HEARTBEAT: Duration = Duration::from_millis(500);
/// The number of recent metadata changes that are kept for reconnecting gateways. If a gateway has missed more changes,
/// it reloads the whole configuration instead, which takes a single read.
const WATCH_WINDOW: usize = 4096;

/// How long a stopping member waits for reads in progress before it returns.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A running member of the raft group that stores the metadata.
pub struct Node {
    directory: PathBuf,
    membership: Arc<MembershipChanges>,
    pub(crate) greeter: Arc<Greeter>,
    meta: Arc<LocalMeta>,
    pub(crate) snapshots: Arc<Snapshots>,
    /// The open raft log and the lock on the data directory. `None` after shutdown.
    pub(crate) log: Mutex<Option<OpenLog>>,
    slow_members: Arc<SlowMembers>,
    jobs: TaskTracker,
    /// Cancels the background jobs, also if the member is dropped without a shutdown.
    stop: DropGuard,
    /// The index of the last raft log entry when this member started. The member is not ready until it has caught up to
    /// this index, because clients may have read that state before the restart.
    last_index_at_start: Option<u64>,
}

/// Resources that are released when the member stops.
pub(crate) struct OpenLog {
    pub(crate) file: Arc<LogFile>,
    closed: Closed,
    writer: LogWriter,
    disk_waits: WaitPermit,
    _lock: DirectoryLock,
}

impl Node {
    /// Starts a raft member from its data directory. The member resumes in its raft group, creates one, or waits to be
    /// added to one.
    ///
    /// # Errors
    /// Returns an error if the directory belongs to another member, is in use, incomplete or damaged.
    pub fn start(config: Config, components: Components) -> BoxFuture<'static, Result<Self, StartError>> {
        let dialer = components.dialer.clone();
        let node_id = config.node_id;
        Box::pin(Self::start_with(config, components, move |name, slow_members, skew| {
            let peers = Peers::new(node_id, name, dialer, slow_members, skew);
            let watching_peers = peers.clone();
            (peers, Box::new(move |membership| watching_peers.watch_membership(membership)))
        }))
    }

    /// Starts a raft member with a custom network. `connect` creates that network, and also returns a callback. Once
    /// raft has started, the callback is given a watch channel with the current raft membership.
    pub(crate) async fn start_with<N>(
        config: Config,
        components: Components,
        connect: impl FnOnce(
            Arc<GroupName>,
            Arc<SlowMembers>,
            Arc<ClockSkew>,
        ) -> (N, Box<dyn FnOnce(MembershipWatch) + Send>),
    ) -> Result<Self, StartError>
    where
        N: RaftNetworkFactory<Types>,
        N::Network: NetSnapshot<Types, SnapshotData = SnapshotFile>,
    {
        let raft_config = Arc::new(raft_config(&config).validate()?);
        let storage_error = |source| StartError::Storage { directory: config.data_dir.clone(), source };

        let directory = {
            let config = config.clone();
            let file_access = Arc::clone(&components.file_access);
            // Opening the directory reads all of its files, which blocks.
            blocking(move || Ok(Directory::open(&config, file_access))).await.map_err(storage_error)??
        };
        let Directory { disk, marker, log, log_closed, state, snapshots, lock } = directory;
        let disk_waits = disk.allow_waits();

        let last_index_at_start = log.last_index();
        let feed = Arc::new(ChangeFeed::new(WATCH_WINDOW, Revision(state.applied_index().unwrap_or(0))));
        let compactor = Arc::clone(log.compactor());
        let machine = Machine::new(state.clone(), snapshots.clone(), feed.clone(), compactor).map_err(storage_error)?;

        let writer = LogWriter::start(Arc::clone(&log));
        let store = LogStore::new(Arc::clone(&log), writer.clone(), Arc::clone(&state));

        let name = Arc::new(GroupName::new(config.data_dir.clone(), &marker));
        let slow_members = Arc::default();
        let skew = Arc::new(ClockSkew::new(config.node_id, Arc::clone(&components.clock)));
        let (network, watch_membership) = connect(Arc::clone(&name), Arc::clone(&slow_members), Arc::clone(&skew));
        let group = RaftHandle::new(config.node_id, raft_config, network, store, machine).await.map_err(raft_error)?;
        watch_membership(group.server_metrics());

        let meta = Arc::new(LocalMeta {
            group,
            state,
            disk: Arc::clone(&disk),
            directory: config.data_dir.clone(),
            feed,
            sessions: Sessions::default(),
            clock: components.clock,
            skew,
            quorum_timeout: config.timing.quorum_timeout,
            restored_at: OnceLock::new(),
        });

        let leadership =
            Leadership::new(config.node_id, Arc::clone(&name), config.timing.clone(), meta.group.clone(), disk);
        let membership = Arc::new(MembershipChanges {
            id: config.node_id,
            address: config.address,
            timing: config.timing,
            name,
            dialer: components.dialer,
            stop_reason: Arc::default(),
            group: meta.group.clone(),
            leadership,
        });

        let node = Self {
            directory: config.data_dir,
            greeter: Arc::new(Greeter::new(Arc::clone(&membership))),
            membership,
            meta,
            snapshots,
            log: Mutex::new(Some(OpenLog { file: log, closed: log_closed, writer, disk_waits, _lock: lock })),
            slow_members,
            jobs: TaskTracker::new(),
            stop: CancellationToken::new().drop_guard(),
            last_index_at_start,
        };

        tokio::select! {
            resumed = node.resume_or_found(&config.formation) => resumed?,
            () = node.meta.disk.wait_until_full() => return Err(node.disk_full()),
        }

        node.start_jobs();
        Ok(node)
    }

    /// Resumes the raft group stored in the data directory, or creates a new single-member group if `formation` asks
    /// for one. If this member is the only voter, it starts an election at once instead of waiting for the election
    /// timeout.
    async fn resume_or_found(&self, formation: &Formation) -> Result<(), StartError> {
        let is_founded = self.group().is_initialized().await.map_err(raft_error)?;
        let has_no_name = self.membership.name.get().is_none();
        // A founder writes its log before its name. Without that log, it would wait for ever to be added.
        if *formation == Formation::Alone && !has_no_name && !is_founded {
            let reason = "it has no entries".to_owned();
            return Err(StartError::Damaged { file: self.directory.join(LOG_FILE), reason });
        }
        if has_no_name && (is_founded || *formation == Formation::Alone) {
            self.membership.found().await.map_err(raft_error)?;
        }

        if self.group().voter_ids().eq([self.membership.id]) && self.membership.may_elect() {
            self.group().trigger().elect(false).await.map_err(raft_error)?;
        }
        Ok(())
    }

    fn start_jobs(&self) {
        let timing = &self.membership.timing;

        self.spawn_periodic(timing.session_check, &self.meta, |meta| async move {
            if let Err(error) = meta.end_expired_sessions().await {
                debug!(%error, "failed to end expired sessions; the next check tries again");
            }
        });

        self.spawn_periodic(timing.heartbeat, &self.membership, |membership| {
            membership.group.runtime_config().elect(membership.may_elect());
            async move { membership.leadership.lead().await }
        });

        // Gateways subscribe to this member's stream of metadata changes. A heartbeat on that stream tells them that
        // they are up to date. So heartbeats are sent only while this member itself receives new commits.
        let feed = Arc::clone(&self.meta.feed);
        self.spawn_periodic(WATCH_HEARTBEAT, &self.membership, move |membership| {
            if membership.leadership.is_current() {
                feed.send_heartbeat();
            }
            std::future::ready(())
        });

        let mut was_stalled = false;
        self.spawn_periodic(timing.heartbeat, &self.meta.disk, move |disk| {
            let is_stalled = disk.is_stalled();
            if is_stalled && !was_stalled {
                error!("the disk has stalled: this node accepts no changes to the metadata until it responds again");
            }
            was_stalled = is_stalled;
            std::future::ready(())
        });

        self.spawn_periodic(timing.greet_interval, &self.greeter, |greeter| async move { greeter.greet().await });

        self.spawn_periodic(timing.checkpoint, &self.meta.state, |state| async move {
            // It is enough to log a failed sync of the state file. Applying the next log entry then fails too,
            // which stops raft.
            if let Err(error) = blocking(move || state.checkpoint()).await {
                error!(%error, "failed to sync the state file");
            }
        });
    }

    fn spawn_periodic<T: Send + Sync + 'static, F: Future<Output = ()> + Send>(
        &self,
        period: Duration,
        subject: &Arc<T>,
        mut step: impl FnMut(Arc<T>) -> F + Send + 'static,
    ) {
        let subject = Arc::clone(subject);
        let stop = self.stop.token().clone();
        self.jobs.spawn(async move {
            let mut ticks = interval(period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            while stop.run_until_cancelled(ticks.tick()).await.is_some() {
                step(Arc::clone(&subject)).await;
            }
        });
    }

    /// The metadata store of this member.
    pub fn meta(&self) -> Arc<LocalMeta> {
        Arc::clone(&self.meta)
    }

    /// Operations that change the group's membership.
    pub fn membership(&self) -> &MembershipChanges {
        &self.membership
    }

    pub(crate) fn group(&self) -> &RaftHandle {
        &self.meta.group
    }

    /// The name of the group, or `None` if this member is in no group. It is generated when the group is founded and is
    /// the same on every member.
    pub fn cluster(&self) -> Option<&str> {
        self.membership.name.get()
    }

    /// Waits until the raft group has a leader and this member has caught up with the log that it had at its start.
    /// Reads then return no older state than before the restart.
    ///
    /// # Errors
    /// Returns an error if the member stopped, or cannot get ready because its disk is full.
    pub async fn ready(&self) -> Result<(), Stopped> {
        // The member is ready once the commit index and its own applied index have both reached the end of the log that
        // it started with. `cluster_committed` is used because it comes from the current leader, and is never an old
        // value from disk.
        let is_ready = |metrics: &RaftMetrics<Types>| {
            metrics.current_leader.is_some()
                && metrics.cluster_committed.is_some()
                && metrics.last_applied.is_some()
                && metrics.cluster_committed.index() >= self.last_index_at_start
                && metrics.last_applied.index() >= self.last_index_at_start
        };
        let is_done = |metrics: &RaftMetrics<Types>| metrics.running_state.is_err() || is_ready(metrics);

        let wait = self.meta.group.wait(None);
        tokio::select! {
            biased;
            metrics = wait.metrics(is_done, "ready") => match metrics {
                Ok(metrics) if metrics.running_state.is_ok() => Ok(()),
                _ => Err(Stopped { reason: self.stopped().await }),
            },
            () = self.meta.disk.wait_until_full() => Err(Stopped { reason: self.disk_full().to_string() }),
        }
    }

    /// The error for a start that failed because [the disk is full](Status::is_disk_full).
    pub fn disk_full(&self) -> StartError {
        StartError::DiskFull { directory: self.directory.clone() }
    }

    /// Returns the reason once this member cannot continue: its disk failed, it was removed from the group, or another
    /// member sent an entry that it cannot decode. The caller must shut it down then.
    pub async fn stopped(&self) -> String {
        tokio::select! {
            reason = self.membership.stop_reason.wait() => reason,
            reason = self.raft_stopped() => reason,
        }
    }

    async fn raft_stopped(&self) -> String {
        let mut metrics = self.meta.group.metrics();
        loop {
            if let Err(reason) = &metrics.borrow_watched().running_state {
                return reason.to_string();
            }
            if metrics.changed().await.is_err() {
                return "raft has stopped".to_owned();
            }
        }
    }

    pub fn status(&self) -> Status {
        let metrics = self.meta.group.metrics().borrow_watched().clone();
        let is_waiting = metrics.membership_config.membership().nodes().next().is_none();
        let is_superseded = self.membership.leadership.is_superseded(&metrics);
        let state = if is_superseded { ServerState::Follower } else { metrics.state };
        let has_leader = !is_superseded && self.membership.leadership.is_leader_active();
        let log_entries = self.log.lock().as_ref().map_or(0, |log| log.file.length());
        let size = |name: &str| std::fs::metadata(self.directory.join(name)).map_or(0, |file| file.len());

        Status {
            cluster: self.cluster().unwrap_or_default().to_owned(),
            node: metrics.id,
            role: if is_waiting { Role::Waiting } else { role_of(state) },
            leader: if has_leader { metrics.current_leader } else { None },
            term: metrics.current_term,
            voters: metrics.membership_config.voter_ids().collect(),
            last_log: metrics.last_log_index,
            committed: metrics.local_committed.index(),
            applied: self.meta.state.applied_index(),
            unsynced: self.meta.state.unsynced(),
            snapshot: metrics.snapshot.index(),
            is_disk_full: self.meta.disk.is_full(),
            is_disk_stalled: self.meta.disk.is_stalled(),
            slow_voters: self.slow_members.among(metrics.membership_config.voter_ids()),
            log_entries,
            log_bytes: size(LOG_FILE),
            state_bytes: size(STATE_FILE),
        }
    }

    /// Shuts down. Transfers the leadership, makes all applied entries durable, and closes the files before it returns.
    /// A second call does nothing.
    ///
    /// # Errors
    /// Returns an error if a file could not be written. The files are closed all the same, and no acknowledged entry is
    /// lost: the log holds it.
    pub fn shutdown(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async {
            self.membership.hand_over().await;
            self.close().await
        })
    }

    /// Shuts down without transferring the leadership.
    pub(crate) async fn close(&self) -> io::Result<()> {
        let Some(OpenLog { file, closed: log_closed, writer, disk_waits, _lock }) = self.log.lock().take() else {
            return Ok(());
        };

        self.stop.token().cancel();
        // While the guard `disk_waits` exists, writes to a full disk wait for space. Dropping it makes them fail
        // instead, so that the shutdown cannot hang.
        drop(disk_waits);

        self.jobs.close();
        self.jobs.wait().await;
        if let Err(error) = self.meta.group.shutdown().await {
            warn!(%error, "raft failed to shut down");
        }

        let flushed = writer.flush().await;
        let state = Arc::clone(&self.meta.state);
        let synced = blocking(move || state.checkpoint()).await;
        let state_closed = self.meta.state.close();
        drop((writer, file));

        let closed = async {
            log_closed.wait().await;
            if let Some(closed) = state_closed {
                closed.wait().await;
            }
        };
        if tokio::time::timeout(CLOSE_TIMEOUT, closed).await.is_err() {
            warn!(
                timeout = ?CLOSE_TIMEOUT,
                "reads of the metadata are still in progress; its files stay open until they end"
            );
        }

        flushed.and(synced)
    }
}

//! Tracks the nodes of the metadata's raft group: their names and addresses, which one answers fastest, and which one
//! is the leader.

use std::collections::HashSet;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaError;
use roadstead_rpc::restore::{NewestRestore, NodeChannel};
use roadstead_rpc::{Dialer, ProcessRole};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};
use tracing::{debug, warn};

/// How often the DNS names of the raft members are resolved again, and all members are called at once to find the
/// fastest.
const META_REFRESH_EVERY: Duration = Duration::from_secs(30);

/// What this client knows about the nodes of the metadata's raft group.
pub(super) struct Members {
    names: Vec<String>,
    dialer: Dialer,
    newest_restore: NewestRestore,
    state: Mutex<MemberState>,
    /// Held while names are resolved, so that concurrent callers share the result.
    lookup_lock: tokio::sync::Mutex<()>,
    /// Held by the one caller that probes whether any member answers again.
    probe_lock: tokio::sync::Mutex<()>,
    hedges: Semaphore,
}

#[derive(Default)]
struct MemberState {
    addresses: Vec<String>,
    looked_up_at: Option<Instant>,
    /// The member that answered first when all were called, and when that was.
    nearest: Option<(String, Instant)>,
    leader: Option<String>,
    /// The members that timed out when they were last called as the raft leader. This happens, for example, to a leader
    /// that is cut off from the other nodes: it still accepts calls, but cannot complete them.
    timed_out: HashSet<String>,
    /// No member answered the last call.
    are_unreachable: bool,
    /// Set if the last call meant for the raft leader found no leader before its deadline.
    is_leaderless: bool,
    /// Set if every reachable member lagged behind this client, and no leader has answered since.
    are_behind: bool,
    /// The duration of the slowest recent call to the raft leader.
    latency: Duration,
}

impl Members {
    pub(super) fn new(names: Vec<String>, dialer: Dialer) -> Self {
        Self {
            names,
            dialer,
            newest_restore: NewestRestore::default(),
            state: Mutex::default(),
            lookup_lock: tokio::sync::Mutex::default(),
            probe_lock: tokio::sync::Mutex::default(),
            hedges: Semaphore::new(limits::META_HEDGES_MAX),
        }
    }

    pub(super) fn names(&self) -> &[String] {
        &self.names
    }

    pub(super) fn newest_restore(&self) -> &NewestRestore {
        &self.newest_restore
    }

    pub(super) fn channel(&self, address: &str) -> Result<NodeChannel, MetaError> {
        match self.dialer.channel(address, ProcessRole::Node) {
            Ok(channel) => Ok(self.newest_restore.guard(channel)),
            Err(error) => Err(MetaError::Unavailable(error.to_string())),
        }
    }

    /// The addresses of all members; resolves the names again if that is due.
    pub(super) async fn addresses(&self) -> Result<Vec<String>, MetaError> {
        let (addresses, is_due) = {
            let state = self.state.lock();
            let is_due = state.looked_up_at.is_none_or(|at| at.elapsed() >= META_REFRESH_EVERY);
            (state.addresses.clone(), is_due)
        };
        if !is_due {
            return Ok(addresses);
        }
        self.resolve_names().await
    }

    /// Resolves all names. The previous addresses of a name stay in use while DNS fails.
    pub(super) async fn resolve_names(&self) -> Result<Vec<String>, MetaError> {
        let before = self.state.lock().looked_up_at;
        let _guard = self.lookup_lock.lock().await;
        if self.state.lock().looked_up_at != before {
            return Ok(self.state.lock().addresses.clone());
        }

        let lookups = futures::future::join_all(self.names.iter().map(|name| self.resolve(name))).await;
        let mut addresses = Vec::new();
        let mut failed = None;
        for lookup in lookups {
            match lookup {
                Ok(found) => addresses.extend(found),
                Err(error) => failed = Some(error),
            }
        }

        let mut state = self.state.lock();
        state.looked_up_at = Some(Instant::now());
        if failed.is_some() {
            addresses.append(&mut state.addresses);
        }
        let mut unique = HashSet::new();
        addresses.retain(|address| unique.insert(address.clone()));
        state.addresses = addresses;

        if state.addresses.is_empty() {
            state.looked_up_at = None;
            let reason = failed.unwrap_or_else(|| "no nodes are configured".to_owned());
            return Err(MetaError::Unavailable(reason));
        }
        Ok(state.addresses.clone())
    }

    pub(super) async fn resolve(&self, name: &str) -> Result<Vec<String>, String> {
        let reason = match timeout(limits::RPC_CONNECT_TIMEOUT, self.dialer.resolve(name)).await {
            Ok(Ok(addresses)) if !addresses.is_empty() => return Ok(addresses),
            Ok(Ok(_)) => format!("the name `{name}` does not resolve to any address"),
            Ok(Err(error)) => format!("the name `{name}` cannot be resolved: {error}"),
            Err(_) => format!("the name `{name}` could not be resolved in time"),
        };

        warn!(reason = reason.as_str(), "the address of a metadata node is unknown");
        Err(reason)
    }

    /// The address of the member that answered fastest. `None` if that is unknown or was measured too long ago.
    pub(super) fn nearest(&self) -> Option<String> {
        let state = self.state.lock();
        let (address, since) = state.nearest.as_ref()?;
        (since.elapsed() < META_REFRESH_EVERY).then(|| address.clone())
    }

    /// Takes a semaphore permit for sending one call to all members at once. `None` if [`limits::META_HEDGES_MAX`] such
    /// calls are already running.
    pub(super) fn hedge(&self) -> Option<SemaphorePermit<'_>> {
        self.hedges.try_acquire().ok()
    }

    /// Remembers `address` as the fastest member, which later reads call first.
    pub(super) fn set_nearest(&self, address: &str) {
        let mut state = self.state.lock();
        state.are_unreachable = false;
        if state.nearest.as_ref().is_none_or(|(nearest, _)| nearest != address) {
            debug!(address, "the nearest node has changed");
        }
        state.nearest = Some((address.to_owned(), Instant::now()));
    }

    pub(super) fn record_answer(&self) {
        self.state.lock().are_unreachable = false;
    }

    /// Records that a call has failed because no member of the raft group answered.
    pub(super) fn record_unreachable(&self) {
        let mut state = self.state.lock();
        state.nearest = None;
        if !std::mem::replace(&mut state.are_unreachable, true) {
            warn!(nodes = ?self.names, "no metadata node is reachable");
        }
    }

    /// Records that every reachable member lags behind a revision that this client has seen.
    pub(super) fn record_behind(&self) {
        self.state.lock().are_behind = true;
    }

    /// Whether every reachable member was found to lag behind, with no leader to catch up from.
    pub(super) fn are_behind(&self) -> bool {
        self.state.lock().are_behind
    }

    /// Whether no member answered the last call.
    pub(super) fn are_unreachable(&self) -> bool {
        self.state.lock().are_unreachable
    }

    /// While all members are unreachable, takes the lock that lets one caller at a time try them again. `None` if
    /// another caller holds it.
    pub(super) fn try_probe(&self) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        self.probe_lock.try_lock().ok()
    }

    /// The duration of the slowest recent call to the raft leader.
    pub(super) fn latency(&self) -> Duration {
        self.state.lock().latency
    }

    /// Updates the latency estimate after a successful call to the raft leader. The estimate is a maximum that decays
    /// by an eighth with each call.
    pub(super) fn record_latency(&self, latency: Duration) {
        let mut state = self.state.lock();
        state.latency = latency.max(state.latency * 7 / 8);
    }

    pub(super) fn leader(&self) -> Option<String> {
        self.state.lock().leader.clone()
    }

    pub(super) fn set_leader(&self, address: &str) {
        let mut state = self.state.lock();
        state.is_leaderless = false;
        state.are_behind = false;
        if state.leader.as_deref() != Some(address) {
            debug!(address, "the leader has changed");
            state.leader = Some(address.to_owned());
        }
    }

    /// Records that `address` is not the leader, or does not answer.
    pub(super) fn clear_leader(&self, address: &str) {
        let mut state = self.state.lock();
        if state.leader.as_deref() == Some(address) {
            state.leader = None;
        }
    }

    /// Records that `address` timed out on a call meant for the raft leader. Other members are tried before it from now
    /// on.
    pub(super) fn record_timeout(&self, address: &str) {
        self.state.lock().timed_out.insert(address.to_owned());
    }

    /// Removes `address` from the members that have timed out. Called when a call for the raft leader has clearly
    /// succeeded or clearly failed at that address.
    pub(super) fn clear_timeout(&self, address: &str) {
        self.state.lock().timed_out.remove(address);
    }

    /// Whether `address` timed out on the last call that was meant for the raft leader.
    pub(super) fn has_timed_out(&self, address: &str) -> bool {
        self.state.lock().timed_out.contains(address)
    }

    /// Records that a call found no leader until its deadline.
    pub(super) fn record_leaderless(&self) {
        self.state.lock().is_leaderless = true;
    }

    /// Whether a call found no leader until its deadline, and none has been found since.
    pub(super) fn is_leaderless(&self) -> bool {
        self.state.lock().is_leaderless
    }
}

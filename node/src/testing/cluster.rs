//! Several members in one process, with real files, over a network that a test can interrupt.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use roadstead_proto::clock::{Clock, SystemClock};
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::offload::offload;

use super::full_disk::FullDisk;
use super::power::Power;
use crate::raft::codec::StoredValue;
use crate::raft::network::MembershipWatch;
use crate::raft::snapshot::{SnapshotFile, Snapshots};
use crate::raft::{Entry, RaftHandle, Snapshot, Types, Vote};
use crate::{Compaction, Components, Config, Formation, Node, Timing};

/// How long a test waits for an event before it fails.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause between two checks of a condition. A loop without one would keep a paused clock from advancing.
pub async fn next_poll() {
    tokio::time::sleep(Duration::from_millis(5)).await;
}

/// Raft timing for members that share a busy machine: a member that is not scheduled for a second does not count as
/// failed.
pub fn timing() -> Timing {
    Timing {
        heartbeat: Duration::from_millis(500),
        heartbeat_timeout: Duration::from_millis(900),
        election_min: Duration::from_millis(1000),
        election_max: Duration::from_millis(1500),
        ..Timing::default()
    }
}

/// Members 1 to n, identified by their numbers.
pub struct Cluster {
    root: PathBuf,
    name: String,
    wire: Arc<Wire>,
    members: BTreeMap<u64, Member>,
    clock: Arc<dyn Clock>,
    timing: Timing,
    compaction: Compaction,
}

struct Member {
    node: Arc<Node>,
    power: Power,
    disk: FullDisk,
}

impl Cluster {
    /// Starts a group of `size` voters below `root`.
    pub async fn start(root: &Path, size: u64) -> Self {
        Self::start_with(root, size, Compaction::default(), Arc::new(SystemClock)).await
    }

    /// Like [`Cluster::start`], with the given compaction and clock.
    pub async fn start_with(root: &Path, size: u64, compaction: Compaction, clock: Arc<dyn Clock>) -> Self {
        let timing = Timing {
            // Tests call `end_expired_sessions` themselves.
            session_check: Duration::from_secs(3600),
            // Members do not greet each other, because no process listens at their addresses.
            greet_interval: Duration::from_secs(3600),
            ..timing()
        };
        let wire = Arc::new(Wire::default());
        let members = BTreeMap::new();
        let mut cluster = Self { root: root.to_owned(), name: String::new(), wire, members, clock, timing, compaction };
        cluster.start_member(1).await;
        cluster.node(1).ready().await.expect("member 1 founds the group");
        cluster.name = cluster.node(1).cluster().expect("it has a name").to_owned();
        for id in 2..=size {
            cluster.start_member(id).await;
            cluster.add_learner(1, id).await;
        }
        if size > 1 {
            let voters: BTreeSet<u64> = (1..=size).collect();
            cluster.group(1).change_membership(voters, false).await.expect("all become voters");
        }
        cluster
    }

    /// Starts or restarts a member.
    pub async fn start_member(&mut self, id: u64) {
        let formation = match id {
            1 => Formation::Alone,
            _ => Formation::Wait,
        };
        let power = Power::on(id);
        let config = Config {
            data_dir: self.directory(id),
            node_id: id,
            address: address(id),
            formation,
            timing: self.timing.clone(),
            compaction: self.compaction.clone(),
        };
        let disk = FullDisk::over(power.clone());
        let file_access = Arc::new(disk.clone());
        let components = Components { clock: Arc::clone(&self.clock), file_access, ..Components::default() };
        let network = Network { from: id, wire: Arc::clone(&self.wire) };
        let connect = |_, _, _| -> (Network, Box<dyn FnOnce(MembershipWatch) + Send>) { (network, Box::new(drop)) };
        let node = Node::start_with(config, components, connect).await.expect("the member starts");
        if !self.name.is_empty() {
            node.membership().join(self.name.clone(), 0).await.expect("the name of the group");
        }
        let node = Arc::new(node);
        let group = node.meta().group.clone();
        let snapshots = Arc::clone(&node.snapshots);
        self.wire.0.lock().peers.insert(id, Peer { node: Arc::downgrade(&node), group, snapshots });
        self.members.insert(id, Member { node, power, disk });
    }

    /// Lets the member `by`, which must lead, add the running member `id` as a learner. Returns once that has caught
    /// up.
    pub async fn add_learner(&self, by: u64, id: u64) {
        self.group(by).add_learner(id, BasicNode::new(address(id)), true).await.expect("the leader adds a learner");
    }

    /// The data directory of a member, running or not.
    pub fn directory(&self, id: u64) -> PathBuf {
        self.root.join(id.to_string())
    }

    /// A running member.
    pub fn node(&self, id: u64) -> &Arc<Node> {
        &self.members[&id].node
    }

    fn group(&self, id: u64) -> RaftHandle {
        self.node(id).meta().group.clone()
    }

    /// Returns the leader once all of `among` follow the same one of them, and a quorum confirms it.
    pub async fn leader_of(&self, among: &[u64]) -> u64 {
        loop {
            let mut leaders = BTreeSet::new();
            for id in among {
                let is_among = |leader: Option<u64>| leader.is_some_and(|leader| among.contains(&leader));
                let wait = self.group(*id).wait(Some(TEST_TIMEOUT));
                let metrics = wait.metrics(|metrics| is_among(metrics.current_leader), "a leader among them").await;
                leaders.extend(metrics.expect("a leader is elected").current_leader);
            }
            if let [leader] = leaders.into_iter().collect::<Vec<_>>()[..]
                && self.node(leader).meta().configuration(Consistency::Linearizable).await.is_ok()
            {
                return leader;
            }
            next_poll().await;
        }
    }

    /// Returns once the member has applied `index`.
    pub async fn applied(&self, id: u64, index: u64) {
        let wait = self.group(id).wait(Some(TEST_TIMEOUT));
        wait.applied_index_at_least(Some(index), "the member catches up").await.expect("the member catches up");
    }

    /// Returns once the member's snapshot covers `index` and its log is purged.
    pub async fn compacted(&self, id: u64, index: u64) {
        let wait = self.group(id).wait(Some(TEST_TIMEOUT));
        let covers = |id: Option<u64>| id.is_some_and(|id| id >= index);
        let is_compacted = |metrics: &openraft::RaftMetrics<Types>| {
            covers(metrics.snapshot.map(|id| id.index)) && metrics.purged.is_some()
        };
        wait.metrics(is_compacted, "the log is compacted").await.expect("the log is compacted");
    }

    /// Transfers the leadership from `from` to `to`, as before a planned stop.
    pub async fn transfer(&self, from: u64, to: u64) {
        self.group(from).trigger().transfer_leader(to).await.expect("the leader is running");
    }

    /// Cuts the connections between a member and all others, in both directions.
    pub fn isolate(&self, id: u64) {
        self.wire.0.lock().isolated.insert(id);
    }

    /// Restores all connections.
    pub fn heal(&self) {
        self.wire.0.lock().isolated.clear();
    }

    /// Fills the disk of a member, or frees space on it.
    pub fn set_disk_full(&self, id: u64, is_full: bool) {
        self.members[&id].disk.set_full(is_full);
    }

    /// Shuts a member down.
    pub async fn stop(&mut self, id: u64) {
        self.wire.0.lock().peers.remove(&id);
        self.members.remove(&id).expect("a running member").node.shutdown().await.expect("an orderly stop");
    }

    /// Cuts the power of a member.
    pub async fn crash(&mut self, id: u64) {
        self.wire.0.lock().peers.remove(&id);
        let member = self.members.remove(&id).expect("a running member");
        member.power.cut();
        member.node.crash().await;
    }
}

/// The address that member `id` announces to the others.
pub fn address(id: u64) -> String {
    format!("member-{id}:1")
}

/// The simulated network between the members.
#[derive(Default)]
struct Wire(Mutex<Members>);

#[derive(Default)]
struct Members {
    peers: BTreeMap<u64, Peer>,
    isolated: BTreeSet<u64>,
}

#[derive(Clone)]
struct Peer {
    node: Weak<Node>,
    group: RaftHandle,
    snapshots: Arc<Snapshots>,
}

struct Network {
    from: u64,
    wire: Arc<Wire>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Link {
        Link { from: self.from, to: target, wire: Arc::clone(&self.wire) }
    }
}

struct Link {
    from: u64,
    to: u64,
    wire: Arc<Wire>,
}

impl Link {
    fn peer(&self) -> Result<Peer, Unreachable<Types>> {
        let state = self.wire.0.lock();
        if state.isolated.contains(&self.from) || state.isolated.contains(&self.to) {
            return Err(Unreachable::from_string("the connection is cut"));
        }
        state.peers.get(&self.to).cloned().ok_or_else(|| Unreachable::from_string("the member is not running"))
    }

    /// Runs one call. Fails if the connection is cut before the response has arrived.
    async fn call<T, E, F>(&self, option: &RPCOption, request: impl FnOnce(Peer) -> F) -> Result<T, Unreachable<Types>>
    where
        E: std::fmt::Display,
        F: Future<Output = Result<T, E>>,
    {
        let peer = self.peer()?;
        let response = tokio::time::timeout(option.hard_ttl(), request(peer)).await;
        self.peer()?;
        response.map_err(Unreachable::from_string)?.map_err(Unreachable::from_string)
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        mut rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        // Encoded and decoded, as on a real connection.
        rpc.entries = rpc
            .entries
            .iter()
            .map(|entry| Entry::decode(&entry.encode()))
            .collect::<Result<_, _>>()
            .expect("entries decode");
        let append = |peer: Peer| async move {
            if let Some(node) = peer.node.upgrade() {
                node.membership().leadership.record_contact();
            }
            peer.group.append_entries(rpc).await
        };
        Ok(self.call(&option, append).await?)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.call(&option, |peer| async move { peer.group.vote(rpc).await }).await?)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.call(&option, |peer| async move { peer.group.pre_vote(rpc).await }).await?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        Ok(self.call(&option, |peer| async move { peer.group.handle_transfer_leader(request).await }).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let install = |peer: Peer| async move {
            let snapshots = Arc::clone(&peer.snapshots);
            let copy = offload(move || copy(&snapshots, snapshot));
            let snapshot = copy.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
            peer.group.install_full_snapshot(vote, snapshot).await.map_err(|error| error.to_string())
        };
        Ok(self.call(&option, install).await?)
    }
}

/// Sends a snapshot in pieces, as the real transport does.
fn copy(to: &Snapshots, mut from: Snapshot) -> std::io::Result<Snapshot> {
    let mut incoming = to.receive()?;
    let mut piece = vec![0; 64 << 10];
    loop {
        match from.snapshot.read(&mut piece)? {
            0 => return Ok(Snapshot { meta: from.meta, snapshot: incoming.finish()? }),
            read => incoming.write(&piece[..read])?,
        }
    }
}

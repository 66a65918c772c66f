//! Members in one process that use gRPC over pipes with mutual TLS. Tests can cut the connections between them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use roadstead_node::testing::cluster::{TEST_TIMEOUT, next_poll, timing};
use roadstead_node::testing::pipes::Pipes;
use roadstead_node::testing::power::Power;
use roadstead_node::{Compaction, Components, Config, Formation, LocalMeta, Node, Timing};
use roadstead_proto::clock::{Clock, SystemClock};
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::pb::meta::v1::WatchRequest;
use roadstead_proto::pb::meta::v1::meta_client::MetaClient;
use roadstead_rpc::pb::admin::v1 as pb;
use roadstead_rpc::pb::admin::v1::admin_client::AdminClient;
use roadstead_rpc::pb::raft::v1 as raft;
use roadstead_rpc::pb::raft::v1::raft_client::RaftClient;
use roadstead_rpc::{Connect, Connection, Dialer, Identity, ProcessRole};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::Channel;

use crate::certificates::Authority;

pub(crate) struct GrpcCluster {
    root: TempDir,
    pub(crate) authority: Authority,
    node_identity: Identity,
    admin: Dialer,
    links: Arc<Links>,
    addresses: BTreeMap<u64, String>,
    pipes: Arc<Pipes>,
    /// The addresses that members announce, if they differ from the real ones.
    announced: BTreeMap<u64, String>,
    members: BTreeMap<u64, Member>,
    pub(crate) timing: Timing,
    pub(crate) compaction: Compaction,
    /// The clocks of members that do not use the system clock.
    pub(crate) clocks: BTreeMap<u64, Arc<dyn Clock>>,
}

pub(crate) struct Member {
    pub(crate) node: Arc<Node>,
    power: Power,
    stop: CancellationToken,
    server: JoinHandle<()>,
}

impl GrpcCluster {
    pub(crate) fn new() -> Self {
        Self::over(Arc::default())
    }

    fn over(pipes: Arc<Pipes>) -> Self {
        let authority = Authority::new();
        Self {
            root: TempDir::new().expect("a temporary directory"),
            node_identity: authority.identity(ProcessRole::Node),
            admin: Dialer::new(Some(authority.identity(ProcessRole::Admin))).with_connect(Arc::clone(&pipes) as _),
            authority,
            links: Arc::default(),
            addresses: BTreeMap::new(),
            pipes,
            announced: BTreeMap::new(),
            members: BTreeMap::new(),
            timing: Timing { session_check: Duration::from_secs(3600), ..timing() },
            compaction: Compaction::default(),
            clocks: BTreeMap::new(),
        }
    }

    /// Members with the same authority as those of `other`, but in another group.
    pub(crate) fn beside(other: &Self) -> Self {
        Self { node_identity: other.node_identity.clone(), ..Self::over(Arc::clone(&other.pipes)) }
    }

    /// A group of `size` voters.
    pub(crate) async fn group(size: u64) -> Self {
        let mut cluster = Self::new();
        cluster.form(size).await;
        cluster
    }

    pub(crate) async fn form(&mut self, size: u64) {
        self.start(1).await;
        self.admin(1).init(pb::InitRequest {}).await.expect("the group is founded");
        self.node(1).ready().await.expect("member 1 leads");
        for id in 2..=size {
            self.start(id).await;
            self.add(1, id, true).await.expect("a member is added");
        }
    }

    /// Starts a new member without a group, or restarts one at its old address.
    pub(crate) async fn start(&mut self, id: u64) {
        self.start_as(id, Formation::Wait).await;
    }

    pub(crate) async fn start_as(&mut self, id: u64, formation: Formation) {
        let address = self.addresses.entry(id).or_insert_with(unused_address).clone();
        let incoming = self.pipes.listen(&address);
        self.links.0.lock().by_address.insert(address.clone(), id);
        let power = Power::on(id);
        let config = Config {
            data_dir: self.directory(id),
            node_id: id,
            address: self.announced.get(&id).cloned().unwrap_or(address),
            formation,
            timing: self.timing.clone(),
            compaction: self.compaction.clone(),
        };
        let link = Arc::new(Link { from: id, links: Arc::clone(&self.links), pipes: Arc::clone(&self.pipes) });
        let components = Components {
            file_access: Arc::new(power.clone()),
            dialer: Dialer::new(Some(self.node_identity.clone())).with_connect(link),
            clock: self.clocks.get(&id).cloned().unwrap_or_else(|| Arc::new(SystemClock)),
        };
        let node = Arc::new(Node::start(config, components).await.expect("the member starts"));
        let stop = CancellationToken::new();
        let identity = self.node_identity.clone();
        let server = tokio::spawn({
            let node = Arc::clone(&node);
            let stop = stop.clone();
            async move {
                roadstead_node::grpc::serve_through(node, incoming, Some(identity), stop).await.expect("it serves");
            }
        });
        self.members.insert(id, Member { node, power, stop, server });
    }

    pub(crate) fn directory(&self, id: u64) -> std::path::PathBuf {
        self.root.path().join(id.to_string())
    }

    pub(crate) fn root(&self) -> &std::path::Path {
        self.root.path()
    }

    pub(crate) fn address(&self, id: u64) -> String {
        self.addresses[&id].clone()
    }

    /// Gives the member another address at its next start.
    pub(crate) fn forget_address(&mut self, id: u64) {
        self.addresses.remove(&id);
    }

    /// Sets the address that the member announces from its next start on.
    pub(crate) fn announce(&mut self, id: u64, address: &str) {
        self.announced.insert(id, address.to_owned());
    }

    /// Deletes the data of a stopped member.
    pub(crate) fn wipe(&self, id: u64) {
        std::fs::remove_dir_all(self.directory(id)).expect("a stopped member's directory");
    }

    /// The addresses of the members, as `by` knows them.
    pub(crate) async fn addresses(&self, by: u64) -> BTreeMap<u64, String> {
        let status = self.admin(by).status(pb::StatusRequest { local: false }).await.expect("a status").into_inner();
        status.nodes.into_iter().map(|node| (node.node, node.address)).collect()
    }

    /// Opens a watch at a member, as a gateway does.
    pub(crate) async fn watch(&self, id: u64) -> Result<(), tonic::Status> {
        let dialer = self.dialer(self.authority.identity(ProcessRole::Gateway));
        let channel = dialer.channel(&self.address(id), ProcessRole::Node).expect("a channel");
        let after = self.node(id).status().applied.unwrap_or(0);
        MetaClient::new(channel).watch(WatchRequest { after }).await.map(drop)
    }

    /// Announces `address` to a member on behalf of another one.
    pub(crate) async fn greet(&self, by: u64, to: u64, address: &str) -> raft::GreetResponse {
        let dialer = self.dialer(self.node_identity.clone());
        let channel = dialer.channel(&self.address(to), ProcessRole::Node).expect("a channel");
        let cluster = self.node(to).cluster().expect("it is in a group").to_owned();
        let envelope = Some(raft::Envelope { cluster, from: by, to });
        let request = raft::GreetRequest { envelope, address: address.to_owned() };
        RaftClient::new(channel).greet(request).await.expect("a response").into_inner()
    }

    pub(crate) fn node(&self, id: u64) -> &Node {
        &self.members[&id].node
    }

    pub(crate) fn meta(&self, id: u64) -> Arc<LocalMeta> {
        self.node(id).meta()
    }

    /// Number of file syncs of the member since its start.
    pub(crate) fn syncs(&self, id: u64) -> u64 {
        self.members[&id].power.syncs()
    }

    pub(crate) fn running(&self) -> Vec<u64> {
        self.members.keys().copied().collect()
    }

    /// Connects to the members with this identity.
    pub(crate) fn dialer(&self, identity: Identity) -> Dialer {
        Dialer::new(Some(identity)).with_connect(Arc::clone(&self.pipes) as _)
    }

    /// An administration client of a member.
    pub(crate) fn admin(&self, id: u64) -> AdminClient<Channel> {
        AdminClient::new(self.admin.channel(&self.address(id), ProcessRole::Node).expect("a channel"))
    }

    pub(crate) async fn add(&self, by: u64, id: u64, voter: bool) -> Result<(), tonic::Status> {
        let request = pb::AddNodeRequest { node: id, address: self.address(id), voter };
        self.admin(by).add_node(request).await.map(drop)
    }

    pub(crate) async fn remove(&self, by: u64, id: u64) -> Result<(), tonic::Status> {
        self.admin(by).remove_node(pb::RemoveNodeRequest { node: id }).await.map(drop)
    }

    /// Waits until all of `among` agree on a leader in `among` and a quorum confirms it. Returns the leader.
    pub(crate) async fn leader(&self, among: &[u64]) -> u64 {
        let leader = async {
            loop {
                let leaders: BTreeSet<_> = among.iter().map(|id| self.node(*id).status().leader).collect();
                if let [Some(leader)] = leaders.into_iter().collect::<Vec<_>>()[..]
                    && among.contains(&leader)
                    && self.meta(leader).configuration(Consistency::Linearizable).await.is_ok()
                {
                    return leader;
                }
                next_poll().await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, leader).await.expect("a leader is elected")
    }

    /// Waits until the condition holds.
    pub(crate) async fn until(&self, condition: &str, holds: impl Fn() -> bool) {
        let wait = async {
            while !holds() {
                next_poll().await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, wait)
            .await
            .unwrap_or_else(|_| panic!("did not happen in time: {condition}"));
    }

    /// Stops a member gracefully.
    pub(crate) async fn stop(&mut self, id: u64) {
        let member = self.members.remove(&id).expect("a running member");
        member.stop.cancel();
        member.server.await.expect("it served");
        member.node.shutdown().await.expect("an orderly stop");
    }

    /// Simulates a loss of power of a member.
    pub(crate) async fn crash(&mut self, id: u64) {
        let member = self.members.remove(&id).expect("a running member");
        member.power.cut();
        self.links.close_connections(id);
        member.server.abort();
        member.node.crash().await;
    }

    /// Cuts a member off from all others, in both directions.
    pub(crate) fn isolate(&self, id: u64) {
        self.links.0.lock().isolated.insert(id);
        self.links.close_connections(id);
    }

    /// Blocks the connections that `from` opens to `to`.
    pub(crate) fn cut(&self, from: u64, to: u64) {
        self.links.0.lock().cut.insert((from, to), 0);
    }

    /// Number of connection attempts from `from` to `to` since they were cut.
    pub(crate) fn attempts(&self, from: u64, to: u64) -> u32 {
        self.links.0.lock().cut.get(&(from, to)).copied().unwrap_or(0)
    }

    /// Delays all responses of `id`.
    pub(crate) fn delay(&self, id: u64, delay: Duration) {
        self.links.0.lock().delays.insert(id, delay);
        self.links.close_connections(id);
    }

    /// Removes all cuts and delays.
    pub(crate) fn heal(&self) {
        let mut state = self.links.0.lock();
        state.isolated.clear();
        state.cut.clear();
    }
}

fn unused_address() -> String {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(7000);
    format!("127.0.0.1:{}", NEXT_PORT.fetch_add(1, Ordering::Relaxed))
}

pub(crate) fn others(of: u64) -> Vec<u64> {
    (1..=3).filter(|id| *id != of).collect()
}

/// The state of the connections between members.
#[derive(Default)]
struct Links(Mutex<LinksState>);

#[derive(Default)]
struct LinksState {
    by_address: BTreeMap<String, u64>,
    isolated: BTreeSet<u64>,
    /// The blocked connections (from, to), with the number of attempts.
    cut: BTreeMap<(u64, u64), u32>,
    delays: BTreeMap<u64, Duration>,
    open: Vec<(u64, u64, CancellationToken)>,
}

impl Links {
    fn close_connections(&self, id: u64) {
        self.0.lock().open.retain(|(from, to, token)| {
            let is_affected = *from == id || *to == id;
            if is_affected {
                token.cancel();
            }
            !is_affected
        });
    }
}

struct Link {
    from: u64,
    pipes: Arc<Pipes>,
    links: Arc<Links>,
}

#[async_trait]
impl Connect for Link {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let token = CancellationToken::new();
        let delay = {
            let mut state = self.links.0.lock();
            let to = state.by_address.get(address).copied().unwrap_or(0);
            if let Some(attempts) = state.cut.get_mut(&(self.from, to)) {
                *attempts += 1;
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            if state.isolated.contains(&self.from) || state.isolated.contains(&to) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            state.open.push((self.from, to, token.clone()));
            state.delays.get(&to).copied()
        };
        let stream = self.pipes.connect(address).await?;
        let cut = Box::pin(token.cancelled_owned());
        Ok(match delay {
            None => Box::new(Cuttable { stream, cut }),
            Some(delay) => Box::new(Cuttable { stream: delayed(stream, delay), cut }),
        })
    }
}

/// A connection on which responses are delayed.
fn delayed(stream: Box<dyn Connection>, delay: Duration) -> DuplexStream {
    let (near, far) = tokio::io::duplex(64 << 10);
    let (mut responses, mut requests) = tokio::io::split(stream);
    let (mut sent, mut received) = tokio::io::split(far);
    let (pieces, mut delayed) = mpsc::unbounded_channel();
    tokio::spawn(async move { tokio::io::copy(&mut sent, &mut requests).await });
    tokio::spawn(async move {
        let mut piece = vec![0; 64 << 10];
        while let Ok(read @ 1..) = responses.read(&mut piece).await {
            if pieces.send((Instant::now() + delay, piece[..read].to_vec())).is_err() {
                return;
            }
        }
    });
    tokio::spawn(async move {
        while let Some((at, piece)) = delayed.recv().await {
            tokio::time::sleep_until(at).await;
            if received.write_all(&piece).await.is_err() {
                return;
            }
        }
    });
    near
}

struct Cuttable<S> {
    stream: S,
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Cuttable<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.cut.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Cuttable<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

//! Calls every node, to show its state to an admin or to find the newest restore.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use roadstead_proto::epoch::Revision;
use roadstead_proto::limits;
use roadstead_proto::metadata::query::{Consistency, SignOutQuery};
use roadstead_proto::metadata::{AnyQuery, MetaError};
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::{ReadRequest, Record as _};
use roadstead_rpc::pb::admin::v1::admin_client::AdminClient;
use roadstead_rpc::pb::admin::v1::{NodeStatus, StatusRequest};
use roadstead_rpc::restore::is_outdated;
use roadstead_rpc::revision::revision_of;
use roadstead_rpc::status::from_status;
use tokio::time::{Instant, timeout, timeout_at};

use super::members::Members;
use super::{bounded, meta_client};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Total time limit for two steps: calling every node, and then asking one node for the status of the raft group. The
/// second step can be slow, because that node waits for any member that does not answer.
const TOTAL_TIMEOUT: Duration = Duration::from_millis(1200);

/// The state of a node that has answered.
#[derive(Debug, Clone, Copy)]
pub struct NodeProbe {
    /// The revision of the last metadata change that the node has applied.
    pub revision: Revision,
    pub is_leader: bool,
    pub response_time: Duration,
}

/// Why a node has not served a read.
enum ProbeFailure {
    /// The node belongs to the cluster from before the last restore.
    Outdated,
    Other(String),
}

/// What the calls to the nodes have found.
#[derive(Debug, Default)]
pub struct NodeProbes {
    /// The state of each configured node, or why it did not answer. The key is the configured name, or the address if
    /// the name resolves to several addresses.
    pub configured: BTreeMap<String, Result<NodeProbe, String>>,
    /// The configured nodes that belong to the cluster from before the last restore. They are not in `configured`.
    pub outdated: Vec<String>,
    /// The IDs of the nodes that answer at the configured addresses, which may differ from those in `group`.
    pub reached: BTreeSet<u64>,
    /// All members of the raft group, as one node reports them. Empty if that report does not arrive in time.
    pub group: Vec<NodeStatus>,
}

/// Sends a trivial read to every node. The responses matter only for the time of the restore that they carry.
pub(super) async fn find_newest_restore(members: &Members) {
    let Ok(addresses) = members.addresses().await else { return };
    let query = AnyQuery::IsSignedOut(SignOutQuery { owner: String::new(), ends_at: Timestamp(0) });
    join_all(addresses.iter().map(|address| read(members, address, &query, Consistency::Local))).await;
}

pub(super) async fn all(members: &Members, query: &AnyQuery) -> NodeProbes {
    let deadline = Instant::now() + TOTAL_TIMEOUT;
    let mut names = BTreeMap::new();
    let mut probes = BTreeMap::new();
    let resolved = join_all(members.names().iter().map(|name| members.resolve(name))).await;
    for (name, addresses) in members.names().iter().zip(resolved) {
        match addresses {
            Ok(addresses) if addresses.len() == 1 => names.extend(addresses.into_iter().zip([name.clone()])),
            Ok(addresses) => names.extend(addresses.into_iter().map(|address| (address.clone(), address))),
            Err(error) => {
                probes.insert(name.clone(), Err(error));
            }
        }
    }

    let (answers, ids) = tokio::join!(
        join_all(names.keys().map(|address| probe(members, address, query))),
        join_all(names.keys().map(|address| node_id(members, address))),
    );
    let answering = names.keys().zip(&answers).filter_map(|(address, answer)| Some((address, *answer.as_ref().ok()?)));
    let best_informed = answering.max_by_key(|(_, probe)| (probe.is_leader, probe.revision.0));
    let group = match best_informed {
        Some((address, _)) => group_status(members, address, deadline).await.unwrap_or_default(),
        None => Vec::new(),
    };

    let mut outdated = Vec::new();
    for (name, answer) in names.into_values().zip(answers) {
        match answer {
            Ok(probe) => drop(probes.insert(name, Ok(probe))),
            Err(ProbeFailure::Other(reason)) => drop(probes.insert(name, Err(reason))),
            Err(ProbeFailure::Outdated) => outdated.push(name),
        }
    }
    NodeProbes { configured: probes, outdated, reached: ids.into_iter().flatten().collect(), group }
}

/// The ID of the node at `address`. `None` if it does not respond, or belongs to the cluster from before the last restore.
async fn node_id(members: &Members, address: &str) -> Option<u64> {
    let mut client = AdminClient::new(members.channel(address).ok()?);
    let answer = timeout(PROBE_TIMEOUT, client.status(StatusRequest { local: true })).await.ok()?.ok()?;
    answer.get_ref().nodes.first().map(|status| status.node)
}

/// The status of every member of the raft group, as the leader reports it. `None` if it does not respond.
pub(super) async fn members_by_leader(members: &Members) -> Option<Vec<NodeStatus>> {
    group_status(members, &members.leader()?, Instant::now() + limits::META_LEADER_TIMEOUT).await
}

async fn group_status(members: &Members, address: &str, deadline: Instant) -> Option<Vec<NodeStatus>> {
    let mut client = AdminClient::new(members.channel(address).ok()?);
    let answer = timeout_at(deadline, client.status(StatusRequest { local: false })).await.ok()?.ok()?;
    // A list without voters is discarded. It comes from a node that has not joined a raft group and lists only itself.
    let nodes = answer.into_inner().nodes;
    let has_voter = nodes.iter().any(|node| node.voter);
    has_voter.then_some(nodes)
}

async fn probe(members: &Members, address: &str, query: &AnyQuery) -> Result<NodeProbe, ProbeFailure> {
    // The linearizable read shows whether the node is the raft leader, because only the leader serves such reads.
    let (local, linearizable) = tokio::join!(
        read(members, address, query, Consistency::Local),
        read(members, address, query, Consistency::Linearizable)
    );
    let (revision, response_time) = local?;
    Ok(NodeProbe { revision, is_leader: linearizable.is_ok(), response_time })
}

async fn read(
    members: &Members,
    address: &str,
    query: &AnyQuery,
    consistency: Consistency,
) -> Result<(Revision, Duration), ProbeFailure> {
    let began = Instant::now();
    let mut client = meta_client(members.channel(address).map_err(|error| ProbeFailure::Other(error.to_string()))?);
    let request = bounded(ReadRequest { query: query.clone(), consistency }.to_message(), PROBE_TIMEOUT, None);

    match timeout(PROBE_TIMEOUT, client.read(request)).await {
        Ok(Ok(answer)) => Ok((revision_of(answer.metadata()), began.elapsed())),
        Ok(Err(status)) if is_outdated(&status) => Err(ProbeFailure::Outdated),
        Ok(Err(status)) => match from_status(&status) {
            MetaError::Unavailable(cause) => Err(ProbeFailure::Other(cause)),
            error => Err(ProbeFailure::Other(error.to_string())),
        },
        Err(_) => Err(ProbeFailure::Other(format!("no response within {PROBE_TIMEOUT:?}"))),
    }
}

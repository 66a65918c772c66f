use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// What an operator is told about an object store that belongs to another cluster.
pub const OTHER_OWNER: &str = "the object store belongs to another cluster, so nothing is cached: if that cluster has lost its metadata, restore \
     its backup (`roadstead serve --restore`, `roadstead cluster restore`); if it is gone for good, run `roadstead \
     cache take-over`; if it is still running, use another bucket or prefix";

/// A node that lags by more changes than this needs attention. A smaller lag is normal during replication.
pub const NODE_LAG_MAX: u64 = 1000;

/// The state of the cluster, as seen by the gateway that served this request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cluster {
    /// The name of the gateway that served this request.
    pub gateway: String,
    /// Whether the raft leader of the metadata nodes is reachable. If not, configuration changes are refused, and
    /// `gateways` is the last known list.
    pub has_leader: bool,
    /// The regions that have a gateway. The region of the gateway that served this request comes first.
    pub regions: Vec<Region>,
    /// The connected gateways, sorted by name. A gateway that stops responding is removed from the list after a few
    /// seconds.
    pub gateways: Vec<ClusterGateway>,
    /// The nodes that store the metadata. If no node returns the member list, only the nodes in this gateway's
    /// configuration are listed. Empty if the gateway keeps the metadata in its own process.
    pub nodes: Vec<ClusterNode>,
    /// One warning for each clock that differs from the other clocks in the cluster.
    pub wrong_clocks: Vec<String>,
}

/// A region and its object store. Only the gateways of a region know its limit and its state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Region {
    /// The name of the region.
    pub name: String,
    /// Bytes in the region's object store; null if no metadata node is reachable.
    pub used_bytes: Option<u64>,
    /// The size limit of the object store in bytes; null without a limit, and for regions other than this gateway's.
    pub limit_bytes: Option<u64>,
    /// When the object store reaches this size, the least recently used images are deleted. Null whenever `limit_bytes`
    /// is null.
    pub eviction_bytes: Option<u64>,
    /// No image that was used after this time has been evicted; null before the first eviction.
    pub evicted_until: Option<Time>,
    /// Whether layers are served without being stored, for lack of space; false for other regions.
    pub is_full: bool,
    /// Whether writes to the store are failing; false for other regions.
    pub is_failing: bool,
    /// Whether the object store belongs to another cluster or region, so that nothing is cached in it. Always false for
    /// regions other than this gateway's.
    pub has_other_owner: bool,
    /// The metadata backups in the store; null if backups are disabled, and for other regions.
    pub backups: Option<Backups>,
}

/// The backups of the metadata in the object store of a region.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Backups {
    /// When the newest backup began; null if there is no backup.
    pub newest_at: Option<Time>,
    /// Whether the last two scheduled backups are both missing.
    pub is_overdue: bool,
}

/// A backup of the metadata that has been written to the object store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Backup {
    /// The name of the backup, as passed to `--restore`.
    pub name: String,
    /// The size of the backup in the store, in bytes.
    pub bytes: u64,
}

/// A complete backup in the object store that the cluster's secret key can decrypt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoredBackup {
    /// The name to pass to `--restore`. Unless the backup was scheduled, it ends with `-manual`, `-recall` or
    /// `-revocation`.
    pub name: String,
    /// When the backup began.
    pub created_at: Time,
}

/// A connected gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterGateway {
    /// The name of the gateway.
    pub name: String,
    /// The region that the gateway runs in.
    pub region: String,
    /// The version of Roadstead that the gateway runs.
    pub version: String,
    /// Whether the gateway is shutting down.
    pub is_draining: bool,
    /// The number of downloads that the gateway is running.
    pub downloads: u64,
    /// The number of client requests that the gateway is serving.
    pub requests: u64,
    /// Bytes in the gateway's local disk cache.
    pub disk_bytes: u64,
    /// The size limit of the gateway's local disk cache in bytes; null if it has no disk cache.
    pub disk_limit_bytes: Option<u64>,
    /// When the gateway's certificate for mutual TLS within the cluster expires; null without TLS.
    pub certificate_expires_at: Option<Time>,
    /// The age of the gateway's last status report in milliseconds, at the time when the raft leader forwarded it.
    pub last_report_ago_ms: u64,
}

/// A node of the raft group that stores the metadata. The gateway queries each node to build this response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterNode {
    /// The address of the node, as `host:port`.
    pub address: String,
    /// Whether the node is the leader, and a majority of the voters confirms that.
    pub is_leader: bool,
    /// Whether the node has a vote in the raft group; null if no node lists it as a member.
    pub is_voter: Option<bool>,
    /// The version of Roadstead that the node runs; null if unknown.
    pub version: Option<String>,
    /// When the node's certificate for mutual TLS within the cluster expires. If the node did not respond, this is what
    /// it last reported to this gateway. Null without TLS, or if unknown.
    pub certificate_expires_at: Option<Time>,
    /// A problem that keeps the node from working although it responds, such as a full disk; null if there is none.
    pub problem: Option<String>,
    /// How many changes the node is behind the most up-to-date node; null if it did not respond.
    pub lag: Option<u64>,
    /// The node's response time in milliseconds; null if it did not respond, or if its address is not in this gateway's
    /// configuration.
    pub response_ms: Option<u64>,
    /// Whether the node belongs to the cluster from before the last restore. The gateway does not use such a node.
    pub is_outdated: bool,
    /// Whether the node is running, but none of the addresses in this gateway's configuration leads to it.
    pub is_unconfigured: bool,
    /// Why the node did not respond, or is not used; null if it works.
    pub error: Option<String>,
}

impl Cluster {
    /// How many more voters can fail before the cluster loses its quorum. `None` if there is no leader, or if the
    /// voters are unknown.
    pub fn spare_voters(&self) -> Option<usize> {
        let voters = || self.nodes.iter().filter(|node| node.is_voter == Some(true));
        let working = voters().filter(|node| node.error.is_none() && node.problem.is_none()).count();
        let total = voters().count();
        (self.has_leader && total > 0).then(|| working.saturating_sub(total / 2 + 1))
    }

    /// The version of each gateway and node, as far as it is known.
    pub fn versions(&self) -> impl Iterator<Item = &str> {
        let of_nodes = self.nodes.iter().filter_map(|node| node.version.as_deref());
        self.gateways.iter().map(|gateway| gateway.version.as_str()).chain(of_nodes)
    }

    /// The newest version that any server runs. Empty if no version is known.
    pub fn newest_version(&self) -> &str {
        let order = |version: &&str| {
            let numbers: Vec<u64> = version.split(['.', '-']).take(3).map(|part| part.parse().unwrap_or(0)).collect();
            // A release is newer than its release candidates.
            (numbers, !version.contains('-'))
        };
        self.versions().max_by_key(order).unwrap_or_default()
    }
}

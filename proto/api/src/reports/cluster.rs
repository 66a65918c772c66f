use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// What an operator is told about an object store that belongs to another cluster.
pub const OTHER_OWNER: &str = "the object store belongs to another cluster, so nothing is cached: if that cluster has lost its metadata, restore \
    its backup (`roadstead serve --restore`, `roadstead cluster restore`); if it is gone for good, run `roadstead cache take-over`; if it still \
    runs, use another bucket or prefix";

/// The cluster, as the gateway that answers sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cluster {
    /// The gateway that answers.
    pub gateway: String,
    /// Whether a leader of the metadata nodes answers. If not, changes are refused, and `gateways` is the last known list.
    pub has_leader: bool,
    /// The region of that gateway, then the other regions that have a gateway.
    pub regions: Vec<Region>,
    /// The connected gateways, by name. One that stops answering leaves the list after some seconds.
    pub gateways: Vec<ClusterGateway>,
    /// The metadata nodes, or only those that this gateway is configured with if no node lists them. Empty if the metadata is in its own process.
    pub nodes: Vec<ClusterNode>,
    /// Clocks that differ from the others, each as a sentence.
    pub wrong_clocks: Vec<String>,
}

/// A region and its object store. Only the gateways of a region know its limit and its state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Region {
    /// Its name.
    pub name: String,
    /// Bytes in the store; null if no node answers.
    pub used_bytes: Option<u64>,
    /// What the store may take; null without a limit, and for other regions.
    pub limit_bytes: Option<u64>,
    /// From this size on, the images that were unused for longest are deleted; null as `limit_bytes`.
    pub eviction_bytes: Option<u64>,
    /// No image that was used after this time has been evicted; null before the first eviction.
    pub evicted_until: Option<Time>,
    /// Whether layers are served without being stored, for lack of space; false for other regions.
    pub is_full: bool,
    /// Whether writes to the store fail; false for other regions.
    pub is_failing: bool,
    /// Whether the store belongs to another cluster or region, so that nothing is stored; false for other regions.
    pub has_other_owner: bool,
    /// The backups of the metadata in the store; null if they are turned off, and for other regions.
    pub backups: Option<Backups>,
}

/// The backups of the metadata in the object store of a region.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Backups {
    /// When the newest one began; null without one.
    pub newest_at: Option<Time>,
    /// Whether two in a row are missing.
    pub is_overdue: bool,
}

/// A connected gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterGateway {
    /// Its name.
    pub name: String,
    /// Its region.
    pub region: String,
    /// The version of Roadstead that it runs.
    pub version: String,
    /// Whether it is shutting down.
    pub is_draining: bool,
    /// Running downloads.
    pub downloads: u64,
    /// Running client requests.
    pub requests: u64,
    /// What its disk tier takes.
    pub disk_bytes: u64,
    /// What its disk tier may take; null without one.
    pub disk_limit_bytes: Option<u64>,
    /// When its certificate for the cluster expires; null without TLS.
    pub certificate_expires_at: Option<Time>,
    /// The age of its last report when the leader passed it on, in milliseconds.
    pub last_report_ago_ms: u64,
}

/// A metadata node, which was called for this answer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterNode {
    /// `host:port`.
    pub address: String,
    /// Whether it is the leader, and a majority of the voters confirms that.
    pub is_leader: bool,
    /// Whether it has a vote; null if no node lists it as a member.
    pub is_voter: Option<bool>,
    /// The version of Roadstead that it runs; null if unknown.
    pub version: Option<String>,
    /// What keeps it from working although it answers, such as a full disk; null if nothing does.
    pub problem: Option<String>,
    /// By how many changes it is behind the most recent node; null without an answer.
    pub lag: Option<u64>,
    /// Milliseconds until its answer; null without one, or if this gateway is not configured with its address.
    pub response_ms: Option<u64>,
    /// Why it did not answer; null if it did.
    pub error: Option<String>,
}

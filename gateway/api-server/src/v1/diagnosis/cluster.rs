//! Reports the regions, gateways and nodes of the cluster.

use std::time::Duration;

use futures::future::join_all;
use roadstead_api::{Backups, Cluster, ClusterGateway, ClusterNode, Region, v1};
use roadstead_metadata::{NodeProbe, NodeProbes};
use roadstead_proto::cache::object::StoreUsage;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::fleet::FleetMember;
use roadstead_proto::metadata::query::{Consistency, ImagesQuery};
use roadstead_proto::records::statistics::LostGateway;
use roadstead_proto::time::{Timestamp, millis};
use roadstead_rpc::pb::admin::v1::{NodeRole, NodeStatus};
use roadstead_upkeep::store_space::EvictionThresholds;

use crate::call::DiagnosisCall;
use crate::confirmation::may_serve;
use crate::error::ApiError;
use crate::router::Route;
use crate::services::{CommonServices, DiagnosisServices, Services, usage_query};

/// How long the list of lost gateways may take. The state of the nodes must be reported even if none of them answers.
const LOST_GATEWAYS_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_CLUSTER, show)]
}

async fn show(call: DiagnosisCall) -> Result<Cluster, ApiError> {
    let reader = ClusterReader { common: &call.common, services: &call.services };
    let regions = join_all(reader.region_names().into_iter().map(|name| reader.region_with_usage(name)));
    let (regions, nodes) = tokio::join!(regions, reader.nodes());
    Ok(reader.cluster(regions, nodes))
}

/// Finds out the state of the cluster, as this gateway sees it.
pub(crate) struct ClusterReader<'a> {
    common: &'a CommonServices,
    services: &'a DiagnosisServices,
}

impl<'a> ClusterReader<'a> {
    pub(crate) fn of(services: &'a Services) -> Self {
        Self { common: &services.common, services: &services.diagnosis }
    }

    /// Asks the nodes for their state. This takes about a second at most, even if all of them are down.
    pub(crate) async fn nodes(&self) -> Vec<ClusterNode> {
        let Some(client) = &self.services.nodes else { return Vec::new() };
        let probes = client.probe_nodes(usage_query(self.common.region.clone())).await;

        let mut nodes = merge_probes(probes);
        self.services.node_certificates.complete(&mut nodes);
        nodes
    }

    /// The gateways that have lost contact without signing off, and that recalls and revocations report as unconfirmed.
    /// Empty if the metadata cannot be read, which is reported by itself.
    pub(crate) async fn lost_gateways(&self, nodes: &[ClusterNode]) -> Vec<LostGateway> {
        let query = ImagesQuery::default();
        let read = tokio::time::timeout(LOST_GATEWAYS_TIMEOUT, self.common.meta.query(&query, Consistency::Local));
        let Ok(Ok(view)) = read.await else { return Vec::new() };

        let fleet = self.services.session.fleet();
        let has_stale_node = nodes.iter().any(|node| node.is_voter.is_some() && node.error.is_some());
        let is_connected = |lost: &LostGateway| {
            lost.gateway == self.services.session.gateway().0
                || fleet.gateways.iter().any(|member| member.registration.gateway.0 == lost.gateway)
        };
        let mut lost = view.lost_gateways;
        lost.retain(|lost| !is_connected(lost) && may_serve(self.common, &fleet, lost, has_stale_node));
        lost
    }

    /// The state of the cluster with these nodes. It lacks the space that the stores use, which is in the metadata.
    pub(crate) fn without_usage(&self, nodes: Vec<ClusterNode>) -> Cluster {
        let regions = self.region_names().iter().map(|name| self.region(name, None)).collect();
        self.cluster(regions, nodes)
    }

    fn cluster(&self, regions: Vec<Region>, nodes: Vec<ClusterNode>) -> Cluster {
        let fleet = self.services.session.fleet();
        let mut gateways: Vec<ClusterGateway> = fleet.gateways.iter().map(gateway).collect();
        gateways.sort_by(|a, b| a.name.cmp(&b.name));

        Cluster {
            gateway: self.services.session.gateway().0.clone(),
            has_leader: !self.services.session.is_unavailable(),
            regions,
            gateways,
            nodes,
            wrong_clocks: fleet.wrong_clocks.iter().map(ToString::to_string).collect(),
        }
    }

    /// The regions that have a gateway, beginning with this gateway's.
    fn region_names(&self) -> Vec<RegionId> {
        let fleet = self.services.session.fleet();
        let mut names: Vec<RegionId> = fleet.gateways.iter().map(|member| member.registration.region.clone()).collect();
        names.push(self.common.region.clone());
        names.sort_by_cached_key(|name| (*name != self.common.region, name.to_string()));
        names.dedup();
        names
    }

    async fn region_with_usage(&self, name: RegionId) -> Region {
        let query = usage_query(name);
        let usage = self.common.meta.query(&query, Consistency::Local).await.ok().map(|view| view.usage);
        self.region(&query.region, usage)
    }

    fn region(&self, name: &RegionId, usage: Option<StoreUsage>) -> Region {
        let store = (*name == self.common.region).then_some(&self.services.objects);
        let limit = store.and_then(|store| store.limit());
        let backups = &self.services.backups;
        let has_backups = store.is_some() && backups.interval().is_some();

        Region {
            name: name.to_string(),
            used_bytes: usage.map(|usage| usage.bytes()),
            limit_bytes: limit,
            eviction_bytes: limit.map(|limit| EvictionThresholds::of_budget(limit).high),
            evicted_until: usage.and_then(|usage| usage.evicted_until).map(Into::into),
            is_full: store.is_some_and(|store| store.is_full()),
            is_failing: store.is_some_and(|store| store.is_failing()),
            has_other_owner: store.is_some_and(|store| store.has_other_owner()),
            backups: has_backups
                .then(|| Backups { newest_at: backups.newest().map(Into::into), is_overdue: backups.is_overdue() }),
        }
    }
}

fn gateway(member: &FleetMember) -> ClusterGateway {
    let report = member.report.as_ref();
    ClusterGateway {
        name: member.registration.gateway.0.clone(),
        region: member.registration.region.to_string(),
        version: member.registration.version.clone(),
        is_draining: report.is_some_and(|report| report.draining),
        downloads: report.map_or(0, |report| report.downloads),
        requests: report.map_or(0, |report| report.requests),
        disk_bytes: report.map_or(0, |report| report.disk_bytes),
        disk_limit_bytes: report.and_then(|report| report.disk_limit_bytes),
        certificate_expires_at: report.and_then(|report| report.certificate_expires_at).map(Into::into),
        last_report_ago_ms: millis(member.last_report_ago),
    }
}

/// Lists the members of the raft group first. Then lists each configured node address that does not belong to a member,
/// and the nodes from before the last restore.
fn merge_probes(NodeProbes { mut configured, outdated, reached, group }: NodeProbes) -> Vec<ClusterNode> {
    // Avoids listing a node twice. This gateway's settings and the raft group may use different addresses for the same
    // node. If a raft member is down, an unreachable address from the settings may be that same node.
    let may_be_member = group.iter().any(|status| is_silent(status) && !configured.contains_key(&status.address));
    let newest = group.iter().filter_map(|status| status.applied).max().unwrap_or_default();
    let mut nodes = Vec::new();
    for status in &group {
        let probe = configured.remove(&status.address);
        // A node that is down cannot say under which of the configured addresses it would answer.
        let is_unconfigured = probe.is_none() && !is_silent(status) && !reached.contains(&status.node);
        nodes.push(ClusterNode { is_unconfigured, ..member_node(status, probe, newest) });
    }
    configured.retain(|_, probe| group.is_empty() || (probe.is_err() && !may_be_member));

    let newest = configured.values().flatten().map(|probe| probe.revision.0).max().unwrap_or_default();
    nodes.extend(configured.into_iter().map(|(address, probe)| match probe {
        Ok(probe) => ClusterNode {
            address,
            is_leader: probe.is_leader,
            lag: Some(newest - probe.revision.0),
            response_ms: Some(millis(probe.response_time)),
            ..ClusterNode::default()
        },
        Err(error) => ClusterNode { address, error: Some(error), ..ClusterNode::default() },
    }));
    nodes.extend(outdated.into_iter().map(|address| ClusterNode {
        address,
        is_outdated: true,
        error: Some("it belongs to the cluster from before the last restore".to_owned()),
        ..ClusterNode::default()
    }));
    nodes
}

fn is_silent(status: &NodeStatus) -> bool {
    matches!(status.role(), NodeRole::Unknown | NodeRole::Waiting | NodeRole::Stopped)
}

fn member_node(status: &NodeStatus, probe: Option<Result<NodeProbe, String>>, newest: u64) -> ClusterNode {
    let node = ClusterNode {
        address: status.address.clone(),
        is_voter: Some(status.voter),
        version: Some(status.version.clone()).filter(|version| !version.is_empty()),
        certificate_expires_at: status.certificate_expires_at.map(|at| Timestamp(at).into()),
        ..ClusterNode::default()
    };

    let problem = Some(status.error.clone()).filter(|error| !error.is_empty());
    match probe.transpose() {
        Err(error) => ClusterNode { error: Some(error), ..node },
        Ok(_) if is_silent(status) => {
            ClusterNode { error: problem.or_else(|| Some("it is not participating in the cluster".to_owned())), ..node }
        }
        Ok(probe) => ClusterNode {
            is_leader: status.role() == NodeRole::Leader && probe.is_none_or(|probe| probe.is_leader),
            problem,
            lag: Some(newest - status.applied.unwrap_or_default()),
            response_ms: probe.map(|probe| millis(probe.response_time)),
            ..node
        },
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use roadstead_proto::epoch::Revision;

    use super::*;

    #[test]
    fn a_node_is_listed_once_under_the_address_that_the_group_uses() {
        let voter = |address: &str, role: NodeRole| NodeStatus {
            address: address.to_owned(),
            role: role.into(),
            voter: true,
            ..NodeStatus::default()
        };
        let answer = NodeProbe { revision: Revision(0), is_leader: true, response_time: Duration::ZERO };
        let configured = [("10.0.0.1:1".to_owned(), Ok(answer)), ("10.0.0.2:1".to_owned(), Err("refused".to_owned()))];

        for (group, expected) in [
            (vec![], [("10.0.0.1:1", None), ("10.0.0.2:1", None)]),
            (vec![voter("a:1", NodeRole::Leader)], [("a:1", Some(true)), ("10.0.0.2:1", None)]),
            (
                vec![voter("a:1", NodeRole::Leader), voter("b:1", NodeRole::Unknown)],
                [("a:1", Some(true)), ("b:1", Some(true))],
            ),
        ] {
            let nodes =
                merge_probes(NodeProbes { configured: configured.clone().into(), group, ..NodeProbes::default() });
            assert_eq!(nodes.iter().map(|node| (&*node.address, node.is_voter)).collect::<Vec<_>>(), expected);
            assert!(nodes[0].is_leader && nodes[1].error.is_some(), "{nodes:?}");
        }
    }

    #[test]
    fn a_member_is_unconfigured_only_if_it_runs_and_no_address_leads_to_it() {
        let member = |node: u64, role: NodeRole| NodeStatus {
            node,
            address: format!("node-{node}:1"),
            role: role.into(),
            ..NodeStatus::default()
        };
        let reached_under_another_name = member(1, NodeRole::Leader);
        let down = member(2, NodeRole::Unknown);
        let cut_off_from_this_gateway = member(3, NodeRole::Follower);
        let added_later = member(4, NodeRole::Follower);

        let nodes = merge_probes(NodeProbes {
            configured: [("node-3:1".to_owned(), Err("no response".to_owned()))].into(),
            outdated: Vec::new(),
            reached: [1].into(),
            group: vec![reached_under_another_name, down, cut_off_from_this_gateway, added_later],
        });

        assert_eq!(nodes.iter().map(|node| node.is_unconfigured).collect::<Vec<_>>(), [false, false, false, true]);
    }
}

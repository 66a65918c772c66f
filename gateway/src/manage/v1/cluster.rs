//! The regions, gateways and nodes of the cluster (CL1).
//!
//! Nodes tell their votes and versions only to the certificate of an admin (`roadstead cluster status`), which a gateway does not have.

use futures::future::join_all;
use roadstead_proto::domain::epoch::Revision;
use roadstead_proto::domain::fleet::FleetMember;
use roadstead_proto::domain::object::StorageQuery;
use roadstead_proto::domain::principal::Role;
use roadstead_proto::domain::query::Consistency;
use roadstead_proto::domain::registry::RegionId;

use crate::api::{Cluster, ClusterGateway, ClusterNode, Region};
use crate::manage::endpoint::Endpoint;
use crate::manage::error::ApiError;
use crate::manage::reply::Reply;
use crate::manage::request::Call;
use crate::manage::serve::Route;
use crate::manage::services::Manage;
use crate::space::Marks;

pub(super) fn routes() -> Vec<Route> {
    let endpoint = Endpoint::get("CL1", "/api/v1/cluster", "Show the regions, gateways and nodes of the cluster");
    vec![Route::new(endpoint.role(Role::Admin).answers::<Cluster>(), show)]
}

async fn show(call: Call) -> Result<Reply, ApiError> {
    call.authorise_admin()?;
    let manage = &*call.manage;
    let fleet = manage.session.fleet();
    let mut names: Vec<RegionId> = fleet.gateways.iter().map(|member| member.registration.region.clone()).collect();
    names.push(manage.region.clone());
    names.sort_by_cached_key(|name| (*name != manage.region, name.to_string()));
    names.dedup();
    let (regions, nodes) = tokio::join!(join_all(names.into_iter().map(|name| region(manage, name))), nodes(manage));
    let mut gateways: Vec<ClusterGateway> = fleet.gateways.iter().map(gateway).collect();
    gateways.sort_by(|one, other| one.name.cmp(&other.name));
    Reply::json(&Cluster {
        gateway: manage.session.gateway().0.clone(),
        has_leader: !manage.session.is_unavailable(),
        regions,
        gateways,
        nodes,
        wrong_clocks: fleet.wrong_clocks.iter().map(ToString::to_string).collect(),
    })
}

/// A query for the usage of a store, without the list of its retired objects.
fn usage_query(region: RegionId) -> StorageQuery {
    StorageQuery { region, after: Revision(u64::MAX - 1) }
}

async fn region(manage: &Manage, name: RegionId) -> Region {
    let query = usage_query(name);
    let usage = manage.meta.storage(&query, Consistency::Local).await.ok().map(|view| view.usage);
    let store = (query.region == manage.region).then_some(&manage.objects);
    let limit = store.and_then(|store| store.limit());
    Region {
        name: query.region.to_string(),
        used_bytes: usage.map(|usage| usage.bytes()),
        limit_bytes: limit,
        eviction_bytes: limit.map(|limit| Marks::of_budget(limit).high),
        evicted_until: usage.and_then(|usage| usage.evicted_until).map(Into::into),
        is_full: store.is_some_and(|store| store.is_full()),
        is_failing: store.is_some_and(|store| store.is_failing()),
    }
}

fn gateway(member: &FleetMember) -> ClusterGateway {
    let report = member.report.as_ref();
    ClusterGateway {
        name: member.registration.gateway.0.clone(),
        region: member.registration.region.to_string(),
        version: member.registration.version.clone(),
        is_draining: report.is_some_and(|report| report.draining),
        downloads: report.map_or(0, |report| report.fills),
        requests: report.map_or(0, |report| report.requests),
        certificate_expires_at: report.and_then(|report| report.certificate_expires_at).map(Into::into),
        last_report_ago_ms: u64::try_from(member.last_report_ago.as_millis()).unwrap_or(u64::MAX),
    }
}

async fn nodes(manage: &Manage) -> Vec<ClusterNode> {
    let Some(client) = &manage.nodes else { return Vec::new() };
    let probes = client.probe_nodes(usage_query(manage.region.clone())).await;
    let newest = probes.values().flatten().map(|probe| probe.revision.0).max().unwrap_or_default();
    let nodes = probes.into_iter().map(|(address, probe)| match probe {
        Ok(probe) => ClusterNode {
            address,
            is_leader: probe.is_leader,
            lag: Some(newest - probe.revision.0),
            response_ms: u64::try_from(probe.response_time.as_millis()).ok(),
            error: None,
        },
        Err(error) => ClusterNode { address, error: Some(error), ..ClusterNode::default() },
    });
    nodes.collect()
}

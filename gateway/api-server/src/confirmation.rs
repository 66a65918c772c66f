//! Finds the gateways at which a change may not be in force yet. Recalls, revocations and rotations report them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::fleet::{Fleet, FleetMember};
use roadstead_proto::metadata::query::ImagesQuery;
use roadstead_proto::records::statistics::LostGateway;
use roadstead_rpc::pb::admin::v1::NodeStatus;
use tokio::time::{Instant, sleep};

use crate::call::ReportCall;
use crate::services::CommonServices;

/// How long a change waits for the gateways. They normally confirm within two keep-alives.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(8);
/// How long a change also waits for a node that responds, but has not applied it yet.
const NODE_CATCH_UP: Duration = Duration::from_secs(2);
const POLL_EVERY: Duration = Duration::from_millis(100);

/// Stands for the gateways that may be missing from the answer, if no current list of them can be read.
const UNKNOWN_GATEWAYS: &str = "any that have just connected or lost contact";

/// Waits until all gateways have applied the metadata up to `revision`, and have recorded their earlier pulls. Returns
/// the sorted names of those that have not applied it, including gateways without contact that may still be serving.
/// Gateways whose names cannot be known are described by a phrase with spaces, which no name has.
///
/// This cannot fail, because the change has already been made, and the response may hold the only copy of a secret.
pub(crate) async fn unconfirmed_gateways(call: &ReportCall, revision: Revision) -> Vec<String> {
    if call.step.is_some() {
        return Vec::new();
    }

    // The list is read on both sides of the wait, because a gateway may return or lose contact during it.
    let before = lost_gateways(call).await;
    let fleet = wait_for_gateways(call, revision).await;
    let stale_nodes = stale_nodes(call, revision).await;
    let after = lost_gateways(call).await;

    let own = call.services.session.gateway();
    let is_incomplete =
        before.is_err() || after.is_err() || stale_nodes.is_none() || !is_newer_than(&fleet, revision, own);
    let stale_nodes = stale_nodes.unwrap_or_default();
    let lost = before.into_iter().chain(after).flatten();

    let mut unconfirmed: BTreeSet<String> = lost
        .filter(|lost| may_serve(&call.common, &fleet, lost, !stale_nodes.is_empty()))
        .map(|lost| lost.gateway)
        .collect();
    for member in &fleet.gateways {
        let name = &member.registration.gateway.0;
        if has_applied(member, revision) {
            unconfirmed.remove(name);
        } else {
            unconfirmed.insert(name.clone());
        }
    }

    // This gateway knows its own state better than its last report does.
    unconfirmed.remove(&own.0);
    if call.common.snapshots.applied_revision() < revision {
        unconfirmed.insert(own.0.clone());
    }

    // A gateway can start from a learner that is cut off, and is then unknown to the cluster. That is also true of a
    // voter, but a voter that is merely down must not fail every change.
    let mut unconfirmed = Vec::from_iter(unconfirmed);
    for learner in stale_nodes.iter().filter(|node| !node.voter) {
        unconfirmed.push(format!("any that use the learner at {}", learner.address));
    }
    unconfirmed.extend(is_incomplete.then(|| UNKNOWN_GATEWAYS.to_owned()));
    unconfirmed
}

/// The nodes that are not known to have applied `revision`. `None` if the leader cannot be asked.
async fn stale_nodes(call: &ReportCall, revision: Revision) -> Option<Vec<NodeStatus>> {
    let Some(client) = &call.services.nodes else { return Some(Vec::new()) };
    let end = Instant::now() + NODE_CATCH_UP;
    loop {
        let mut nodes = client.member_statuses().await?;
        nodes.retain(|node| node.applied < Some(revision.0));

        let is_catching_up = nodes.iter().any(|node| node.applied.is_some());
        if !is_catching_up || Instant::now() >= end {
            return Some(nodes);
        }
        sleep(POLL_EVERY).await;
    }
}

async fn lost_gateways(call: &ReportCall) -> Result<Vec<LostGateway>, MetaError> {
    let query = ImagesQuery::default();
    Ok(call.common.newest_available(&query).await?.lost_gateways)
}

fn has_applied(member: &FleetMember, revision: Revision) -> bool {
    member.report.as_ref().is_some_and(|report| report.configuration >= revision)
}

/// Whether the leader listed these gateways after `revision`, as the report of the gateway `own` among them proves. An
/// older list may lack a gateway that has connected with the previous configuration.
fn is_newer_than(fleet: &Fleet, revision: Revision, own: &GatewayId) -> bool {
    fleet.gateways.iter().any(|member| member.registration.gateway == *own && has_applied(member, revision))
}

/// Waits until the gateways have confirmed `revision`, or for [`CONFIRMATION_WAIT`].
///
/// Returns the list of gateways that ended the wait. A later list can lack their reports, for example after an election.
async fn wait_for_gateways(call: &ReportCall, revision: Revision) -> Arc<Fleet> {
    let session = &call.services.session;
    let own = session.gateway();
    let changed_at = call.now();
    let end = Instant::now() + CONFIRMATION_WAIT;
    let has_confirmed = |member: &FleetMember| {
        let unsent_since = member.report.as_ref().and_then(|report| report.unsent_since);
        has_applied(member, revision) && unsent_since.is_none_or(|since| since > changed_at)
    };

    session.refresh_fleet_soon();
    loop {
        let fleet = session.fleet();
        let mut others = fleet.gateways.iter().filter(|member| member.registration.gateway != *own);
        let is_confirmed = is_newer_than(&fleet, revision, own) && others.all(has_confirmed);
        if is_confirmed || Instant::now() >= end {
            return fleet;
        }
        sleep(POLL_EVERY).await;
    }
}

/// Whether a gateway that has lost contact may still be serving.
///
/// It may for as long as it can reach a node that lacks the change, such as a member that is cut off.
pub(crate) fn may_serve(common: &CommonServices, fleet: &Fleet, lost: &LostGateway, has_stale_node: bool) -> bool {
    if lost.is_accounted_for {
        return false;
    }

    let has_region_contact =
        lost.region == common.region || fleet.gateways.iter().any(|member| member.registration.region == lost.region);
    let serves_until = lost.serves_until(common.snapshots.contact().grace_period(), has_region_contact);
    has_stale_node || common.clock.now() < serves_until
}

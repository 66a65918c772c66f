//! Renders the cluster status as a table and as JSON.

use std::fmt::Write as _;

use roadstead_cli_common::text_forms::{UNKNOWN, aligned, shown};
use roadstead_proto::pb::meta::v1::FleetMember;
use roadstead_proto::time::{Timestamp, WrongClock};
use roadstead_proto::time_format;
use roadstead_rpc::pb::admin::v1::{NodeRole, NodeStatus, StatusResponse};
use serde_json::{Value, json};

const NODES: [&str; 7] = ["NODE", "ADDRESS", "ROLE", "VOTER", "LAG", "CERTIFICATE", "VERSION"];
const GATEWAYS: [&str; 6] = ["GATEWAY", "REGION", "ADDRESS", "VERSION", "CERTIFICATE", "LAST SEEN"];

/// Renders the status as text, with a table of nodes and a table of gateways.
pub(super) fn table(status: &StatusResponse, now: Timestamp) -> String {
    let mut text = String::new();
    let leader = if status.leader == 0 { "leader unknown".to_owned() } else { format!("leader {}", status.leader) };
    if status.cluster.is_empty() {
        text.push_str(
            "The node is not in a cluster yet: run `roadstead cluster init`, or add it to an existing cluster.\n\n",
        );
    } else {
        let _ = writeln!(text, "Cluster {}, term {}, {leader}\n", status.cluster, status.term);
    }

    let end = end_of_log(status);
    text.push_str(&aligned(&NODES, status.nodes.iter().map(|node| node_line(node, end, now))));
    for node in status.nodes.iter().filter(|node| !node.error.is_empty()) {
        let _ = writeln!(text, "\nNode {}: {}", node.node, shown(&node.error));
    }

    text.push('\n');
    match &status.fleet {
        None => text.push_str("The gateways cannot be listed, because no leader is reachable.\n"),
        Some(fleet) if fleet.gateways.is_empty() => text.push_str("No gateways are connected.\n"),
        Some(fleet) => {
            text.push_str(&aligned(&GATEWAYS, fleet.gateways.iter().map(|gateway| gateway_line(gateway, now))))
        }
    }

    for clock in wrong_clocks(status) {
        let _ = writeln!(
            text,
            "\nWarning: {}. Check the time synchronisation (NTP) of both machines.",
            shown(&clock.to_string())
        );
    }

    text
}

fn wrong_clocks(status: &StatusResponse) -> impl Iterator<Item = WrongClock> {
    let clocks = status.fleet.iter().flat_map(|fleet| &fleet.wrong_clocks);
    clocks.map(|clock| WrongClock {
        owner: clock.owner.clone(),
        compared_with: clock.compared_with.clone(),
        ahead_ms: clock.ahead_ms,
    })
}

/// The highest raft log index that any node has committed or applied.
fn end_of_log(status: &StatusResponse) -> Option<u64> {
    status.nodes.iter().filter_map(|node| node.committed.max(node.applied)).max()
}

fn lag(node: &NodeStatus, end: Option<u64>) -> Option<u64> {
    Some(end?.saturating_sub(node.applied?))
}

fn role(node: &NodeStatus) -> &'static str {
    match node.role() {
        NodeRole::Unknown => "unknown",
        NodeRole::Waiting => "waiting",
        NodeRole::Learner => "learner",
        NodeRole::Follower => "follower",
        NodeRole::Candidate => "candidate",
        NodeRole::Leader => "leader",
        NodeRole::Stopped => "stopped",
    }
}

fn node_line(node: &NodeStatus, end: Option<u64>, now: Timestamp) -> Vec<String> {
    let has_answered = node.role() != NodeRole::Unknown;
    vec![
        node.node.to_string(),
        shown(&node.address),
        if has_answered { role(node).to_owned() } else { "no response".to_owned() },
        if node.voter { "yes" } else { "no" }.to_owned(),
        number(lag(node, end)),
        certificate(node.certificate_expires_at, now),
        if has_answered { shown(&node.version) } else { UNKNOWN.to_owned() },
    ]
}

fn gateway_line(gateway: &FleetMember, now: Timestamp) -> Vec<String> {
    let report = gateway.report.as_ref();
    let draining = if report.is_some_and(|report| report.draining) { " (draining)" } else { "" };
    vec![
        shown(&gateway.gateway),
        shown(&gateway.region),
        shown(&gateway.address),
        shown(&gateway.version),
        certificate(report.and_then(|report| report.certificate_expires_at), now),
        format!("{} ago{draining}", seconds(gateway.last_report_ago_ms)),
    ]
}

fn number(number: Option<u64>) -> String {
    number.map_or_else(|| UNKNOWN.to_owned(), |number| number.to_string())
}

/// Formats the remaining validity of a certificate for a table, such as `30 days` or `expired`.
fn certificate(expires_at: Option<u64>, now: Timestamp) -> String {
    match expires_at.map(|at| now.days_until(Timestamp(at))) {
        Some(days) if days < 0 => "expired".to_owned(),
        Some(days) => format!("{days} days"),
        None => UNKNOWN.to_owned(),
    }
}

fn seconds(millis: u64) -> String {
    format!("{}.{} s", millis / 1000, millis % 1000 / 100)
}

fn rfc3339(millis: u64) -> String {
    time_format::rfc3339(Timestamp(millis))
}

/// Renders the status as JSON. Names and meanings of fields are stable; new fields may be added.
pub(super) fn json(status: &StatusResponse) -> Value {
    let end = end_of_log(status);
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let nodes = status.nodes.iter().map(|node| {
        json!({
            "node": node.node,
            "address": node.address,
            "role": role(node),
            "voter": node.voter,
            "version": text(&node.version),
            "last_log": node.last_log,
            "committed": node.committed,
            "applied": node.applied,
            "lag": lag(node, end),
            "snapshot": node.snapshot,
            "log_bytes": node.log_bytes,
            "state_bytes": node.state_bytes,
            "certificate_expires_at": node.certificate_expires_at.map(rfc3339),
            "error": text(&node.error),
        })
    });

    let gateways = status.fleet.as_ref().map(|fleet| {
        let gateways = fleet.gateways.iter().map(|gateway| {
            let report = gateway.report.as_ref();
            json!({
                "gateway": gateway.gateway,
                "region": gateway.region,
                "address": text(&gateway.address),
                "version": text(&gateway.version),
                "draining": report.map(|report| report.draining),
                "downloads": report.map(|report| report.downloads),
                "requests": report.map(|report| report.requests),
                "certificate_expires_at": report.and_then(|report| report.certificate_expires_at).map(rfc3339),
                "last_report_ago_ms": gateway.last_report_ago_ms,
            })
        });
        gateways.collect::<Vec<Value>>()
    });

    let wrong_clocks = wrong_clocks(status)
        .map(|clock| json!({ "owner": clock.owner, "compared_with": clock.compared_with, "ahead_ms": clock.ahead_ms }));
    json!({
        "cluster": text(&status.cluster),
        "leader": (status.leader != 0).then_some(status.leader),
        "term": status.term,
        "nodes": nodes.collect::<Vec<Value>>(),
        "gateways": gateways,
        "wrong_clocks": wrong_clocks.collect::<Vec<Value>>(),
    })
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;

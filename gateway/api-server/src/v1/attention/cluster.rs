//! Items about the servers: nodes, clocks, storage, backups and versions.

use std::time::Duration;

use roadstead_api::AttentionKind::{
    BackupOverdue, CertificateExpiring, ClockSkew, GatewayCutOff, GatewayLost, MetadataUnavailable, MixedVersions,
    NodeOutdated, NodeUnhealthy, StorageUnavailable, StoreOfOtherCluster, VoterNotConfigured,
};
use roadstead_api::AttentionSeverity::{Error, Info, Warning};
use roadstead_api::{AttentionItem, Cluster, ClusterNode, NODE_LAG_MAX, Region, Time};
use roadstead_cache::stored_objects::StoredObjects;
use roadstead_metadata::contact::Contact;
use roadstead_proto::limits::EXPIRY_WARNING_DAYS;
use roadstead_proto::records::statistics::LostGateway;
use roadstead_proto::text::{count, counted, list, sentence, shell_word};
use roadstead_proto::time::Timestamp;

use super::Findings;
use super::expiries::{expires, severity};
use super::item::{item, roughly, subject};

/// How long no node must have answered before the gateway is reported as cut off. A node restarts in less.
const CUT_OFF_AFTER: Duration = Duration::from_secs(15);

/// Every role sees this item, because `/readyz` reports the same to anyone.
pub(super) fn metadata_unavailable() -> AttentionItem {
    item(
        MetadataUnavailable,
        Error,
        "The metadata is not accepting writes.",
        "Pulls continue, but configuration changes are refused. This gateway may not know of recent revocations and \
         recalls, and what it reports may be out of date. A majority of the voting nodes must be reachable and able to \
         write.",
    )
}

pub(super) fn gateway_cut_off(contact: &Contact) -> Option<AttentionItem> {
    let summary = match contact.grace_period().checked_sub(contact.without_node_for()) {
        None => "This gateway has reached no node for too long, and refuses all tokens.".to_owned(),
        Some(_) if contact.without_node_for() < CUT_OFF_AFTER => return None,
        Some(left) => format!("This gateway reaches no node, and will refuse all tokens in {}.", roughly(left)),
    };
    let advice = "Check the nodes, the network and the cluster certificate. Do not restart the gateway, because it \
                  cannot start without a node.";
    Some(item(GatewayCutOff, Error, summary, advice))
}

pub(super) fn lost_gateway(lost: &LostGateway, now: Timestamp) -> AttentionItem {
    let name = &lost.gateway;
    let summary = format!("Gateway `{name}` lost contact {} ago, without shutting down.", roughly(now.since(lost.at)));
    let advice = "It may still be serving clients, so recalls and revocations report it as unconfirmed, and their \
                  commands fail. Restart it or restore its connection. If it is gone for good, remove it.";
    AttentionItem {
        subject: subject(None, None, name),
        command: Some(format!("roadstead cluster remove --gateway {}", shell_word(name))),
        ..item(GatewayLost, Warning, summary, advice)
    }
}

pub(super) fn findings(cluster: &Cluster, now: Timestamp) -> Findings {
    let mut items: Vec<_> = cluster.nodes.iter().filter_map(|node| unhealthy_node(cluster, node)).collect();
    items.extend(unconfigured_voters(cluster));
    for clock in &cluster.wrong_clocks {
        items.push(item(ClockSkew, Error, sentence(clock), "Check the time synchronisation (NTP) of both machines."));
    }
    items.extend(cluster.regions.iter().filter_map(unavailable_storage));
    items.extend(cluster.regions.iter().filter_map(overdue_backup));
    items.extend(cluster_certificates(cluster, now));
    items.extend(mixed_versions(cluster));

    // A gateway knows the storage and backups of its own region only, which is listed first.
    let others: Vec<_> = cluster.regions.iter().skip(1).map(|region| format!("`{}`", region.name)).collect();
    let out_of_scope =
        (!others.is_empty()).then(|| format!("the storage and backups of other regions ({})", list(&others)));
    Findings { items, unchecked: Vec::new(), out_of_scope }
}

fn unhealthy_node(cluster: &Cluster, node: &ClusterNode) -> Option<AttentionItem> {
    let address = &node.address;
    if node.is_outdated {
        return Some(outdated_node(address));
    }

    let tolerance = match cluster.spare_voters() {
        _ if node.is_voter == Some(false) => {
            "It is a learner. Without it, its region cannot serve for long if it is cut off from the voters.".to_owned()
        }
        // Without a leader, the node's own report says more than a count of the voters would.
        None if node.problem.is_some() => "Configuration changes may fail until then.".to_owned(),
        None => "Check that it is running and that the gateways can reach it.".to_owned(),
        Some(_) if node.is_voter.is_none() => {
            "No member of the cluster has this address. If the node was removed, take it out of the gateways' \
             `cluster.nodes` setting."
                .to_owned()
        }
        Some(0) => "If another voter fails, configuration changes will be refused.".to_owned(),
        Some(spare) => format!("The cluster can tolerate the loss of {}.", counted(spare as u64, "more voter")),
    };

    let (summary, advice) = if node.error.is_some() {
        (format!("Node `{address}` is not responding."), tolerance)
    } else if let Some(problem) = &node.problem {
        (format!("Node `{address}` reports a problem."), format!("{} {tolerance}", sentence(problem)))
    } else {
        let lag = node.lag.filter(|lag| *lag > NODE_LAG_MAX)?;
        let advice = "If it does not catch up, check its disk and its connection to the leader.";
        (format!("Node `{address}` is {} changes behind the other nodes.", count(lag)), advice.to_owned())
    };
    Some(AttentionItem { subject: subject(None, None, address), ..item(NodeUnhealthy, Warning, summary, advice) })
}

/// Gateways do not discover nodes, so replacing all voters one by one would leave them without any. Learners do not
/// count, because a gateway has no use for those of other regions.
fn unconfigured_voters(cluster: &Cluster) -> Option<AttentionItem> {
    let missing = cluster.nodes.iter().filter(|node| node.is_voter == Some(true) && node.is_unconfigured);
    let addresses: Vec<_> = missing.map(|node| format!("`{}`", node.address)).collect();
    let voters = match addresses.len() {
        0 => return None,
        1 => "voter",
        _ => "voters",
    };

    let gateway = &cluster.gateway;
    let summary = format!("No node address of gateway `{gateway}` leads to the {voters} {}.", list(&addresses));
    let advice = "A gateway uses only the nodes in its `cluster.nodes` setting (`--node`), and is cut off once those \
                  are gone. List all voters there, at every gateway, and restart the gateways one at a time. If the \
                  setting is already complete, check DNS and the network.";
    Some(AttentionItem { subject: subject(None, None, gateway), ..item(VoterNotConfigured, Warning, summary, advice) })
}

fn outdated_node(address: &str) -> AttentionItem {
    let summary = format!("Node `{address}` belongs to the cluster from before the last restore.");
    let advice = "This gateway ignores it, but gateways that reach only such nodes miss all later recalls and \
                  revocations. Stop the node, empty its data directory, and start it with an unused ID. Then add it to \
                  the restored cluster, with `--learner` if it is not in the region of the voters.";
    AttentionItem {
        subject: subject(None, None, address),
        command: Some(format!("roadstead cluster add --id ID --address {}", shell_word(address))),
        ..item(NodeOutdated, Error, summary, advice)
    }
}

fn unavailable_storage(region: &Region) -> Option<AttentionItem> {
    let (kind, severity, state, remedy) = if region.has_other_owner {
        let remedy = "Restore that cluster's backup, or run `roadstead cache take-over` if it is gone for good.";
        (StoreOfOtherCluster, Error, "belongs to another cluster", remedy)
    } else if region.is_failing {
        (StorageUnavailable, Error, "is failing", "See the gateway's log for the cause.")
    } else if region.is_full {
        (StorageUnavailable, Warning, "is full", "If this persists, raise the storage budget or free some disk space.")
    } else {
        return None;
    };

    let summary = format!("The object store of region `{}` {state}.", region.name);
    let advice = format!("Pulls still work, but new layers are not cached. {remedy}");
    let subject = subject(None, None, &region.name);
    Some(AttentionItem { subject, ..item(kind, severity, summary, advice) })
}

/// The problems of this gateway's own access to storage, which other gateways need not share.
pub(super) fn slow_storage(objects: &StoredObjects, gateway: &str) -> Vec<AttentionItem> {
    let about_gateway = |summary: String, advice| AttentionItem {
        subject: subject(None, None, gateway),
        ..item(StorageUnavailable, Error, summary, advice)
    };

    let mut items = Vec::new();
    if objects.disk().is_stalled() {
        items.push(about_gateway(
            format!("The disk of gateway `{gateway}` has stalled."),
            "Pulls still work, but large layers may not be cached, and audit records may be lost. Repair the volume of \
             its data directory, or replace the gateway. It recovers without a restart.",
        ));
    }
    if objects.is_slow() {
        items.push(about_gateway(
            format!("The object store is too slow for gateway `{gateway}`."),
            "Pulls still work, but cached layers are downloaded from the upstreams again. Check the bucket and the \
             network between it and the gateway. The gateway's log has the measured speed.",
        ));
    }
    items
}

fn overdue_backup(region: &Region) -> Option<AttentionItem> {
    // No backup is written to another cluster's store, which has its own item.
    if region.has_other_owner || !region.backups.as_ref()?.is_overdue {
        return None;
    }

    let summary = format!("The metadata backup of region `{}` is overdue.", region.name);
    let advice = "Losing the nodes now would lose every change since the last backup. See the gateways' logs \
                  for the cause, or start a backup by hand.";
    Some(AttentionItem {
        subject: subject(None, None, &region.name),
        command: Some("roadstead backup".to_owned()),
        ..item(BackupOverdue, Error, summary, advice)
    })
}

/// The cluster certificates of the nodes and the other gateways. This gateway's own certificates are reported with all
/// expiries.
fn cluster_certificates(cluster: &Cluster, now: Timestamp) -> Vec<AttentionItem> {
    let mut items = Vec::new();
    for node in &cluster.nodes {
        items.extend(cluster_certificate("node", &node.address, node.certificate_expires_at.as_ref(), now));
    }
    for gateway in cluster.gateways.iter().filter(|gateway| gateway.name != cluster.gateway) {
        items.extend(cluster_certificate("gateway", &gateway.name, gateway.certificate_expires_at.as_ref(), now));
    }
    items
}

fn cluster_certificate(role: &str, name: &str, expires_at: Option<&Time>, now: Timestamp) -> Option<AttentionItem> {
    let days_left = now.days_until(Time::parse(expires_at?.as_str())?);
    if days_left >= EXPIRY_WARNING_DAYS {
        return None;
    }

    let summary = format!("The cluster certificate of {role} `{name}` {}.", expires(days_left));
    let advice = format!(
        "The {role} needs it to reach the rest of the cluster. Replace the certificate files; no restart is needed."
    );
    let subject = subject(None, None, name);
    Some(AttentionItem { subject, ..item(CertificateExpiring, severity(days_left), summary, advice) })
}

fn mixed_versions(cluster: &Cluster) -> Option<AttentionItem> {
    let newest = cluster.newest_version();
    let summary = match cluster.versions().filter(|version| *version != newest).count() {
        0 => return None,
        1 => "1 server runs an older version.".to_owned(),
        older => format!("{older} servers run an older version."),
    };
    Some(item(MixedVersions, Info, summary, format!("Finish the upgrade to {newest}.")))
}

#[cfg(test)]
mod tests {
    use roadstead_api::{Backups, ClusterGateway};
    use roadstead_proto::time::DAY;

    use super::*;
    use crate::v1::attention::attention;

    fn summaries(cluster: &Cluster) -> Vec<String> {
        findings(cluster, Timestamp(0)).items.into_iter().map(|item| item.summary).collect()
    }

    #[test]
    fn each_wrong_clock_is_an_error() {
        let wrong_clocks = vec![
            "the clock of gateway a is 3 hours ahead of that of node 1".to_owned(),
            "the clock of gateway b is 2 hours ahead of that of node 1".to_owned(),
        ];
        let items = findings(&Cluster { wrong_clocks, ..Cluster::default() }, Timestamp(0)).items;

        let [first, second] = &items[..] else { panic!("{items:?}") };
        assert_eq!((first.kind, first.severity), (ClockSkew, Error));
        assert_eq!(first.summary, "The clock of gateway a is 3 hours ahead of that of node 1.");
        assert!(first.advice.contains("NTP"), "{first:?}");
        assert!(second.summary.contains("gateway b"), "{second:?}");
    }

    #[test]
    fn a_full_store_is_a_warning_that_says_how_to_make_room() {
        let full = Region { name: "eu".to_owned(), is_full: true, ..Region::default() };
        let items = findings(&Cluster { regions: vec![full], ..Cluster::default() }, Timestamp(0)).items;

        let [found] = &items[..] else { panic!("{items:?}") };
        assert_eq!((found.kind, found.severity), (StorageUnavailable, Warning));
        assert_eq!(found.summary, "The object store of region `eu` is full.");
        assert_eq!(found.subject.name.as_deref(), Some("eu"));
        assert!(found.advice.contains("raise the storage budget"), "{found:?}");
    }

    #[test]
    fn a_failing_store_is_an_error_even_if_it_is_also_full() {
        let failing = Region { name: "eu".to_owned(), is_failing: true, is_full: true, ..Region::default() };
        let items = findings(&Cluster { regions: vec![failing], ..Cluster::default() }, Timestamp(0)).items;

        let [found] = &items[..] else { panic!("{items:?}") };
        assert_eq!((found.kind, found.severity), (StorageUnavailable, Error));
    }

    #[test]
    fn the_certificates_of_nodes_and_other_gateways_become_errors_two_weeks_before_they_expire() {
        let expiry = Timestamp(0).after(30 * DAY);
        let node = ClusterNode { certificate_expires_at: Some(expiry.into()), ..ClusterNode::default() };
        let gateway = ClusterGateway { certificate_expires_at: Some(expiry.into()), ..ClusterGateway::default() };
        let cluster =
            Cluster { gateway: "own".to_owned(), nodes: vec![node], gateways: vec![gateway], ..Cluster::default() };

        for (day, expected) in [(0, &[][..]), (16, &[Warning; 2]), (17, &[Error; 2]), (31, &[Error; 2])] {
            let items = findings(&cluster, Timestamp(0).after(day * DAY)).items;
            assert_eq!(items.iter().map(|item| item.severity).collect::<Vec<_>>(), expected, "day {day}");
        }
    }

    #[test]
    fn a_store_of_another_cluster_is_not_also_reported_for_its_backups() {
        let backups = Some(Backups { newest_at: None, is_overdue: true });
        let overdue = Region { name: "eu".to_owned(), backups, ..Region::default() };
        let foreign = Region { has_other_owner: true, ..overdue.clone() };
        for (region, expected) in [
            (overdue, "The metadata backup of region `eu` is overdue."),
            (foreign, "The object store of region `eu` belongs to another cluster."),
        ] {
            assert_eq!(summaries(&Cluster { regions: vec![region], ..Cluster::default() }), [expected]);
        }
    }

    #[test]
    fn other_regions_are_named_but_do_not_make_the_status_incomplete() {
        let regions = ["eu", "us"].map(|name| Region { name: name.to_owned(), ..Region::default() }).to_vec();
        let found = findings(&Cluster { regions, ..Cluster::default() }, Timestamp(0));
        assert_eq!(
            attention(Vec::new(), [found], Timestamp(0)).summary(),
            "Nothing needs attention. Could not check the storage and backups of other regions (`us`)."
        );
    }

    #[test]
    fn a_gateway_needs_the_addresses_of_voters_but_not_of_learners() {
        let unconfigured = |address: &str, is_voter| ClusterNode {
            address: address.to_owned(),
            is_voter: Some(is_voter),
            is_unconfigured: true,
            ..ClusterNode::default()
        };
        let nodes = vec![unconfigured("a:1", true), unconfigured("b:1", true), unconfigured("far:1", false)];
        let cluster = Cluster { gateway: "own".to_owned(), nodes, ..Cluster::default() };

        assert_eq!(summaries(&cluster), ["No node address of gateway `own` leads to the voters `a:1` and `b:1`."]);
    }

    #[test]
    fn versions_are_compared_as_numbers() {
        let gateway = |version: &str| ClusterGateway { version: version.to_owned(), ..ClusterGateway::default() };
        let cluster = Cluster { gateways: ["0.10.0", "0.9.1", "0.10.0"].map(gateway).to_vec(), ..Cluster::default() };
        assert_eq!(summaries(&cluster), ["1 server runs an older version."]);
    }

    #[test]
    fn the_advice_for_a_silent_node_says_how_many_more_may_fail() {
        let voter = ClusterNode { is_voter: Some(true), ..ClusterNode::default() };
        let silent = ClusterNode { error: Some(String::new()), ..voter.clone() };
        for (working, expected) in [(2, "If another voter fails"), (4, "the loss of 1 more voter")] {
            let nodes = [vec![voter.clone(); working], vec![silent.clone()]].concat();
            let items = findings(&Cluster { has_leader: true, nodes, ..Cluster::default() }, Timestamp(0)).items;
            assert!(items.len() == 1 && items[0].advice.contains(expected), "{items:?}");
        }
    }
}

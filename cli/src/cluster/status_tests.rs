use proptest::prelude::*;
use roadstead_proto::pb::meta::v1::{Fleet, Report};

use super::*;

const NOW: Timestamp = Timestamp(1_700_000_000_000);
const DAY: u64 = 24 * 3600 * 1000;

fn leader() -> NodeStatus {
    NodeStatus {
        node: 1,
        address: "10.0.0.1:7000".to_owned(),
        role: NodeRole::Leader.into(),
        voter: true,
        version: "0.1.0".to_owned(),
        committed: Some(1234),
        applied: Some(1234),
        log_bytes: 1_600_000,
        state_bytes: 512,
        certificate_expires_at: Some(NOW.0 + 30 * DAY + 1),
        ..NodeStatus::default()
    }
}

fn cluster() -> StatusResponse {
    let learner = NodeStatus {
        node: 2,
        address: "node-b.example:7000".to_owned(),
        role: NodeRole::Learner.into(),
        voter: false,
        committed: Some(1230),
        applied: Some(1200),
        ..leader()
    };
    let unreachable = NodeStatus {
        node: 3,
        address: "10.0.0.3:7000".to_owned(),
        voter: true,
        error: "connection refused".to_owned(),
        ..NodeStatus::default()
    };
    let gateway = FleetMember {
        gateway: "gw-a".to_owned(),
        region: "default".to_owned(),
        address: "10.0.1.1:7100".to_owned(),
        version: "0.1.0".to_owned(),
        report: Some(Report {
            downloads: 2,
            requests: 31,
            certificate_expires_at: Some(NOW.0 - 1),
            ..Report::default()
        }),
        last_report_ago_ms: 460,
        ..FleetMember::default()
    };
    let without_report =
        FleetMember { gateway: "gw-b".to_owned(), report: None, last_report_ago_ms: 2000, ..gateway.clone() };
    StatusResponse {
        cluster: "3f2a".to_owned(),
        leader: 1,
        term: 4,
        nodes: vec![leader(), learner, unreachable],
        fleet: Some(Fleet { gateways: vec![gateway, without_report], ..Fleet::default() }),
    }
}

#[test]
fn the_table_lists_nodes_and_gateways() {
    let expected = "\
Cluster 3f2a, term 4, leader 1

NODE  ADDRESS              ROLE         VOTER  LAG  CERTIFICATE  VERSION
1     10.0.0.1:7000        leader       yes    0    30 days      0.1.0
2     node-b.example:7000  learner      no     34   30 days      0.1.0
3     10.0.0.3:7000        no response  yes    -    -            -

Node 3: connection refused

GATEWAY  REGION   ADDRESS        VERSION  CERTIFICATE  LAST SEEN
gw-a     default  10.0.1.1:7100  0.1.0    expired      0.4 s ago
gw-b     default  10.0.1.1:7100  0.1.0    -            2.0 s ago
";
    assert_eq!(table(&cluster(), NOW), expected);
}

#[test]
fn missing_values_are_shown_as_unknown() {
    let without_leader = StatusResponse { cluster: String::new(), leader: 0, fleet: None, ..cluster() };
    let text = table(&without_leader, NOW);
    assert!(text.starts_with("The node is not in a cluster yet"), "{text}");
    assert!(text.ends_with("The gateways cannot be listed, because no leader is reachable.\n"), "{text}");
    let text = table(&StatusResponse { leader: 0, ..cluster() }, NOW);
    assert!(text.contains("term 4, leader unknown\n"), "{text}");

    let json = json(&without_leader);
    for missing in ["cluster", "leader", "gateways"] {
        assert_eq!(json[missing], Value::Null, "{missing}");
    }
    assert_eq!(json["nodes"][2]["applied"], Value::Null);
}

#[test]
fn json_uses_null_for_missing_values() {
    let json = json(&cluster());
    assert_eq!((&json["leader"], &json["term"]), (&1.into(), &4.into()));
    assert_eq!((&json["nodes"][1]["role"], &json["nodes"][1]["lag"]), (&"learner".into(), &34.into()));
    assert_eq!(json["nodes"][2]["error"], "connection refused");
    assert_eq!((&json["gateways"][0]["downloads"], &json["gateways"][1]["downloads"]), (&2.into(), &Value::Null));
}

proptest! {
    /// Text from a node never adds a line or moves the cursor.
    #[test]
    fn each_node_has_one_line(names in prop::collection::vec("\\PC{0,12}|[\n\r\t\u{1b}a]{0,6}", 0..6)) {
        let nodes = names.iter().map(|name| NodeStatus { version: name.clone(), address: name.clone(), ..leader() });
        let status = StatusResponse { nodes: nodes.collect(), fleet: None, ..cluster() };
        let text = table(&status, NOW);
        prop_assert_eq!(text.lines().count(), names.len() + 5, "{}", text);
        prop_assert!(!text.chars().any(|c| c.is_control() && c != '\n'), "{:?}", text);
    }
}

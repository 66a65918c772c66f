//! Which roles may make which calls, and which peers a member accepts.

use roadstead_node::testing::cluster::TEST_TIMEOUT;
use roadstead_proto::pb::meta::v1 as meta;
use roadstead_proto::pb::meta::v1::leases_client::LeasesClient;
use roadstead_proto::pb::meta::v1::meta_client::MetaClient;
use roadstead_rpc::ProcessRole;
use roadstead_rpc::pb::admin::v1 as admin;
use roadstead_rpc::pb::admin::v1::admin_client::AdminClient;
use roadstead_rpc::pb::raft::v1 as pb;
use roadstead_rpc::pb::raft::v1::raft_client::RaftClient;
use tonic::Code;

use crate::certificates::Authority;
use crate::grpc_cluster::GrpcCluster;

fn envelope(cluster: &str, to: u64) -> pb::Envelope {
    pb::Envelope { cluster: cluster.to_owned(), from: 9, to }
}

fn vote(envelope: pb::Envelope) -> pb::VoteRequest {
    let vote = pb::Vote { term: 1_000_000, node: 9, committed: false };
    pb::VoteRequest { envelope: Some(envelope), vote: Some(vote), last_log: None, transfer_from: None }
}

#[tokio::test(start_paused = true)]
async fn each_role_may_call_only_the_services_that_it_needs() {
    let cluster = GrpcCluster::group(1).await;
    let cluster_name = cluster.node(1).cluster().expect("a name").to_owned();

    for (role, raft_allowed, admin_allowed, meta_allowed) in [
        (ProcessRole::Node, true, true, false),
        (ProcessRole::Admin, false, true, false),
        (ProcessRole::Gateway, false, false, true),
    ] {
        let dialer = cluster.dialer(cluster.authority.identity(role));
        let channel = dialer.channel(&cluster.address(1), ProcessRole::Node).expect("a channel");

        let greeting = pb::GreetRequest { envelope: Some(envelope(&cluster_name, 1)), address: String::new() };
        let greeting = RaftClient::new(channel.clone()).greet(greeting).await;
        let refused = |code: Option<Code>| code == Some(Code::PermissionDenied);
        assert_eq!(refused(greeting.err().map(|status| status.code())), !raft_allowed, "raft by {role}");

        let status = AdminClient::new(channel.clone()).status(admin::StatusRequest { local: true }).await;
        assert!(status.is_ok(), "status by {role}");
        let removal = AdminClient::new(channel.clone()).remove_node(admin::RemoveNodeRequest { node: 9 }).await;
        assert_eq!(refused(removal.err().map(|status| status.code())), !admin_allowed, "admin by {role}");
        let discard = admin::DiscardSecretsRequest { dry_run: true };
        let discard = AdminClient::new(channel.clone()).discard_secrets(discard).await;
        assert_eq!(refused(discard.err().map(|status| status.code())), !admin_allowed, "discarding by {role}");

        let proposal = MetaClient::new(channel.clone()).propose(meta::Proposal::default()).await;
        assert_eq!(refused(proposal.err().map(|status| status.code())), !meta_allowed, "proposals by {role}");
        let session = LeasesClient::new(channel).keep_alive(meta::KeepAliveRequest::default()).await;
        assert_eq!(refused(session.err().map(|status| status.code())), !meta_allowed, "sessions by {role}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_certificate_of_another_authority_is_rejected() {
    let cluster = GrpcCluster::group(1).await;
    let foreign = cluster.dialer(Authority::new().identity(ProcessRole::Node));
    let channel = foreign.channel(&cluster.address(1), ProcessRole::Node).expect("a channel");
    let status = AdminClient::new(channel).status(admin::StatusRequest { local: true }).await;
    assert_eq!(status.expect_err("it is refused").code(), Code::Unavailable);
}

#[tokio::test(start_paused = true)]
async fn messages_of_another_group_or_for_another_member_are_rejected() {
    let cluster = GrpcCluster::group(1).await;
    let cluster_name = cluster.node(1).cluster().expect("a name").to_owned();
    let term = cluster.node(1).status().term;
    let dialer = cluster.dialer(cluster.authority.identity(ProcessRole::Node));
    let mut raft = RaftClient::new(dialer.channel(&cluster.address(1), ProcessRole::Node).expect("a channel"));
    let foreign = raft.vote(vote(envelope("another", 1))).await.expect_err("another group");
    assert!(foreign.message().contains("not to cluster another"), "{foreign}");
    let misdirected = raft.vote(vote(envelope(&cluster_name, 2))).await.expect_err("another member");
    assert!(misdirected.message().contains("this is node 1, not node 2"), "{misdirected}");
    let join = pb::JoinRequest { envelope: Some(envelope("another", 1)), ..pb::JoinRequest::default() };
    let joined = raft.join(join).await.expect_err("it belongs to a group");
    assert!(joined.message().contains("belongs to cluster"), "{joined}");
    assert_eq!(cluster.node(1).status().term, term, "the rejected votes had no effect");
    raft.vote(vote(envelope(&cluster_name, 1))).await.expect("a message for this member is accepted");
}

#[tokio::test(start_paused = true)]
async fn a_member_stops_at_an_entry_of_a_newer_version() {
    let cluster = GrpcCluster::group(1).await;
    let cluster_name = cluster.node(1).cluster().expect("a name").to_owned();
    let dialer = cluster.dialer(cluster.authority.identity(ProcessRole::Node));
    let mut raft = RaftClient::new(dialer.channel(&cluster.address(1), ProcessRole::Node).expect("a channel"));

    // A proposal with only a time and a command with the unknown number 99.
    let proposal = vec![0x08, 0x01, 0x9a, 0x06, 0x00];
    let log_id = pb::LogId { term: 1_000_000, node: 9, index: 1_000_000 };
    let entry = pb::Entry { log_id: Some(log_id), payload: Some(pb::entry::Payload::Proposal(proposal)) };
    let request = pb::AppendRequest {
        envelope: Some(envelope(&cluster_name, 1)),
        vote: Some(pb::Vote { term: 1_000_000, node: 9, committed: true }),
        previous: None,
        entries: vec![entry],
        committed: None,
    };

    raft.append(request).await.expect_err("it is refused");
    let reason = tokio::time::timeout(TEST_TIMEOUT, cluster.node(1).stopped()).await;
    let reason = reason.expect("it stops");
    assert!(reason.contains("cannot decode a log entry from node 9"), "{reason}");
    assert!(reason.contains("newer version"), "{reason}");
}

//! Maintenance of three members: restarts in sequence, and all at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use roadstead_node::LocalMeta;
use roadstead_node::testing::cluster::{TEST_TIMEOUT, next_poll};
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::query::Consistency;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::grpc_cluster::{GrpcCluster, others};
use crate::member_fixture::{bootstrap, names, put_token, put_tokens, tokens};

/// Writes a token as a client does: to the leader, with retries while it is unavailable.
async fn put_token_on(members: &watch::Receiver<Vec<Arc<LocalMeta>>>, name: &str) {
    loop {
        let running = members.borrow().clone();
        for meta in running {
            match put_token(&meta, name).await {
                Ok(_) => return,
                Err(MetaError::NotLeader { .. } | MetaError::Unavailable(_)) => {}
                Err(error) => panic!("{error}"),
            }
        }
        next_poll().await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_write_is_lost_while_the_members_restart_one_after_the_other() {
    let mut cluster = GrpcCluster::group(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;
    bootstrap(&cluster.meta(leader)).await;

    let metas = |cluster: &GrpcCluster| cluster.running().into_iter().map(|id| cluster.meta(id)).collect::<Vec<_>>();
    let (members, receiver) = watch::channel(metas(&cluster));
    let written = Arc::new(AtomicUsize::new(0));
    let writer = tokio::spawn({
        let written = Arc::clone(&written);
        async move {
            let mut longest = Duration::ZERO;
            // Until the test drops the sender.
            while receiver.has_changed().is_ok() {
                let began = Instant::now();
                put_token_on(&receiver, &format!("w{}", written.load(Ordering::Relaxed))).await;
                longest = longest.max(began.elapsed());
                written.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            longest
        }
    });

    for id in 1..=3 {
        let before = written.load(Ordering::Relaxed);
        cluster.stop(id).await;
        cluster.until("the others accept writes", || written.load(Ordering::Relaxed) > before + 1).await;
        cluster.start(id).await;
        members.send_replace(metas(&cluster));
        cluster.leader(&[1, 2, 3]).await;
        let applied = cluster.node(cluster.leader(&[1, 2, 3]).await).status().applied;
        cluster.until("it has caught up", || cluster.node(id).status().applied >= applied).await;
    }

    drop(members);
    let longest = writer.await.expect("the writer");
    let written = written.load(Ordering::Relaxed);
    let found = tokens(&cluster.meta(cluster.leader(&[1, 2, 3]).await), Consistency::Linearizable).await.1;
    assert!((0..written).all(|number| found.contains(&format!("w{number}"))), "every acknowledged write is there");
    println!("{written} writes, the longest took {longest:?}");
}

#[tokio::test(start_paused = true)]
async fn no_write_is_lost_when_all_members_restart_at_once() {
    let mut cluster = GrpcCluster::group(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;
    bootstrap(&cluster.meta(leader)).await;
    put_tokens(&cluster.meta(leader), 0..30).await;
    for id in 1..=3 {
        cluster.crash(id).await;
    }
    for id in 1..=3 {
        cluster.start(id).await;
    }
    let leader = cluster.leader(&[1, 2, 3]).await;
    assert_eq!(tokens(&cluster.meta(leader), Consistency::Linearizable).await.1, names(0..30));
}

#[tokio::test(start_paused = true)]
async fn concurrent_writes_share_fsyncs_on_every_member() {
    let mut cluster = GrpcCluster::new();
    // A long timeout, because this test is about fsyncs and not about time.
    cluster.timing.quorum_timeout = TEST_TIMEOUT;
    cluster.form(3).await;
    bootstrap(&cluster.meta(cluster.leader(&[1, 2, 3]).await)).await;
    let (_members, receiver) = watch::channel((1..=3).map(|id| cluster.meta(id)).collect());
    let before: Vec<_> = (1..=3).map(|id| cluster.syncs(id)).collect();
    let mut writers = tokio::task::JoinSet::new();
    for number in 0..500 {
        let members = receiver.clone();
        writers.spawn(async move { put_token_on(&members, &number.to_string()).await });
    }
    assert_eq!(writers.join_all().await.len(), 500);
    for (id, before) in (1..=3).zip(before) {
        let synced = cluster.syncs(id) - before;
        assert!(synced < 150, "member {id} synced {synced} times");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopping_server_ends_its_watches() {
    use roadstead_proto::pb::meta::v1 as pb;
    use roadstead_proto::pb::meta::v1::meta_client::MetaClient;
    use roadstead_rpc::ProcessRole;

    let mut cluster = GrpcCluster::group(3).await;
    let leader = cluster.leader(&[1, 2, 3]).await;
    let stopping = others(leader)[0];
    let dialer = cluster.dialer(cluster.authority.identity(ProcessRole::Gateway));
    let mut meta = MetaClient::new(dialer.channel(&cluster.address(stopping), ProcessRole::Node).expect("a channel"));
    let after = cluster.node(stopping).status().applied.unwrap_or(0);
    let mut watch = meta.watch(pb::WatchRequest { after }).await.expect("a watch").into_inner();

    cluster.stop(stopping).await;
    let ended = loop {
        match watch.message().await {
            Ok(Some(_)) => {}
            Ok(None) => panic!("the watch ended without a reason"),
            Err(status) => break status,
        }
    };
    // The server ends the watch itself. If it closed the connection after its timeout, the reason would be another one.
    assert!(ended.message().contains("this node is shutting down"), "{ended}");
}

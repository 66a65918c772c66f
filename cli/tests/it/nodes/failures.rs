//! The metadata client while nodes are stopped, hang, lag or are all down.

use std::sync::Arc;
use std::time::Duration;

use roadstead_base::secrets::encryption::Keyring;
use roadstead_metadata::GrpcMeta;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_node::testing::cluster::{address, next_poll};
use roadstead_proto::cache::entry::{EntryRef, TagKey};
use roadstead_proto::clock::{Clock as _, RuntimeClock, SystemClock};
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::{Change, Changed, WatchEvent};
use roadstead_proto::metadata::query::{Consistency, RouteQuery};
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _, Watch};
use tokio::time::Instant;

use super::network::ConnectionState;
use super::nodes_fixture::Nodes;
use roadstead_testkit::TIMEOUT;

/// What the steps of a call may add to its deadline.
const SLACK: Duration = Duration::from_secs(1);

fn entry() -> EntryRef {
    let reference = Reference::Tag("1.0".parse().unwrap());
    EntryRef { upstream: UpstreamId(1), repository: "library/x".parse().unwrap(), reference }
}

/// A write that every watcher is notified of.
async fn purge(meta: &impl MetaStore) -> Result<(), MetaError> {
    meta.propose(Command::PurgeEntry(entry())).await.map(drop)
}

/// Writes until it succeeds. An election may take longer than one call.
async fn write_until_accepted(client: &GrpcMeta) {
    let mut tries = 1;
    while purge(client).await.is_err() {
        tries += 1;
        assert!(tries <= 10, "calls do not wait for a leader");
    }
}

async fn read_row(client: &GrpcMeta) -> Result<(), MetaError> {
    let key = TagKey { registry: RegistryId(1), repository: "library/x".parse().unwrap(), tag: "1.0".parse().unwrap() };
    client.query(&RouteQuery(key.clone()), Consistency::Local).await.map(drop)
}

async fn revision(meta: &impl MetaStore, consistency: Consistency) -> Result<Revision, MetaError> {
    meta.configuration(consistency).await.map(|configuration| configuration.revision)
}

async fn next_change(watch: &mut Watch) -> Result<Change, MetaError> {
    tokio::time::timeout(TIMEOUT, watch.next_change()).await.expect("a change or an end in time")
}

fn is_unavailable<T: std::fmt::Debug>(answer: &Result<T, MetaError>) -> bool {
    matches!(answer, Err(MetaError::Unavailable(_)))
}

impl Nodes {
    fn set_all(&self, state: ConnectionState) {
        for id in self.ids() {
            self.network.set(&address(id), state);
        }
    }

    async fn leader(&self) -> u64 {
        self.cluster.leader_of(&self.ids()).await
    }

    async fn followers(&self) -> Vec<u64> {
        let leader = self.leader().await;
        self.ids().into_iter().filter(|id| *id != leader).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn reads_continue_and_writes_reach_the_new_leader() {
    let mut nodes = Nodes::start(3).await;
    let client = nodes.client();
    purge(&client).await.unwrap();
    let leader = nodes.leader().await;

    let reader = client.clone();
    let (stopped, mut is_stopped) = tokio::sync::oneshot::channel::<()>();
    let reads = tokio::spawn(async move {
        let mut reads = 0;
        while is_stopped.try_recv().is_err() {
            read_row(&reader).await.expect("no read fails");
            reads += 1;
            next_poll().await;
        }
        reads
    });

    nodes.stop(leader).await;
    write_until_accepted(&client).await;
    stopped.send(()).unwrap();

    assert!(reads.await.expect("no read fails") > 0);
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_the_next_leader() {
    let nodes = Nodes::start(3).await;
    let leader = nodes.leader().await;
    nodes.cluster.isolate(leader);
    nodes.network.set(&address(leader), ConnectionState::Refused);
    // Without an existing connection: a write on a connection that was closed may have been executed, and is not
    // repeated.
    write_until_accepted(&nodes.client()).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_refers_the_client_to_the_leader() {
    let nodes = Nodes::start(3).await;
    let follower = nodes.followers().await[0];
    let client = nodes.client_of(vec![address(follower)]);
    purge(&client).await.expect("the hint is followed");
    revision(&client, Consistency::Linearizable).await.expect("the hint is followed");
}

#[tokio::test(start_paused = true)]
async fn a_hanging_node_delays_only_one_call() {
    let nodes = Nodes::start(3).await;

    for hanging_node in nodes.ids() {
        // The only node that answers has the lowest latency.
        nodes.set_all(ConnectionState::Refused);
        nodes.network.set(&address(hanging_node), ConnectionState::Up);
        let client = nodes.client();
        read_row(&client).await.unwrap();
        nodes.set_all(ConnectionState::Up);
        nodes.network.set(&address(hanging_node), ConnectionState::Hanging);

        // A call that waits for the hanging node takes at least this long.
        let is_quick = async || {
            let began = Instant::now();
            read_row(&client).await.expect("others answer");
            began.elapsed() < limits::META_HEDGE_AFTER
        };
        let most_are = async {
            let mut quick = 0;
            // Consecutive calls: a slow one resets the count.
            while quick < 10 {
                quick = if is_quick().await { quick + 1 } else { 0 };
            }
        };
        tokio::time::timeout(TIMEOUT, most_are).await.expect("it is not waited for each time");
    }
}

#[tokio::test(start_paused = true)]
async fn every_call_has_a_deadline() {
    let nodes = Nodes::start(3).await;
    let client = nodes.client();
    purge(&client).await.unwrap();
    nodes.set_all(ConnectionState::Hanging);

    let began = Instant::now();
    let local = async {
        assert!(is_unavailable(&read_row(&client).await));
        assert!(began.elapsed() < limits::META_LOCAL_TIMEOUT + SLACK, "{:?}", began.elapsed());
    };
    let linearizable = async {
        assert!(revision(&client, Consistency::Linearizable).await.is_err());
        assert!(began.elapsed() < limits::META_LEADER_TIMEOUT + SLACK, "{:?}", began.elapsed());
    };
    let write = async {
        assert!(is_unavailable(&purge(&client).await));
        assert!(began.elapsed() < limits::META_LEADER_TIMEOUT + SLACK, "{:?}", began.elapsed());
    };
    tokio::join!(local, linearizable, write);
}

#[tokio::test(start_paused = true)]
async fn a_write_with_a_lost_answer_is_not_repeated() {
    let nodes = Nodes::start(3).await;
    let client = nodes.client();
    purge(&client).await.unwrap();
    let start = revision(&client, Consistency::Linearizable).await.unwrap();
    nodes.network.set(&address(nodes.leader().await), ConnectionState::NoAnswers);
    assert!(is_unavailable(&purge(&client).await));

    let leader = nodes.cluster.node(nodes.leader().await).meta();
    let marker = EntryRef { repository: "marker".parse().unwrap(), ..entry() };
    leader.propose(Command::PurgeEntry(marker.clone())).await.unwrap();
    let mut watch = leader.watch(start).await.unwrap();
    for expected in [entry(), marker] {
        assert_eq!(next_change(&mut watch).await.unwrap().kind, Changed::Purged(expected), "it was made, and once");
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_resumes_without_loss_after_an_outage() {
    let nodes = Nodes::start(3).await;
    let client = nodes.client();
    purge(&client).await.unwrap();
    let start = revision(&client, Consistency::Linearizable).await.unwrap();
    let mut watch = client.watch(start).await.unwrap();
    purge(&client).await.unwrap();
    let heard = next_change(&mut watch).await.unwrap().revision;

    nodes.set_all(ConnectionState::Refused);
    assert!(is_unavailable(&next_change(&mut watch).await));
    assert!(is_unavailable(&read_row(&client).await));
    assert!(is_unavailable(&client.watch(heard).await));
    let leader = nodes.cluster.node(nodes.leader().await).meta();
    for _ in 0..10 {
        purge(&*leader).await.unwrap();
    }
    let last = revision(&*leader, Consistency::Linearizable).await.unwrap();

    nodes.set_all(ConnectionState::Up);
    let back = async {
        loop {
            match client.watch(heard).await {
                Ok(watch) => return watch,
                Err(MetaError::Unavailable(_)) => next_poll().await,
                Err(error) => panic!("{error}"),
            }
        }
    };
    let mut watch = tokio::time::timeout(TIMEOUT, back).await.expect("the nodes are found again");
    let mut before = heard;
    for _ in 0..10 {
        let change = next_change(&mut watch).await.unwrap();
        assert!(change.revision > before, "{change:?} after {before:?}");
        before = change.revision;
    }
    assert_eq!(before, last);
    read_row(&client).await.expect("reads are back");
    purge(&client).await.expect("writes are back");
}

#[tokio::test(start_paused = true)]
async fn a_watch_uses_a_node_that_has_the_changes_or_is_compacted() {
    let mut nodes = Nodes::start(3).await;
    let client = nodes.client();
    purge(&client).await.unwrap();
    let start = revision(&client, Consistency::Linearizable).await.unwrap();
    purge(&client).await.unwrap();

    let ids = nodes.ids();
    for (number, id) in ids.iter().enumerate() {
        // A restarted member does not have the changes from before its start.
        nodes.stop(*id).await;
        nodes.restart(*id).await;
        nodes.leader().await;
        let opened = nodes.client().watch(start).await;
        if number + 1 < ids.len() {
            assert!(next_change(&mut opened.unwrap()).await.unwrap().revision > start);
        } else {
            assert_eq!(opened.err(), Some(MetaError::Compacted));
        }
    }

    let now = revision(&client, Consistency::Local).await.unwrap();
    let mut watch = client.watch(now).await.expect("from a new configuration on there is a watch");
    purge(&client).await.unwrap();
    assert!(next_change(&mut watch).await.unwrap().revision > now);
}

#[tokio::test(start_paused = true)]
async fn a_silent_watch_ends() {
    let nodes = Nodes::start(1).await;
    let client = nodes.client();
    purge(&client).await.unwrap();
    let mut watch = client.watch(Revision(0)).await.unwrap();
    // Longer than the client tolerates silence.
    let mut beats = 0;
    while beats < 8 {
        beats += u32::from(matches!(watch.next().await.unwrap(), WatchEvent::Progress(_)));
    }
    nodes.set_all(ConnectionState::Hanging);
    let began = Instant::now();
    assert!(is_unavailable(&next_change(&mut watch).await));
    assert!(began.elapsed() < limits::WATCH_SILENCE_MAX + SLACK, "{:?}", began.elapsed());
}

/// The grace period of [`following`].
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Loads the configuration as a gateway does, and keeps it up to date.
async fn following(client: GrpcMeta) -> Arc<Snapshots> {
    let keyring = Arc::new(Keyring::generate().unwrap());
    let clock = Arc::new(RuntimeClock::at(SystemClock.now()));
    let snapshots = Snapshots::load(Arc::new(client), keyring, clock).await.unwrap();
    let snapshots = Arc::new(snapshots.with_grace_period(GRACE_PERIOD));
    tokio::spawn(Arc::clone(&snapshots).watch(|_| {}));
    snapshots
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            next_poll().await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.expect(what);
}

#[tokio::test(start_paused = true)]
async fn tokens_for_pulls_outlive_the_quorum_but_not_the_last_node() {
    let nodes = Nodes::start(3).await;
    let client = nodes.client();
    purge(&client).await.unwrap();
    let snapshots = following(client).await;
    let contact = snapshots.contact();

    for id in nodes.ids() {
        nodes.cluster.isolate(id);
    }
    until("management stops", || !contact.accepts_tokens_for_management()).await;
    assert!(contact.accepts_tokens_for_pulls() && contact.is_without_quorum());

    nodes.set_all(ConnectionState::Refused);
    until("pulls with a token stop", || !contact.accepts_tokens_for_pulls()).await;

    nodes.network.set(&address(1), ConnectionState::Up);
    until("one node is enough for pulls", || contact.accepts_tokens_for_pulls()).await;
    assert!(!contact.accepts_tokens_for_management());

    nodes.set_all(ConnectionState::Up);
    nodes.cluster.heal();
    until("management resumes", || contact.accepts_tokens_for_management()).await;
}

#[tokio::test(start_paused = true)]
async fn a_gateway_loads_the_changes_that_a_node_received_before_it_lost_the_quorum() {
    let nodes = Nodes::start(3).await;
    let follower = nodes.followers().await[0];
    let others = nodes.ids().into_iter().filter(|id| *id != follower).map(address).collect();
    let writer = nodes.client_of(others);
    purge(&writer).await.unwrap();
    let snapshots = following(nodes.client_of(vec![address(follower)])).await;

    nodes.network.set(&address(follower), ConnectionState::Refused);
    until("the gateway has lost its node", || snapshots.contact().stale_for() > limits::WATCH_SILENCE_MAX).await;
    purge(&writer).await.unwrap();
    let missed = revision(&writer, Consistency::Linearizable).await.unwrap();
    nodes.cluster.applied(follower, missed.0).await;
    nodes.cluster.isolate(follower);
    // By then the node has noticed that it is cut off.
    until("tokens are refused", || !snapshots.contact().accepts_tokens_for_pulls()).await;

    nodes.network.set(&address(follower), ConnectionState::Up);
    until("the change is loaded", || snapshots.current().revision >= missed).await;
    assert!(snapshots.contact().is_without_quorum());
}

#[tokio::test(start_paused = true)]
async fn revisions_never_go_back_and_stale_rows_are_a_last_resort() {
    let nodes = Nodes::start(3).await;
    let client = nodes.client();
    purge(&client).await.unwrap();
    let lagging = nodes.followers().await[0];
    nodes.cluster.isolate(lagging);
    purge(&client).await.unwrap();
    let seen = revision(&client, Consistency::Linearizable).await.unwrap();
    for id in nodes.ids().into_iter().filter(|id| *id != lagging) {
        nodes.network.set(&address(id), ConnectionState::Refused);
    }

    let stale = nodes.client_of(vec![address(lagging)]);
    assert!(revision(&stale, Consistency::Local).await.unwrap() < seen, "it does lag");
    assert!(is_unavailable(&revision(&client, Consistency::Local).await), "an older configuration is none");
    read_row(&client).await.expect("an older row is one");

    let began = Instant::now();
    read_row(&client).await.unwrap();
    assert!(began.elapsed() < limits::META_HEDGE_AFTER, "later reads do not wait for the node to catch up");

    nodes.cluster.heal();
    nodes.cluster.applied(lagging, seen.0).await;
    assert!(revision(&client, Consistency::Local).await.unwrap() >= seen);
}

#[tokio::test(start_paused = true)]
async fn a_name_can_resolve_to_several_nodes_and_is_resolved_again() {
    let nodes = Nodes::start(3).await;
    let client = nodes.client_of(vec!["nodes:1".to_owned()]);
    nodes.network.resolve_to("nodes:1", &[address(1)]);
    read_row(&client).await.unwrap();
    nodes.network.set(&address(1), ConnectionState::Refused);
    nodes.network.resolve_to("nodes:1", &[address(2), address(3)]);
    read_row(&client).await.expect("the name is resolved again when no node answers");
    // The name lookup fails, and then all nodes are back.
    nodes.network.resolve_to("nodes:1", &[]);
    nodes.set_all(ConnectionState::Refused);
    assert!(is_unavailable(&read_row(&client).await));
    nodes.set_all(ConnectionState::Up);
    read_row(&client).await.expect("the last resolved addresses are used while the name cannot be resolved");
}

#[tokio::test(start_paused = true)]
async fn nodes_without_a_quorum_refuse_a_watch_and_still_serve_all_reads() {
    let nodes = Nodes::start(3).await;
    let client = nodes.client();
    purge(&client).await.unwrap();
    for id in nodes.ids() {
        nodes.cluster.isolate(id);
    }
    let refused = async {
        while client.watch(Revision(0)).await.is_ok() {
            next_poll().await;
        }
    };
    tokio::time::timeout(TIMEOUT, refused).await.expect("the nodes notice that they receive no changes");
    let reads = futures::future::join_all((0..8).map(|_| read_row(&client))).await;
    assert!(reads.iter().all(Result::is_ok), "{reads:?}");
}

//! State that is kept across a graceful stop and a new start.

use roadstead_node::Role;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};

use crate::member_fixture::{ClusterFixture, names, put_tokens, tokens};

#[tokio::test(start_paused = true)]
async fn a_restarted_member_keeps_its_state_and_leads_again() {
    let mut world = ClusterFixture::start().await;
    put_tokens(&world.meta(), 0..20).await;
    let before = world.node().status();
    for round in 0..3 {
        world.restart().await;
        let (_, found) = tokens(&world.meta(), Consistency::Linearizable).await;
        assert_eq!(found, names(0..20), "{round}");
    }
    let after = world.node().status();
    assert_eq!((after.role, after.leader), (Role::Leader, Some(1)));
    assert!(after.term > before.term);
    put_tokens(&world.meta(), 20..25).await;
    assert_eq!(tokens(&world.meta(), Consistency::Local).await.1, names(0..25));
}

#[tokio::test(start_paused = true)]
async fn a_graceful_stop_leaves_no_entry_to_apply_again() {
    let mut world = ClusterFixture::start().await;
    put_tokens(&world.meta(), 0..5).await;
    assert!(world.node().status().unsynced > 0, "apply does not sync by itself");
    let meta = world.meta();
    let (revision, _) = tokens(&meta, Consistency::Local).await;
    world.stop().await;
    let result = meta.configuration(Consistency::Local).await;
    assert!(matches!(result, Err(MetaError::Unavailable(_))), "{result:?}");
    world.start_again(0).await;
    let (restarted_at, _) = tokens(&world.meta(), Consistency::Local).await;
    assert!(restarted_at >= revision);
    assert!(world.node().status().unsynced <= 1, "at most the entry of the election");
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_disk_fails_stops_with_the_reason() {
    let world = ClusterFixture::start().await;
    world.power.cut();
    let outcome = crate::member_fixture::put_token(&world.meta(), "lost").await;
    assert!(outcome.is_err());
    let reason = world.node().stopped().await;
    assert!(reason.contains("power is off"), "{reason}");
    assert!(world.node().ready().await.is_err());
}

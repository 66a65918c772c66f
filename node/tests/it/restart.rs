//! State that is kept across a graceful stop and a new start.

use roadstead_node::Role;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};

use crate::member_fixture::{MemberFixture, names, put_tokens, tokens};

#[tokio::test(start_paused = true)]
async fn a_restarted_member_keeps_its_state_and_leads_again() {
    let mut member = MemberFixture::start().await;
    put_tokens(&member.meta(), 0..20).await;
    let before = member.node().status();
    for round in 0..3 {
        member.restart().await;
        let (_, found) = tokens(&member.meta(), Consistency::Linearizable).await;
        assert_eq!(found, names(0..20), "{round}");
    }
    let after = member.node().status();
    assert_eq!((after.role, after.leader), (Role::Leader, Some(1)));
    assert!(after.term > before.term);
    put_tokens(&member.meta(), 20..25).await;
    assert_eq!(tokens(&member.meta(), Consistency::Local).await.1, names(0..25));
}

#[tokio::test(start_paused = true)]
async fn a_graceful_stop_leaves_no_entry_to_apply_again() {
    let mut member = MemberFixture::start().await;
    put_tokens(&member.meta(), 0..5).await;
    assert!(member.node().status().unsynced > 0, "apply does not sync by itself");
    let meta = member.meta();
    let (revision, _) = tokens(&meta, Consistency::Local).await;
    member.stop().await;
    let result = meta.configuration(Consistency::Local).await;
    assert!(matches!(result, Err(MetaError::Unavailable(_))), "{result:?}");
    member.start_again(0).await;
    let (restarted_at, _) = tokens(&member.meta(), Consistency::Local).await;
    assert!(restarted_at >= revision);
    assert!(member.node().status().unsynced <= 1, "at most the entry of the election");
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_disk_fails_stops_with_the_reason() {
    let member = MemberFixture::start().await;
    member.power.cut();
    let outcome = crate::member_fixture::put_token(&member.meta(), "lost").await;
    assert!(outcome.is_err());
    let reason = member.node().stopped().await;
    assert!(reason.contains("power is off"), "{reason}");
    assert!(member.node().ready().await.is_err());
}

//! Sessions without keep-alives, with a clock that the test controls.

use std::sync::Arc;
use std::time::Duration;

use roadstead_node::testing::cluster::next_poll;
use roadstead_proto::cache::lease::{GatewayId, SESSION_TTL, SessionId};
use roadstead_proto::clock::ManualClock;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::fleet::{Registration, Report};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::{Leases, MetaError};
use roadstead_proto::time::Timestamp;

use crate::member_fixture::MemberFixture;

const SECOND: Duration = Duration::from_secs(1);

async fn start_member() -> (MemberFixture, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::at(Timestamp(1_000_000)));
    // The test executes the steps of the job itself.
    let no_background_check =
        |config: &mut roadstead_node::Config| config.timing.session_check = Duration::from_secs(3600);
    (MemberFixture::start_with(no_background_check, Arc::<ManualClock>::clone(&clock)).await, clock)
}

async fn open(member: &MemberFixture, gateway: &str) -> SessionId {
    let gateway = GatewayId(gateway.to_owned());
    member.meta().open_session(&Registration::alone(gateway, RegionId::default_region())).await.expect("a session")
}

async fn end_expired(member: &MemberFixture) -> Vec<SessionId> {
    member.meta().end_expired_sessions().await.expect("a step of the job")
}

#[tokio::test(start_paused = true)]
async fn a_session_without_keep_alives_ends() {
    let (member, clock) = start_member().await;
    let silent = open(&member, "silent").await;
    let active = open(&member, "active").await;
    for _ in 0..3 {
        assert_eq!(end_expired(&member).await, []);
        clock.advance(SECOND);
        member.meta().keep_alive(active, &Report::default()).await.expect("the session is open");
    }
    assert_eq!(end_expired(&member).await, [silent]);
    assert_eq!(member.meta().keep_alive(silent, &Report::default()).await, Err(MetaError::Refused(Refusal::NoSession)));
    assert!(member.meta().keep_alive(active, &Report::default()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_session_ends_in_time_although_the_clock_is_set_back() {
    let (member, clock) = start_member().await;
    let silent = open(&member, "silent").await;
    for _ in 0..3 {
        assert_eq!(end_expired(&member).await, []);
        clock.advance(SECOND);
        clock.set(Timestamp(0));
    }
    assert_eq!(end_expired(&member).await, [silent]);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_a_full_session_timeout() {
    let (mut member, clock) = start_member().await;
    let session = open(&member, "gateway").await;
    clock.advance(2 * SECOND);
    assert_eq!(end_expired(&member).await, []);
    member.restart().await;
    assert_eq!(end_expired(&member).await, []);
    clock.advance(2 * SECOND);
    assert_eq!(end_expired(&member).await, [], "only two of the four seconds are in the term of the new leader");
    clock.advance(SESSION_TTL - 2 * SECOND);
    assert_eq!(end_expired(&member).await, [session]);
}

#[tokio::test(start_paused = true)]
async fn a_closed_session_ends_at_once() {
    let (member, _) = start_member().await;
    let session = open(&member, "gateway").await;
    member.meta().close_session(session).await.expect("it closes");
    assert_eq!(
        member.meta().keep_alive(session, &Report::default()).await,
        Err(MetaError::Refused(Refusal::NoSession))
    );
}

#[tokio::test(start_paused = true)]
async fn the_background_job_ends_expired_sessions() {
    let clock = Arc::new(ManualClock::at(Timestamp(1_000_000)));
    let often = |config: &mut roadstead_node::Config| config.timing.session_check = Duration::from_millis(1);
    let member = MemberFixture::start_with(often, Arc::<ManualClock>::clone(&clock)).await;
    let session = open(&member, "gateway").await;
    // Less than the session timeout per step. Otherwise the leader assumes that it was suspended itself.
    for _ in 0..4 {
        clock.advance(SECOND);
        next_poll().await;
    }
    assert_eq!(
        member.meta().keep_alive(session, &Report::default()).await,
        Err(MetaError::Refused(Refusal::NoSession))
    );
}

//! Sends the calls that only the raft leader can serve.
//!
//! Members are called one after another: first the last known leader, then the leader that other members name, then all
//! others. A call that may have been executed is never repeated, unless repeating it is harmless.

use std::collections::VecDeque;
use std::time::Duration;

use roadstead_proto::limits;
use roadstead_proto::metadata::MetaError;
use roadstead_rpc::restore::NodeChannel;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::failure::{CallFailure, SideEffects};
use super::hedging::call_member;
use super::members::Members;

/// Calls the leader. `send` calls one member, with a timeout.
pub(super) async fn call<A, F>(
    members: &Members,
    deadline: Instant,
    effects: SideEffects,
    send: impl Fn(NodeChannel, Duration) -> F,
) -> Result<A, MetaError>
where
    F: Future<Output = Result<A, Status>>,
{
    // If an earlier call found no leader before its deadline, this call tries each member only once, so that it fails
    // fast.
    let is_single_round = members.is_leaderless();
    let mut pause = limits::META_RETRY_PAUSE;
    loop {
        let last = match call_members(members, deadline, effects, &send).await {
            Ok(answer) => return Ok(answer),
            Err(failure) if !failure.may_try_another(effects) => return Err(failure.into_error()),
            Err(failure) => failure.into_error(),
        };
        if is_single_round || Instant::now() + pause >= deadline {
            members.record_leaderless();
            return Err(last);
        }

        sleep(pause).await;
        pause = (pause * 2).min(limits::META_RETRY_PAUSE_MAX);
        if matches!(last, MetaError::Unavailable(_)) {
            // DNS is asked again, because the addresses of the members may have changed.
            let _ = members.resolve_names().await;
        }
    }
}

/// Calls each member once, beginning with the supposed leader.
async fn call_members<A, F>(
    members: &Members,
    deadline: Instant,
    effects: SideEffects,
    send: &impl Fn(NodeChannel, Duration) -> F,
) -> Result<A, CallFailure>
where
    F: Future<Output = Result<A, Status>>,
{
    let mut queue: VecDeque<String> = members.leader().into_iter().collect();
    let mut addresses = members.addresses().await.map_err(CallFailure::NotExecuted)?;
    // Members whose last call timed out are tried last. A write is not retried after a timeout, so every write would
    // fail if a hanging member were always tried first.
    addresses.sort_by_key(|address| members.has_timed_out(address));
    queue.extend(addresses);

    let mut called: Vec<String> = Vec::new();
    let mut last = CallFailure::NotExecuted(MetaError::NotLeader { leader: None });
    while let Some(address) = queue.pop_front() {
        if called.contains(&address) {
            continue;
        }

        let failure = match try_member(members, &address, deadline, effects, send).await {
            Ok(answer) => {
                members.set_leader(&address);
                return Ok(answer);
            }
            Err(failure) => failure,
        };

        if matches!(failure, CallFailure::Final(_)) {
            // A `Final` failure is a refusal of the request, which only the leader issues. So this member is the
            // leader.
            members.set_leader(&address);
            return Err(failure);
        }

        members.clear_leader(&address);
        if !failure.may_try_another(effects) || Instant::now() >= deadline {
            return Err(failure);
        }

        // The named leader may not be among the configured addresses, so it is called even if it has timed out before.
        if let CallFailure::NotExecuted(MetaError::NotLeader { leader: Some(leader) }) = &failure {
            if members.has_timed_out(leader) {
                queue.push_back(leader.clone());
            } else {
                queue.push_front(leader.clone());
            }
        }
        called.push(address);
        last = failure;
    }
    Err(last)
}

/// Calls one member, and records whether it timed out and how long it took.
async fn try_member<A, F>(
    members: &Members,
    address: &str,
    deadline: Instant,
    effects: SideEffects,
    send: &impl Fn(NodeChannel, Duration) -> F,
) -> Result<A, CallFailure>
where
    F: Future<Output = Result<A, Status>>,
{
    // A call that is safe to repeat gets a third of the leader timeout, so that time is left for another member if this
    // one hangs. On a slow network it gets up to twice as long, depending on the recent latency. A call that must not
    // be repeated gets all the time until `deadline`.
    let began = Instant::now();
    let attempt = limits::META_LEADER_TIMEOUT / 3;
    let attempt = attempt + attempt.min(3 * members.latency());
    let until = match effects {
        SideEffects::Once => deadline,
        SideEffects::None | SideEffects::Repeatable => deadline.min(began + attempt),
    };

    let answer = call_member(members, address, until, send).await;
    // The member is marked as timed out whenever it is unknown whether the call was executed. This also happens if the
    // member replies that it could not reach the other raft nodes.
    match &answer {
        Err(CallFailure::Unknown(_)) => members.record_timeout(address),
        _ => members.clear_timeout(address),
    }
    if answer.is_ok() {
        members.record_latency(began.elapsed());
    }
    answer
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::io;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::Either;
    use roadstead_rpc::status::to_status;
    use roadstead_rpc::{Connect, Connection, Dialer};
    use tonic::Response;

    use super::*;

    /// A network that fails every connection. The tests answer the calls themselves.
    struct Unreachable;

    #[async_trait::async_trait]
    impl Connect for Unreachable {
        async fn connect(&self, _: &str) -> io::Result<Box<dyn Connection>> {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    /// Makes a call whose first `first` attempts hang. Returns whether it was answered, how long it took, and the
    /// number of attempts.
    async fn call_with_hanging_members(first: usize, effects: SideEffects) -> (bool, Duration, usize) {
        let names = ["a:1", "b:1", "c:1"].map(str::to_owned).to_vec();
        let members = Members::new(names, Dialer::through(Arc::new(Unreachable)));
        let began = Instant::now();
        let called = AtomicUsize::new(0);
        let send = |_, _| match called.fetch_add(1, Ordering::Relaxed) < first {
            true => Either::Left(pending()),
            false => Either::Right(std::future::ready(Ok(Response::new(())))),
        };
        let answer = call(&members, began + limits::META_LEADER_TIMEOUT, effects, send).await;
        assert!(matches!(answer, Ok(_) | Err(MetaError::Unavailable(_))), "{answer:?}");
        (answer.is_ok(), began.elapsed(), called.into_inner())
    }

    /// The paused clock advances in whole milliseconds.
    const TICK: Duration = Duration::from_millis(10);

    #[tokio::test(start_paused = true)]
    async fn hanging_members_delay_a_call_until_its_deadline_at_most() {
        for effects in [SideEffects::None, SideEffects::Repeatable, SideEffects::Once] {
            let (is_answered, duration, _) = call_with_hanging_members(usize::MAX, effects).await;
            let timeout = limits::META_LEADER_TIMEOUT;
            assert!(!is_answered && (timeout - TICK..timeout + TICK).contains(&duration), "{effects:?}: {duration:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_may_take_longer_on_a_slow_line() {
        let members = Members::new(vec!["a:1".to_owned()], Dialer::through(Arc::new(Unreachable)));
        for (milliseconds, effects) in [(600, SideEffects::None), (2500, SideEffects::Repeatable)] {
            let send = |_, _| async move {
                sleep(Duration::from_millis(milliseconds)).await;
                Ok(Response::new(()))
            };
            let answer = call(&members, Instant::now() + limits::META_LEADER_TIMEOUT, effects, send).await;
            assert!(answer.is_ok(), "{milliseconds} ms: {answer:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_is_not_configured_is_called_again_after_a_timeout() {
        let members = Members::new(vec!["follower:1".to_owned()], Dialer::through(Arc::new(Unreachable)));
        members.record_timeout("leader:1");
        let called = AtomicUsize::new(0);
        let send = |_, _| async {
            match called.fetch_add(1, Ordering::Relaxed) {
                0 => Err(to_status(&MetaError::NotLeader { leader: Some("leader:1".to_owned()) })),
                _ => Ok(Response::new(())),
            }
        };

        call(&members, Instant::now() + limits::META_LEADER_TIMEOUT, SideEffects::Once, send).await.unwrap();
        assert_eq!(members.leader().as_deref(), Some("leader:1"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_repeatable_call_is_sent_to_another_member_in_time() {
        for effects in [SideEffects::None, SideEffects::Repeatable] {
            let (is_answered, duration, called) = call_with_hanging_members(1, effects).await;
            assert!(is_answered && duration < limits::META_LEADER_TIMEOUT / 2, "{effects:?}: {duration:?}");
            assert_eq!(called, 2);
        }
    }
}

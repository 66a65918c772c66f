//! Calls that any member of the raft group can serve, with hedging against slow members.
//!
//! The nearest member is the one that answered first when all were called at once. It is called alone. If it fails or
//! takes too long, all others are called too, and the first to answer becomes the nearest. So a member that hangs
//! delays one call by [`limits::META_HEDGE_AFTER`]. The number of concurrent calls to all members is limited, because
//! more of them would slow a busy group down.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaError;
use roadstead_rpc::restore::NodeChannel;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tonic::Status;

use super::failure::CallFailure;
use super::members::Members;

/// A call that has failed on every raft member that was tried.
#[derive(Debug)]
pub(super) struct NoAnswer {
    error: MetaError,
    /// Set if a raft member was reachable but lagged behind: this client has already seen a newer revision.
    pub(super) all_are_behind: bool,
}

impl NoAnswer {
    fn unreachable() -> Self {
        MetaError::Unavailable("no metadata node is reachable".to_owned()).into()
    }

    fn add(&mut self, failure: CallFailure) {
        self.all_are_behind |= matches!(failure, CallFailure::Behind(_));
        // Keep the first specific error. An error that only says "unavailable" or "not the leader" may be replaced.
        if !self.is_specific() {
            self.error = failure.into_error();
        }
    }

    pub(super) fn is_specific(&self) -> bool {
        !matches!(self.error, MetaError::Unavailable(_) | MetaError::NotLeader { .. })
    }

    /// Whether retrying is useless, because a member was reachable and either returned a specific error or lags behind.
    fn is_final(&self) -> bool {
        self.all_are_behind || self.is_specific()
    }
}

impl From<MetaError> for NoAnswer {
    fn from(error: MetaError) -> Self {
        Self { error, all_are_behind: false }
    }
}

impl From<NoAnswer> for MetaError {
    fn from(no_answer: NoAnswer) -> Self {
        no_answer.error
    }
}

/// Calls the members of the raft group until one answers. `send` calls one member, with a timeout. `deadline` limits
/// the search for a working member, but each attempt gets at least `min_timeout`.
pub(super) async fn call<A, F>(
    members: &Members,
    deadline: Instant,
    min_timeout: Duration,
    send: impl Fn(NodeChannel, Duration) -> F,
) -> Result<A, NoAnswer>
where
    F: Future<Output = Result<A, Status>>,
{
    // While all members are unreachable, only one caller at a time tries them, once each. Other callers fail at once.
    let probe =
        if members.are_unreachable() { Some(members.try_probe().ok_or_else(NoAnswer::unreachable)?) } else { None };

    let mut pause = limits::META_RETRY_PAUSE;
    loop {
        let no_answer = match call_members(members, deadline, min_timeout, &send).await {
            Ok(answer) => return Ok(answer),
            Err(no_answer) => no_answer,
        };
        if no_answer.is_final() {
            members.record_answer();
            return Err(no_answer);
        }
        if probe.is_some() || Instant::now() + pause >= deadline {
            members.record_unreachable();
            return Err(no_answer);
        }

        sleep(pause).await;
        pause = (pause * 2).min(limits::META_RETRY_PAUSE_MAX);
        // DNS is asked again, because the addresses of the members may have changed.
        let _ = members.resolve_names().await;
    }
}

/// Calls the raft member that was fastest last time. If it fails or is slow, calls all other members too, and returns
/// the first answer.
async fn call_members<A, F>(
    members: &Members,
    deadline: Instant,
    min_timeout: Duration,
    send: &impl Fn(NodeChannel, Duration) -> F,
) -> Result<A, NoAnswer>
where
    F: Future<Output = Result<A, Status>>,
{
    let now = Instant::now();
    // The connect timeout serves as the time limit for the whole call. Connecting is the only slow step, because a raft
    // member answers these reads at once from its own copy of the data.
    let until = deadline.min(now + limits::RPC_CONNECT_TIMEOUT).max(now + min_timeout);
    let mut rest = members.addresses().await?;
    let mut running = FuturesUnordered::new();
    let start = |address: String| async move {
        let answer = call_member(members, &address, until, send).await;
        (address, answer)
    };

    let nearest = members.nearest();
    // If the fastest member is not known, call all members at once. That needs a semaphore permit, which is held until
    // a member answers.
    let mut hedge = if nearest.is_none() { members.hedge() } else { None };
    // The member to call first, on its own. `None` if all members are called at once.
    let first = if hedge.is_none() { nearest.or_else(|| rest.first().cloned()) } else { None };
    rest.retain(|address| Some(address) != first.as_ref());
    match first.clone() {
        Some(first) => running.push(start(first)),
        None => running.extend(rest.drain(..).map(start)),
    }

    let mut failures = NoAnswer::unreachable();
    let mut hedge_at = now + limits::META_HEDGE_AFTER;
    loop {
        tokio::select! {
            ended = running.next() => match ended {
                Some((address, Ok(answer))) => {
                    if first.as_ref() == Some(&address) {
                        members.record_answer();
                    } else {
                        members.set_nearest(&address);
                    }
                    drop(hedge);
                    return Ok(answer);
                }
                Some((_, Err(failure))) => {
                    failures.add(failure);
                    running.extend(rest.drain(..).map(start));
                }
                None => return Err(failures),
            },
            () = sleep_until(hedge_at), if !rest.is_empty() => {
                hedge_at += limits::META_HEDGE_AFTER;
                let nearest = members.nearest();
                if let Some(other) = rest.iter().position(|address| Some(address) == nearest.as_ref()) {
                    // The first member is slow to answer, and another call has meanwhile found a faster one. Call that
                    // member too, instead of all the remaining ones.
                    running.push(start(rest.remove(other)));
                } else if let Some(permit) = members.hedge() {
                    hedge = Some(permit);
                    running.extend(rest.drain(..).map(start));
                }
            }
        }
    }
}

/// Calls one member, and waits for its answer until `until`.
pub(super) async fn call_member<A, F>(
    members: &Members,
    address: &str,
    until: Instant,
    send: &impl Fn(NodeChannel, Duration) -> F,
) -> Result<A, CallFailure>
where
    F: Future<Output = Result<A, Status>>,
{
    let channel = members.channel(address).map_err(CallFailure::NotExecuted)?;
    let timeout = until.saturating_duration_since(Instant::now());
    match timeout_at(until, send(channel, timeout)).await {
        Ok(answer) => answer.map_err(|status| CallFailure::of(&status)),
        Err(_) => Err(CallFailure::timed_out(address)),
    }
}

/// Makes a long-polling call to one raft member at a time. Moves on to the next member only if the call fails.
pub(super) async fn wait<A, F>(
    members: &Members,
    deadline: Instant,
    send: impl Fn(NodeChannel, Duration) -> F,
) -> Result<A, MetaError>
where
    F: Future<Output = Result<A, Status>>,
{
    let mut pause = limits::META_RETRY_PAUSE;
    loop {
        let mut failures = NoAnswer::unreachable();
        let nearest = members.nearest();
        let others = members.addresses().await?.into_iter().filter(|address| Some(address) != nearest.as_ref());
        for address in nearest.iter().cloned().chain(others) {
            match call_member(members, &address, deadline, &send).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failures.add(failure),
            }
        }

        if Instant::now() + pause >= deadline {
            return Err(failures.into());
        }
        sleep(pause).await;
        pause = (pause * 2).min(limits::META_RETRY_PAUSE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;
    use roadstead_rpc::Dialer;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_members_cause_a_limited_number_of_additional_calls() {
        const CALLS: usize = 200;
        let names = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"].map(str::to_owned).to_vec();
        let members = Members::new(names, Dialer::new(None));
        let called = AtomicUsize::new(0);
        let send = |_, _| async {
            called.fetch_add(1, Ordering::Relaxed);
            sleep(10 * limits::META_HEDGE_AFTER).await;
            Ok(())
        };
        let calls = || call(&members, Instant::now() + limits::META_LOCAL_TIMEOUT, Duration::ZERO, send);
        for _ in 0..2 {
            let answers = join_all((0..CALLS).map(|_| calls())).await;
            assert!(answers.iter().all(Result::is_ok));
            let additional = called.swap(0, Ordering::Relaxed) - CALLS;
            assert!((1..=2 * limits::META_HEDGES_MAX).contains(&additional), "{additional} additional calls");
        }
    }
}

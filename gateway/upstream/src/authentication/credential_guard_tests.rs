//! Tests how often refused credentials are sent.

use std::sync::atomic::{AtomicUsize, Ordering};

use roadstead_proto::clock::ManualClock;
use roadstead_proto::configuration::upstream::{CredentialId, RegistryBaseUrl};

use super::*;

const REFUSED: UpstreamFault = UpstreamFault::CredentialsRefused(StatusCode::UNAUTHORIZED, None);

struct GuardFixture {
    inner: CredentialGuard,
    clock: Arc<ManualClock>,
    refusals: mpsc::UnboundedReceiver<RefusedCredentials>,
    account: UpstreamAccount,
    sign_ins: AtomicUsize,
}

impl GuardFixture {
    fn new() -> Self {
        let clock = Arc::new(ManualClock::at(Timestamp(1_000_000)));
        let metrics = UpstreamMetrics::default();
        let (inner, refusals) = CredentialGuard::new(Arc::clone(&clock) as Arc<_>, metrics);
        let base = RegistryBaseUrl::from_stored("https://registry.example:443".to_owned());
        let account = UpstreamAccount {
            source: SourceId { base, credential: CredentialId([7; 16]) },
            upstream: UpstreamId(1),
            group: GroupId(1),
            name: "hub".to_owned(),
            label: Arc::default(),
            saved_at: Timestamp(1),
        };
        Self { inner, clock, refusals, account, sign_ins: AtomicUsize::new(0) }
    }

    /// Signs in at a registry that takes a moment to answer.
    async fn sign_in(&self, answer: Result<(), UpstreamFault>) -> Result<(), UpstreamFault> {
        let sign_in = async {
            self.sign_ins.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
            answer
        };
        let deadline = Deadline::after(Duration::from_secs(1));
        let _slot = self.inner.password_slot(&self.account, &deadline).await?;
        let result = sign_in.await;
        self.inner.record(&self.account, &result);
        result
    }

    async fn sign_in_fifty_times(&self, answer: &Result<(), UpstreamFault>) -> Vec<Result<(), UpstreamFault>> {
        futures::future::join_all((0..50).map(|_| self.sign_in(answer.clone()))).await
    }

    fn sign_in_count(&self) -> usize {
        self.sign_ins.load(Ordering::Relaxed)
    }
}

#[tokio::test]
async fn a_wrong_password_is_sent_once_however_many_pulls_need_it() {
    let mut guard = GuardFixture::new();
    let answers = guard.sign_in_fifty_times(&Err(REFUSED)).await;
    assert!(answers.iter().all(Result::is_err));
    assert_eq!(guard.sign_in_count(), 1);
    assert_eq!(guard.refusals.try_recv().map(|refused| refused.name), Ok("hub".to_owned()));
    assert!(guard.refusals.try_recv().is_err(), "one refusal is one event");
}

#[tokio::test]
async fn a_refused_password_is_tried_again_after_increasing_pauses() {
    let guard = GuardFixture::new();
    assert_eq!(guard.sign_in(Err(REFUSED)).await, Err(REFUSED));
    for (sign_in_count, minutes) in (1..).zip([1, 2, 4, 8, 15, 15]) {
        let pause = Duration::from_secs(minutes * 60);
        guard.clock.advance(pause - Duration::from_secs(1));
        let paused = UpstreamFault::Paused { fault: Box::new(REFUSED), retry_in: Duration::from_secs(1) };
        assert_eq!(guard.sign_in(Ok(())).await, Err(paused), "before {minutes} minutes are over");
        assert_eq!(guard.sign_in_count(), sign_in_count);
        guard.clock.advance(Duration::from_secs(1));
        assert!(guard.sign_in_fifty_times(&Err(REFUSED)).await.iter().all(Result::is_err));
        assert_eq!(guard.sign_in_count(), sign_in_count + 1, "one sign-in after {minutes} minutes");
    }
}

#[tokio::test]
async fn a_password_change_at_the_registry_causes_few_failed_sign_ins() {
    let guard = GuardFixture::new();
    assert_eq!(guard.sign_in(Ok(())).await, Ok(()));
    assert!(guard.sign_in_fifty_times(&Err(REFUSED)).await.iter().all(Result::is_err));
    let failed = guard.sign_in_count() - 1;
    assert!((1..=CONCURRENT_AFTER_QUIET).contains(&failed), "{failed}");
}

#[tokio::test]
async fn more_sign_ins_run_at_a_time_while_they_are_accepted() {
    let guard = GuardFixture::new();
    assert!(guard.sign_in_fifty_times(&Ok(())).await.iter().all(Result::is_ok));
    let free = || {
        let attempts = guard.inner.attempts.get_or_default(&guard.account.source);
        let clients = (0..CONCURRENT_MAX as u64 + 1).map(|group| Requester::background(GroupId(group)));
        clients.filter_map(|client| attempts.requests.try_take(&client)).collect::<Vec<_>>().len()
    };
    assert_eq!(free(), CONCURRENT_MAX);
    guard.clock.advance(QUIET + Duration::from_secs(1));
    assert_eq!(guard.sign_in(Ok(())).await, Ok(()));
    assert_eq!(free(), CONCURRENT_AFTER_QUIET + 1, "the password may have changed since");
}

#[tokio::test]
async fn accepted_credentials_and_changed_ones_are_not_delayed() {
    let mut guard = GuardFixture::new();
    assert!(guard.sign_in_fifty_times(&Ok(())).await.iter().all(Result::is_ok));
    assert_eq!(guard.sign_in(Err(REFUSED)).await, Err(REFUSED));
    guard.account.source.credential = CredentialId([8; 16]);
    assert_eq!(guard.sign_in(Ok(())).await, Ok(()));
}

//! Keeps the snapshot of the configuration current. A new snapshot replaces the old one as a whole.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use roadstead_proto::clock::Clock;
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::outcome::{Changed, WatchEvent};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::time::Monotonic;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::snapshot::Snapshot;
use crate::secrets::encryption::Keyring;

/// How long the response to a change waits until this gateway has received that change from the metadata.
const READ_YOUR_WRITES: Duration = Duration::from_secs(5);

/// First pause after the watch broke; doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// Holds the current snapshot and updates it from the metadata.
pub struct Snapshots {
    current: ArcSwap<Snapshot>,
    keyring: Arc<Keyring>,
    meta: Arc<dyn MetaStore>,
    clock: Arc<dyn Clock>,
    /// When the last event from the metadata arrived, in milliseconds.
    last_event: AtomicU64,
    /// The revision up to which every change is applied here.
    reached: watch::Sender<u64>,
    observer: Box<dyn Fn(&Snapshot) + Send + Sync>,
}

impl Snapshots {
    /// Loads the first snapshot.
    ///
    /// # Errors
    /// If the metadata is unavailable: a gateway without a configuration cannot serve.
    pub async fn load(
        meta: Arc<dyn MetaStore>,
        keyring: Arc<Keyring>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, MetaError> {
        let configuration = meta.configuration(Consistency::Local).await?;
        let current = ArcSwap::from_pointee(Snapshot::build(configuration, &keyring));
        let last_event = AtomicU64::new(clock.monotonic().0);
        let reached = watch::Sender::new(current.load().revision.0);
        Ok(Self { current, keyring, meta, clock, last_event, reached, observer: Box::new(|_| ()) })
    }

    /// Calls `observer` with the current snapshot, and with each later one before a request uses it.
    #[must_use]
    pub fn observed_by(self, observer: impl Fn(&Snapshot) + Send + Sync + 'static) -> Self {
        observer(&self.current());
        Self { observer: Box::new(observer), ..self }
    }

    /// Time since the last event from the metadata. Later revocations are unknown here.
    pub fn disconnected_for(&self) -> Duration {
        self.clock.monotonic().since(Monotonic(self.last_event.load(Ordering::Relaxed)))
    }

    /// The revision up to which every change is applied here.
    pub fn applied_revision(&self) -> Revision {
        Revision(*self.reached.borrow())
    }

    /// Waits until every change up to a revision is applied here, at most for [`READ_YOUR_WRITES`]. A client that
    /// changed something through this gateway then sees its change here.
    pub async fn wait_for(&self, revision: Revision) {
        let mut reached = self.reached.subscribe();
        let applied = reached.wait_for(|reached| *reached >= revision.0);
        if tokio::time::timeout(READ_YOUR_WRITES, applied).await.is_err() {
            tracing::warn!(
                revision = revision.0,
                "this gateway has not received a change of the configuration in time: it still uses the previous one"
            );
        }
    }

    /// Waits for a key that signs tokens. On the first start of a cluster, clients may arrive before the key exists.
    pub async fn wait_for_signing_key(&self) {
        let mut reached = self.reached.subscribe();
        let created = reached.wait_for(|_| self.current().signing.current().is_some());
        let _ = tokio::time::timeout(READ_YOUR_WRITES, created).await;
    }

    /// Waits until a snapshot has this property.
    pub async fn wait_until(&self, holds: impl Fn(&Snapshot) -> bool) {
        let mut reached = self.reached.subscribe();
        // The sender is part of `self`, so this cannot fail.
        let _ = reached.wait_for(|_| holds(&self.current())).await;
    }

    fn record_event(&self) {
        self.last_event.store(self.clock.monotonic().0, Ordering::Relaxed);
    }

    /// The current snapshot. Each request uses one snapshot for all of its decisions.
    pub fn current(&self) -> Arc<Snapshot> {
        self.current.load_full()
    }

    /// Loads a configuration that is neither older than `at_least` nor than the current one. The member that answers
    /// may be behind the one that reported the change.
    async fn reload(&self, at_least: Revision) -> Result<Revision, MetaError> {
        let configuration = self.meta.configuration(Consistency::Local).await?;
        let revision = configuration.revision;
        if revision < at_least.max(self.current().revision) {
            return Err(MetaError::Unavailable(format!("the node that answered is only at revision {}", revision.0)));
        }
        let snapshot = Snapshot::build(configuration, &self.keyring);
        (self.observer)(&snapshot);
        self.current.store(Arc::new(snapshot));
        info!(revision = revision.0, "configuration loaded");
        Ok(revision)
    }

    /// Watches the metadata until `stop`, and keeps the last snapshot while the metadata is unavailable. Calls `notify`
    /// with each change of a cache entry, and with `None` when changes were missed.
    pub async fn watch(self: Arc<Self>, notify: impl Fn(Option<Changed>) + Send + Sync, stop: CancellationToken) {
        let mut revision = self.current().revision;
        let mut pause = RETRY_MIN;
        loop {
            let mut has_received = false;
            let ended = tokio::select! {
                () = stop.cancelled() => return,
                ended = self.watch_once(&mut revision, &mut has_received, &notify) => ended,
            };
            // The watch worked until now. The pause of an earlier outage must not delay a revocation.
            if has_received {
                pause = RETRY_MIN;
            }
            match ended {
                MetaError::Compacted => {
                    // Until the metadata answers, the rows in memory are all that this gateway has.
                    if let Ok(loaded) = self.reload(Revision(0)).await {
                        notify(None);
                        revision = loaded;
                        self.reached.send_replace(revision.0);
                        pause = RETRY_MIN;
                    }
                }
                error => warn!(%error, "the watch of the metadata failed: it is opened again"),
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(pause) => pause = (pause * 2).min(RETRY_MAX),
            }
        }
    }

    async fn watch_once(
        &self,
        revision: &mut Revision,
        has_received: &mut bool,
        notify: &(impl Fn(Option<Changed>) + Send + Sync),
    ) -> MetaError {
        let mut watch = match self.meta.watch(*revision).await {
            Ok(watch) => watch,
            Err(error) => return error,
        };
        loop {
            let event = watch.next().await;
            let change = match event {
                Ok(WatchEvent::Changed(change)) => change,
                Ok(WatchEvent::Progress(reached)) => {
                    *revision = reached.max(*revision);
                    self.reached.send_replace(revision.0);
                    self.record_event();
                    *has_received = true;
                    continue;
                }
                Err(error) => return error,
            };
            match change.kind {
                Changed::Configuration if self.current().revision < change.revision => {
                    if let Err(error) = self.reload(change.revision).await {
                        return error;
                    }
                }
                Changed::Configuration => {}
                changed => notify(Some(changed)),
            }
            *revision = change.revision;
            // Only an applied change counts as received: it may be a revocation.
            self.record_event();
            *has_received = true;
            // Published last, so that purged rows are already forgotten when a waiter continues.
            self.reached.send_replace(revision.0);
        }
    }
}

//! Writes audit records into the spool and counts pulls by day, in one background task.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::clock::Clock;
use roadstead_proto::meta::MetaStore;
use roadstead_proto::offload::offload;
use roadstead_storage::floor::FreeSpaceFloor;
use roadstead_storage::object::Segments;
use tokio::sync::{Notify, mpsc};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::daily::{DailyUsage, count_by_registry};
use super::log::{AuditEvent, AuditLog};
use super::merge::EventMerger;
use super::read::AuditReader;
use super::recent::RecentPulls;
use super::record::{PullRecord, ResolvedNames};
use super::room::AuditRoom;
use super::segment::SegmentFormat;
use super::ship::Shipper;
use super::spool::{AuditSpool, SpoolLine};
use super::traffic;
use crate::log_limit::LogLimit;
use crate::meta::configuration_watch::Snapshots;
use crate::meta::snapshot::Snapshot;
use crate::metrics::Metrics;
use crate::traffic::TrafficLog;

/// How long records gather in the queue after a write, so that a busy gateway writes them in batches. The queue has
/// room for 800,000 pulls a second. A killed process loses the records of this time.
const AUDIT_GATHER: Duration = Duration::from_millis(20);
/// How often records are synced to the disk. A power failure loses the records of this time.
const AUDIT_SYNC_EVERY: Duration = Duration::from_secs(1);

/// Records taken from the queue at a time.
const BATCH: usize = 1024;

#[derive(Debug, Clone)]
pub struct AuditStorage {
    /// The directory of the spool. No other gateway may use it.
    pub dir: PathBuf,
    /// The name of this gateway in records and file names.
    pub gateway: String,
    pub segments: Segments,
    pub format: SegmentFormat,
    pub room: Arc<AuditRoom>,
    /// The first number of the spool's files. Random, so that no two processes use the same numbers.
    pub sequence: u64,
    /// Records are dropped below this floor, so that the metadata keeps its room on the disk.
    pub floor: FreeSpaceFloor,
}

/// The background tasks of the audit log.
pub struct AuditTasks {
    pub(super) writer: AuditWriter,
    pub(super) events: mpsc::Receiver<AuditEvent>,
    pub(super) shipper: Shipper,
}

/// A full disk refuses every record. A metric counts those that are lost.
static UNWRITTEN: LogLimit = LogLimit::new();

/// Encodes records and appends them to the spool.
pub(super) struct AuditWriter {
    /// `None` only while a blocking task writes to it.
    spool: Option<AuditSpool>,
    merger: EventMerger,
    room: Arc<AuditRoom>,
    gateway: String,
    pub(super) daily: Arc<DailyUsage>,
    recent: Arc<RecentPulls>,
    traffic: Arc<TrafficLog>,
    snapshots: Arc<Snapshots>,
    clock: Arc<dyn Clock>,
    metrics: Metrics,
    segment_closed: Arc<Notify>,
}

/// Opens the audit log of a gateway. Returns the log, its background tasks and its reader.
///
/// # Errors
/// If the directory of the spool cannot be created.
pub fn open(
    storage: AuditStorage,
    traffic: Arc<TrafficLog>,
    snapshots: Arc<Snapshots>,
    clock: Arc<dyn Clock>,
    metrics: Metrics,
) -> std::io::Result<(Arc<AuditLog>, AuditTasks, AuditReader)> {
    let AuditStorage { dir, gateway, segments, format, room, sequence, floor } = storage;
    let spool = AuditSpool::open(dir.clone(), &gateway, sequence, floor)?;
    let (log, events) = AuditLog::new(Arc::clone(&clock), metrics.clone());
    let segment_closed = Arc::new(Notify::new());
    let reader = AuditReader::new(dir.clone(), segments.clone(), format.clone(), metrics.clone());
    let shipper = Shipper {
        dir,
        active: spool.active(),
        segments,
        format,
        room: Arc::clone(&room),
        metrics: metrics.clone(),
        segment_closed: Arc::clone(&segment_closed),
    };
    let daily = Arc::default();
    let recent = Arc::default();
    let spool = Some(spool);
    let merger = EventMerger::default();
    let writer =
        AuditWriter { spool, merger, room, gateway, daily, recent, traffic, snapshots, clock, metrics, segment_closed };
    Ok((Arc::new(log), AuditTasks { writer, events, shipper }, reader))
}

impl AuditTasks {
    /// The counts that the tasks send every minute.
    pub fn daily_usage(&self) -> Arc<DailyUsage> {
        Arc::clone(&self.writer.daily)
    }

    pub fn recent_pulls(&self) -> Arc<RecentPulls> {
        Arc::clone(&self.writer.recent)
    }

    /// Writes, uploads and reports until `stop`, then processes what is left.
    pub async fn run(self, meta: Arc<dyn MetaStore>, stop: CancellationToken) {
        let Self { writer, events, shipper } = self;
        let written = CancellationToken::new();
        let daily = Arc::clone(&writer.daily);
        let traffic = Arc::clone(&writer.traffic);
        let writes = async {
            writer.run(events, stop).await;
            // The last records are in closed files and counted by now.
            written.cancel();
        };
        tokio::join!(
            writes,
            shipper.run(written.clone()),
            daily.run(Arc::clone(&meta), written.clone()),
            traffic.run(&*meta, written.clone())
        );
    }
}

impl AuditWriter {
    async fn run(mut self, mut events: mpsc::Receiver<AuditEvent>, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(AUDIT_SYNC_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut batch = Vec::with_capacity(BATCH);
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => self.tick().await,
                () = stop.cancelled() => break,
                count = events.recv_many(&mut batch, BATCH) => {
                    // All senders were dropped.
                    if count == 0 {
                        break;
                    }
                    self.write(std::mem::take(&mut batch)).await;
                    // Without this pause, a busy gateway would wake a thread for every single record.
                    if count < BATCH {
                        tokio::select! {
                            () = stop.cancelled() => break,
                            () = tokio::time::sleep(AUDIT_GATHER) => {}
                        }
                    }
                }
            }
        }
        events.close();
        while events.recv_many(&mut batch, BATCH).await > 0 {
            self.write(std::mem::take(&mut batch)).await;
        }
        self.close().await;
    }

    pub(super) async fn write(&mut self, events: Vec<AuditEvent>) {
        let pulls = events.iter().filter_map(|event| match event {
            AuditEvent::Pull(pull) => Some(&**pull),
            AuditEvent::Change(_) => None,
        });
        count_by_registry(&self.metrics, pulls.clone());
        DailyUsage::count_lost(&self.metrics, self.daily.add(pulls.clone()));
        let snapshot = self.snapshots.current();
        self.recent.add(pulls.clone(), &snapshot);
        // Clients can name any number of registries that do not exist.
        let of_registries = pulls.filter(|record| snapshot.registries.contains_key(&record.pull.registry));
        self.traffic.add(of_registries.flat_map(traffic::reports));
        let daily_max = self.room.daily_max();
        let count = events.len();
        let encode = |event: &AuditEvent| encode(event, &self.gateway, &snapshot);
        let mut lines: Vec<SpoolLine> =
            events.into_iter().filter_map(|event| self.merger.add(event, daily_max, encode)).collect();
        self.metrics.audit.merged((count - lines.len()) as u64);
        if self.merger.is_due(self.clock.now()) {
            lines.extend(self.merger.take(encode));
        }
        self.append(lines).await;
    }

    /// Writes the records of events that were counted until now.
    async fn write_merged(&mut self) {
        let snapshot = self.snapshots.current();
        let lines = self.merger.take(|event| encode(event, &self.gateway, &snapshot));
        self.append(lines).await;
    }

    async fn append(&mut self, lines: Vec<SpoolLine>) {
        if lines.is_empty() {
            return;
        }
        let count = lines.len() as u64;
        let written = self.with_spool(move |spool| spool.append(&lines)).await;
        let (written, error) = written.unwrap_or_default();
        if let Some(error) = error
            && UNWRITTEN.allows()
        {
            warn!(%error, "audit records could not be written to the spool");
        }
        self.metrics.audit.recorded(written as u64);
        if (written as u64) < count {
            self.metrics.audit.dropped("disk", count - written as u64);
        }
    }

    /// Runs once a second: syncs written lines and closes the active file when it is old enough.
    pub(super) async fn tick(&mut self) {
        let now = self.clock.now();
        if self.merger.is_due(now) {
            self.write_merged().await;
        }
        // Otherwise an idle gateway would start a blocking task every second.
        if self.spool.as_ref().is_some_and(|spool| spool.is_idle(now)) {
            return;
        }
        let tick = self.with_spool(move |spool| {
            let synced = spool.sync();
            if spool.is_due(now) {
                spool.close();
            }
            (spool.take_closed(), synced)
        });
        if let Some((has_closed, synced)) = tick.await {
            if let Err(error) = synced {
                warn!(%error, "the spool of the audit log could not be synced to the disk");
            }
            if has_closed {
                self.segment_closed.notify_one();
            }
        }
    }

    /// Closes the active file and notifies the shipper.
    pub(super) async fn close(&mut self) {
        self.write_merged().await;
        self.with_spool(AuditSpool::close).await;
        self.segment_closed.notify_one();
    }

    async fn with_spool<T: Send + 'static>(
        &mut self,
        operation: impl FnOnce(&mut AuditSpool) -> T + Send + 'static,
    ) -> Option<T> {
        let mut spool = self.spool.take()?;
        let task = offload(move || {
            let result = operation(&mut spool);
            (spool, result)
        });
        // The task fails only if the runtime is shutting down.
        let (spool, result) = task.await.ok()?;
        self.spool = Some(spool);
        Some(result)
    }
}

/// The line of a record, with its line break.
fn encode(event: &AuditEvent, gateway: &str, snapshot: &Snapshot) -> Vec<u8> {
    match event {
        AuditEvent::Pull(pull) => pull.line(gateway, names(snapshot, pull)),
        AuditEvent::Change(change) => change.clone().line(gateway).encode(),
    }
}

fn names<'a>(snapshot: &'a Snapshot, record: &PullRecord) -> ResolvedNames<'a> {
    let Some(view) = snapshot.registries.get(&record.pull.registry) else { return ResolvedNames::default() };
    let upstream =
        view.upstreams.iter().map(|view| &view.upstream).find(|upstream| Some(upstream.id) == record.outcome.upstream);
    ResolvedNames {
        group: Some(view.registry.group).filter(|group| record.pull.is_visible_to(*group)),
        upstream: upstream.map(|upstream| upstream.settings.name.as_str()),
    }
}

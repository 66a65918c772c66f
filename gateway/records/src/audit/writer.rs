//! The background task that writes audit records to local files, from where they are later uploaded.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_api::Record;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::clock::Clock;
use roadstead_proto::limits;
use roadstead_proto::records::marks::Period;
use roadstead_proto::time::Timestamp;
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::local_files::free_space::FreeSpaceFloor;
use roadstead_storage::object::{SegmentKind, Segments};
use tokio::sync::{Notify, mpsc};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::checkpoint::{ChangesUnderWay, Checkpoint, CheckpointRequests, Purpose, QUEUEING, Saved};
use super::gaps::{Gap, GapCause, Losses};
use super::queue::{AUDIT_QUEUE, AuditLog, QueuedEvent};
use super::read::AuditReader;
use super::record::{MERGE_FOR, PullRecord, ResolvedNames};
use super::repeated_events::EventMerger;
use super::run_files::RunFiles;
use super::run_note::{RunNote, note_path};
use super::segment::SegmentFormat;
use super::space_limit::AuditSpace;
use super::spool::AuditSpool;
use super::spool_line::SpoolLine;
use super::uploader::Uploader;
use crate::metrics::RecordMetrics;

/// How long the writer pauses after a write, so that a busy gateway writes audit records in batches. With this pause,
/// the queue is large enough for 800,000 pulls a second. If the process is killed, the records of this period are lost.
const AUDIT_GATHER: Duration = Duration::from_millis(20);
/// How often records are synced to the disk. A power failure loses the records of this time.
const AUDIT_SYNC_EVERY: Duration = Duration::from_secs(1);

/// The file in which versions 0.1 and 0.2 noted since when something was only in memory.
const UNSAVED: &str = "unsaved";

/// Records taken from the queue at a time.
const BATCH: usize = 1024;

#[derive(Debug, Clone)]
pub struct AuditStorage {
    /// The directory for audit log files that are not uploaded yet. No other gateway may use it.
    pub dir: PathBuf,
    /// The disk that holds `dir`.
    pub disk: LocalDisk,
    /// The name of this gateway in records and file names.
    pub gateway: String,
    pub segments: Segments,
    pub format: SegmentFormat,
    pub space: Arc<AuditSpace>,
    /// The number of this run, at which the numbering of the audit log files starts. Random, so that no two processes
    /// use the same numbers.
    pub sequence: u64,
    /// The free space to leave on the disk. Only changes that affect access may use it. Other records are
    /// dropped, so that the metadata can still be written to the same disk.
    pub floor: FreeSpaceFloor,
}

/// An observer of every audited request for a manifest or blob, even if several requests share one audit record. It
/// runs in the task that writes the audit log, so a pull takes no lock for it.
pub trait RequestObserver: Send + Sync {
    /// Called with each batch of requests. `records` are in the order in which the requests ended.
    fn observe(&mut self, records: &mut [&mut PullRecord], snapshot: &Snapshot);
}

/// The background tasks of the audit log.
pub struct AuditTasks {
    pub(super) writer: AuditWriter,
    pub(super) events: mpsc::Receiver<QueuedEvent>,
    pub(super) uploader: Uploader,
    /// The earlier runs of this gateway whose marks may not be final, oldest first.
    pub(crate) earlier_runs: Vec<RunNote>,
    unstarted: Unstarted,
}

/// Removes the note of a run that is abandoned during its start. It has served nothing, so it must not look like a crash.
struct Unstarted(Option<PathBuf>);

impl Drop for Unstarted {
    fn drop(&mut self) {
        if let Some(note) = &self.0 {
            let _ = std::fs::remove_file(note);
        }
    }
}

/// Limits the warnings about records that cannot be written, because a full disk refuses every record. A metric counts
/// the lost records.
static UNWRITTEN: LogLimit = LogLimit::new();

/// Encodes audit records and appends them to the local log files.
pub(super) struct AuditWriter {
    /// The local log files. Locked for as long as a write takes, so async code must not wait for the lock.
    spool: Arc<Mutex<AuditSpool>>,
    /// The lines that no write has taken yet. They accumulate while the disk is stalled, and vital ones also while it
    /// is full.
    unwritten: Arc<Mutex<Vec<SpoolLine>>>,
    disk: LocalDisk,
    merger: EventMerger,
    space: Arc<AuditSpace>,
    gateway: String,
    observer: Box<dyn RequestObserver>,
    losses: Arc<Losses>,
    checkpoints: Arc<CheckpointRequests>,
    changes_under_way: Arc<ChangesUnderWay>,
    /// All records from before this time have been taken from the queue.
    taken_until: Timestamp,
    /// The note of this run, as it was last written.
    note: RunNote,
    snapshots: Arc<Snapshots>,
    clock: Arc<dyn Clock>,
    metrics: RecordMetrics,
    segment_closed: Arc<Notify>,
}

/// Opens the audit log of a gateway. Returns the log, its background tasks and its reader.
///
/// # Errors
/// If the directory for the local log files cannot be created.
pub fn open(
    storage: AuditStorage,
    observer: Box<dyn RequestObserver>,
    snapshots: Arc<Snapshots>,
    clock: Arc<dyn Clock>,
    metrics: RecordMetrics,
) -> std::io::Result<(Arc<AuditLog>, AuditTasks, AuditReader)> {
    let AuditStorage { dir, disk, gateway, segments, format, space, sequence, floor } = storage;
    let spool = AuditSpool::open(dir.clone(), &gateway, sequence, floor)?;
    let now = clock.now();
    let note = RunNote { gateway: gateway.clone(), run: sequence, started_at: now, saved: now, ended_at: None };
    let (earlier_runs, gaps) = take_over(&dir, &note)?;
    if let Err(error) = note.create(&dir) {
        warn!(%error, "the audit log spool cannot be written: after a crash, pulls will not be counted again");
    }

    let unstarted = Unstarted(Some(note_path(&dir, sequence)));
    let (log, events) = AuditLog::new(Arc::clone(&space), Arc::clone(&clock), metrics.clone());

    let segment_closed = Arc::new(Notify::new());
    let reader = AuditReader::new(dir.clone(), disk.clone(), segments.clone(), format.clone(), metrics.clone());
    let uploader = Uploader {
        dir,
        disk: disk.clone(),
        gateway: gateway.clone(),
        active: spool.active(),
        segments,
        format,
        space: Arc::clone(&space),
        metrics: metrics.clone(),
        segment_closed: Arc::clone(&segment_closed),
        uploaded: Arc::default(),
        last_upload_timeout: limits::LAST_EXPORT_TIMEOUT,
    };

    let unwritten = Arc::new(Mutex::new(gaps));
    let spool = Arc::new(Mutex::new(spool));
    let merger = EventMerger::default();
    let writer = AuditWriter {
        spool,
        unwritten,
        disk,
        merger,
        space,
        gateway,
        observer,
        losses: Arc::clone(&log.losses),
        checkpoints: Arc::clone(&log.checkpoints),
        changes_under_way: Arc::clone(&log.changes_under_way),
        taken_until: now,
        note,
        snapshots,
        clock,
        metrics,
        segment_closed,
    };
    Ok((Arc::new(log), AuditTasks { writer, events, uploader, earlier_runs, unstarted }, reader))
}

/// Reads the notes of earlier runs, and ends those that were killed. Returns the notes of the same gateway, and the lines
/// that mark the crashes in the log.
fn take_over(dir: &Path, new: &RunNote) -> std::io::Result<(Vec<RunNote>, Vec<SpoolLine>)> {
    let mut notes = RunNote::all_in(dir)?;
    let mut lines = Vec::new();
    for note in notes.iter_mut().filter(|note| note.ended_at.is_none()) {
        lines.extend(crash_lines(&note.gateway, note.saved, new.started_at));
        note.ended_at = Some(Period::including(note.saved, new.started_at).to);
        // If this fails, the next run marks the crash again.
        let _ = note.write(dir);
    }

    if let Some(since) = std::fs::read_to_string(dir.join(UNSAVED)).ok().and_then(|text| text.parse().ok()) {
        lines.extend(crash_lines(&new.gateway, Timestamp(since), new.started_at));
    }
    let _ = std::fs::remove_file(dir.join(UNSAVED));

    // A directory with the note of another gateway may be a copy, whose original is still counting.
    for foreign in notes.extract_if(.., |note| note.gateway != new.gateway) {
        let _ = foreign.remove(dir);
    }
    Ok((notes, lines))
}

/// A search finds a record only near its time, so these mark just the start of the gap. The marks have all of it.
fn crash_lines(gateway: &str, first_at: Timestamp, now: Timestamp) -> [SpoolLine; 2] {
    let last_at = first_at.after(MERGE_FOR).min(now).max(first_at);
    let gap = |kind| Gap { kind, cause: GapCause::Killed, first_at, last_at, records: 0 };
    [SegmentKind::Pulls, SegmentKind::Changes].map(|kind| gap(kind).line(gateway))
}

impl AuditTasks {
    /// Sets how long uploads may continue after the stop. Records that remain are uploaded after the next start.
    pub fn limit_last_upload(&mut self, timeout: Duration) {
        self.uploader.last_upload_timeout = timeout;
    }

    pub(crate) fn own_run(&self) -> &RunNote {
        &self.writer.note
    }

    pub(crate) fn files(&self) -> RunFiles {
        RunFiles { dir: self.uploader.dir.clone(), disk: self.uploader.disk.clone() }
    }

    /// Notified whenever all closed files have been uploaded.
    pub(crate) fn uploaded(&self) -> Arc<Notify> {
        Arc::clone(&self.uploader.uploaded)
    }

    /// Writes and uploads audit records until `stop` is cancelled, and then processes what is left. The last checkpoint
    /// has observed everything until the end of the run.
    pub(crate) async fn run(self, stop: CancellationToken) -> Checkpoint {
        let Self { writer, events, uploader, mut unstarted, .. } = self;
        unstarted.0.take();

        let written = CancellationToken::new();
        let writes = async {
            let last = writer.run(events, stop).await;
            written.cancel();
            last
        };
        tokio::join!(writes, uploader.run(written.clone())).0
    }
}

impl AuditWriter {
    async fn run(mut self, mut events: mpsc::Receiver<QueuedEvent>, stop: CancellationToken) -> Checkpoint {
        let mut ticks = tokio::time::interval(AUDIT_SYNC_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut batch = Vec::with_capacity(BATCH);
        let checkpoints = Arc::clone(&self.checkpoints);

        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => self.tick().await,
                () = stop.cancelled() => break,
                () = checkpoints.added.notified() => self.catch_up(&mut events).await,
                count = events.recv_many(&mut batch, BATCH) => {
                    // All senders were dropped.
                    if count == 0 {
                        break;
                    }
                    self.write(std::mem::take(&mut batch)).await;
                    // Pause unless the batch was full, so that records accumulate. Otherwise a busy gateway would wake
                    // a thread for every single record.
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
        self.close().await
    }

    pub(super) async fn write(&mut self, mut events: Vec<QueuedEvent>) {
        let pulls = events.iter_mut().filter_map(|event| match event {
            QueuedEvent::Pull(pull) => Some(&mut **pull),
            QueuedEvent::Change(_) | QueuedEvent::AccessChange(_) => None,
        });
        let snapshot = self.snapshots.current();
        self.observer.observe(&mut pulls.collect::<Vec<_>>(), &snapshot);
        events.retain_mut(|event| match event {
            QueuedEvent::Pull(pull) => pull.problem.take().is_none_or(|problem| problem.is_audited()),
            QueuedEvent::Change(_) | QueuedEvent::AccessChange(_) => true,
        });
        if let Some(last) = events.last() {
            self.taken_until = self.taken_until.max(last.at().before(QUEUEING));
        }

        let daily_max = self.space.daily_max();
        let record = |event: &QueuedEvent| record_of(event, &self.gateway, &snapshot);
        let mut lines: Vec<SpoolLine> =
            events.into_iter().filter_map(|event| self.merger.add(event, daily_max, record)).collect();
        if self.merger.is_due(self.clock.now()) {
            lines.extend(self.merger.take(record));
        }

        self.append(lines).await;
    }

    /// Writes what is queued or counted, and then answers the requests for a checkpoint.
    async fn catch_up(&mut self, events: &mut mpsc::Receiver<QueuedEvent>) {
        let requests = std::mem::take(&mut *self.checkpoints.waiting.lock());
        let now = self.clock.now();
        let queued = std::iter::from_fn(|| events.try_recv().ok()).take(AUDIT_QUEUE).collect();
        self.write(queued).await;
        self.taken_until = now.before(QUEUEING);

        let snapshot = self.snapshots.current();
        let lines = self.merger.take_counts(|event| record_of(event, &self.gateway, &snapshot));
        self.append(lines).await;
        self.mark(self.losses.take_all(self.clock.now())).await;

        if requests.iter().any(|request| request.purpose == Purpose::Upload) {
            self.with_spool(AuditSpool::close_files).await;
            self.segment_closed.notify_one();
        }
        let checkpoint = self.checkpoint();
        for request in requests {
            let dropped = if request.purpose == Purpose::Report { self.losses.take_unobserved() } else { None };
            (request.then)(Checkpoint { dropped, ..checkpoint });
        }
    }

    fn checkpoint(&self) -> Checkpoint {
        // The spool is locked only by a write that has stalled.
        let spool = self.spool.try_lock().filter(|_| !self.disk.is_stalled());
        let has_unwritten_pulls = self.unwritten.lock().iter().any(|line| line.kind == SegmentKind::Pulls);
        Checkpoint {
            observed: self.taken_until,
            saved: spool.as_ref().map(|spool| Saved { until: self.saved_until(), last_file: spool.last_file() }),
            position: spool.filter(|_| !has_unwritten_pulls).map(|spool| spool.end_of_pulls()),
            dropped: None,
        }
    }

    /// All records from before this time are in the files, or a gap stands for them.
    fn saved_until(&self) -> Timestamp {
        let unwritten = self.unwritten.lock().iter().map(|line| line.at.before(MERGE_FOR)).min();
        let in_memory = [self.merger.counting_since(), self.losses.since(), self.changes_under_way.since(), unwritten];
        in_memory.into_iter().flatten().fold(self.taken_until, Timestamp::min)
    }

    async fn mark(&mut self, gaps: Vec<Gap>) {
        let lines = gaps.into_iter().map(|gap| gap.line(&self.gateway)).collect();
        self.append(lines).await;
    }

    /// Writes the summary records for repeated events. If the same pull or configuration change occurs many times, its
    /// repeats are counted in memory, and get one audit record together.
    async fn write_merged(&mut self) {
        let snapshot = self.snapshots.current();
        let lines = self.merger.take(|event| record_of(event, &self.gateway, &snapshot));
        self.append(lines).await;
    }

    async fn append(&mut self, lines: Vec<SpoolLine>) {
        let waiting = self.unwritten.lock().len();
        let is_overflowing = waiting + lines.len() > AUDIT_QUEUE && self.disk.is_stalled();
        let vital_room = (2 * AUDIT_QUEUE).saturating_sub(waiting);
        let mut lines = if is_overflowing { keep_vital(lines, vital_room, &self.losses, &self.metrics) } else { lines };

        self.unwritten.lock().append(&mut lines);
        self.write_unwritten().await;
    }

    async fn write_unwritten(&mut self) {
        if self.unwritten.lock().is_empty() {
            return;
        }

        let unwritten = Arc::clone(&self.unwritten);
        let losses = Arc::clone(&self.losses);
        let metrics = self.metrics.clone();
        let write = self.with_spool(move |spool| {
            let lines = std::mem::take(&mut *unwritten.lock());
            let (refused, error) = spool.append(&lines);
            unwritten.lock().extend(keep_vital(refused, AUDIT_QUEUE, &losses, &metrics));
            error
        });

        if let Some(error) = write.await.flatten()
            && UNWRITTEN.allows()
        {
            warn!(%error, "audit records could not be written to the spool");
        }
    }

    /// Runs once a second. Syncs the current log files to disk, and closes those that are old enough for upload.
    pub(super) async fn tick(&mut self) {
        let now = self.clock.now();
        if self.merger.is_due(now) {
            self.write_merged().await;
        }

        self.mark(self.losses.take_due(now)).await;

        // Returns early if there is nothing to do. Otherwise an idle gateway would start a blocking task every second.
        let note = RunNote { saved: self.saved_until().max(self.note.started_at), ..self.note.clone() };
        if self.spool.try_lock().is_none_or(|spool| spool.is_idle(now) && note == self.note) {
            return;
        }

        self.note = note.clone();
        let tick = self.with_spool(move |spool| {
            let synced = spool.sync_and_note(&note);
            spool.close_due(now);
            (spool.take_closed(), synced)
        });
        if let Some((has_closed, synced)) = tick.await {
            if let Err(error) = synced {
                warn!(%error, "the audit log spool could not be synced to disk");
            }
            if has_closed {
                self.segment_closed.notify_one();
            }
        }
    }

    /// Writes the outstanding merged records, closes the current log files and wakes the upload task.
    pub(super) async fn close(&mut self) -> Checkpoint {
        self.write_merged().await;
        self.mark(self.losses.take_all(self.clock.now())).await;

        self.taken_until = self.clock.now().max(self.taken_until).after(Duration::from_millis(1));
        let note = RunNote { saved: self.saved_until(), ended_at: Some(self.taken_until), ..self.note.clone() };
        if let Some(Err(error)) = self.with_spool(move |spool| spool.close(&note)).await {
            warn!(%error, "the audit log spool could not be synced to disk");
        }

        self.segment_closed.notify_one();
        Checkpoint { dropped: self.losses.take_unobserved(), ..self.checkpoint() }
    }

    /// Returns `None` if the disk has stalled. The writer then carries on, because the usage statistics and changes of
    /// the configuration depend on it.
    async fn with_spool<T: Send + 'static>(
        &mut self,
        operation: impl FnOnce(&mut AuditSpool) -> T + Send + 'static,
    ) -> Option<T> {
        let spool = Arc::clone(&self.spool);
        self.disk.sync(0, move || operation(&mut spool.lock())).await.ok()
    }
}

/// Returns at most `room` of the vital lines, and counts all others as lost.
fn keep_vital(lines: Vec<SpoolLine>, room: usize, losses: &Losses, metrics: &RecordMetrics) -> Vec<SpoolLine> {
    let mut kept = Vec::new();
    for line in lines {
        if line.is_vital && kept.len() < room {
            kept.push(line);
        } else {
            losses.add(line.kind, GapCause::Disk, line.at);
            metrics.audit_dropped.add("disk", 1);
        }
    }
    kept
}

fn record_of(event: &QueuedEvent, gateway: &str, snapshot: &Snapshot) -> Record {
    match event {
        QueuedEvent::Pull(pull) => pull.line(gateway, resolve_names(snapshot, pull)),
        QueuedEvent::Change(change) | QueuedEvent::AccessChange(change) => change.clone().line(gateway),
    }
}

fn resolve_names<'a>(snapshot: &'a Snapshot, record: &PullRecord) -> ResolvedNames<'a> {
    let Some(view) = snapshot.registries.get(&record.pull.registry) else { return ResolvedNames::default() };
    let upstream = record.outcome.upstream.and_then(|id| view.upstream(id));
    let refused_at = record.outcome.refusal.as_ref().and_then(|refusal| view.upstream(refusal.upstream?));

    ResolvedNames {
        group: Some(view.registry.group).filter(|group| record.pull.is_visible_to(*group)),
        upstream: upstream.map(|view| view.upstream.settings.name.as_str()),
        host: refused_at.or(upstream).map(|view| &*view.host),
    }
}

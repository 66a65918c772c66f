//! The background task that reports a gateway's counts and marks.
//!
//! Once a minute it closes the audit files, waits briefly for their upload, and makes one write. An idle gateway does so
//! too, because nothing else tells the others that it has had nothing to record.

use std::collections::VecDeque;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::limits;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::records::marks::{MARK_EVERY, Marks};
use roadstead_proto::time::Timestamp;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::completeness::{Completeness, OwnRuns};
use super::earlier_run::{EarlierRun, ReportError};
use super::report_queue::ReportQueue;
use crate::audit::AuditTasks;
use crate::audit::checkpoint::{Checkpoint, Purpose, QUEUEING, Saved};
use crate::audit::queue::AuditLog;
use crate::audit::run_files::{RunFiles, index_in};
use crate::statistics::Statistics;
use crate::statistics::unsent::Batch;

/// How long the report of a minute waits for the upload of its files.
const UPLOAD_WAIT: Duration = Duration::from_secs(5);

pub struct ReporterServices {
    pub meta: Arc<dyn MetaStore>,
    pub statistics: Arc<Statistics>,
    pub log: Arc<AuditLog>,
    pub snapshots: Arc<Snapshots>,
    pub clock: Arc<dyn Clock>,
    pub region: RegionId,
}

pub struct Reporter {
    services: ReporterServices,
    completeness: Arc<Completeness>,
    files: RunFiles,
    uploads: Arc<Notify>,
    queue: ReportQueue,
    earlier_runs: Vec<EarlierRun>,
    /// The times that the upload mark reaches as the files are uploaded, oldest first.
    awaited: VecDeque<Saved>,
    uploaded: Timestamp,
    /// When the last report was made, by this gateway's clock.
    reported_at: Option<Timestamp>,
}

/// Whether a report without counts is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Urgency {
    Always,
    IfNews,
}

/// Until the metadata knows of an earlier run, the marks of the current one stand in for it.
fn held_back(marks: Marks, earlier_runs: &[EarlierRun]) -> Marks {
    let unknown = earlier_runs.iter().filter(|run| !run.is_known);
    let Some(since) = unknown.map(|run| run.settled.started_at).min() else { return marks };
    Marks { counted: marks.counted.min(since), uploaded: marks.uploaded.min(since), ..marks }
}

impl Reporter {
    pub fn new(services: ReporterServices, audit: &AuditTasks) -> Self {
        let own = audit.own_run();
        let new = Marks::new(own.gateway.clone(), services.region.clone(), own.run, own.started_at);
        let earlier_runs: Vec<_> =
            audit.earlier_runs.iter().map(|note| EarlierRun::new(note, services.region.clone())).collect();
        let marks = held_back(new, &earlier_runs);

        let earlier = earlier_runs.iter().map(|run| run.settled.clone()).collect();
        let completeness = Completeness {
            meta: Arc::clone(&services.meta),
            statistics: Arc::clone(&services.statistics),
            log: Arc::clone(&services.log),
            clock: Arc::clone(&services.clock),
            grace_period: services.snapshots.contact().grace_period(),
            own: OwnRuns { current: marks.clone(), earlier }.into(),
        };
        Self {
            services,
            completeness: Arc::new(completeness),
            files: audit.files(),
            uploads: audit.uploaded(),
            queue: ReportQueue::new(marks, audit.earlier_runs.iter().map(|note| note.run).collect()),
            earlier_runs,
            awaited: VecDeque::new(),
            uploaded: own.started_at,
            reported_at: None,
        }
    }

    pub fn completeness(&self) -> Arc<Completeness> {
        Arc::clone(&self.completeness)
    }

    /// Writes the audit log and reports until `stop` is cancelled. Then ends the log, and makes the last report.
    pub async fn run(mut self, audit: AuditTasks, stop: CancellationToken) {
        // The log outlasts the reports, which ask it for checkpoints.
        let reported = CancellationToken::new();
        let reports = async {
            self.report_until(&stop).await;
            reported.cancel();
        };
        let (last, ()) = tokio::join!(audit.run(reported.clone()), reports);

        if let Err(error) = self.report_end(last).await {
            debug!(error = &error as &dyn Error, "the last counts could not be reported; the next process does that");
        }
    }

    async fn report_until(&mut self, stop: &CancellationToken) {
        let mut next_minute = Instant::now() + MARK_EVERY;
        // The time of a report that is due even without counts.
        let mut due = Some(Instant::now());
        // The last file of the minute. Its upload is reported at once, also after an outage of the object store.
        let mut closed_file = None;

        loop {
            let urgency = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = sleep_until(next_minute) => {
                    next_minute = Instant::now() + MARK_EVERY;
                    closed_file = self.close_files().await;
                    due = Some(Instant::now() + UPLOAD_WAIT);
                    continue;
                }
                () = sleep_until(due.unwrap_or(next_minute)), if due.is_some() => Urgency::Always,
                () = self.services.statistics.unsent.demanded() => {
                    due = Some(Instant::now() + QUEUEING);
                    continue;
                }
                () = self.services.statistics.unsent.requested() => Urgency::IfNews,
                () = self.uploads.notified() => {
                    if self.has_uploaded(closed_file).await {
                        closed_file = None;
                        Urgency::Always
                    } else if self.earlier_runs.is_empty() {
                        continue;
                    } else {
                        Urgency::IfNews
                    }
                }
            };

            let flushes = self.services.statistics.unsent.take_flushes();
            let was_held_back = self.is_held_back();
            let result = self.report(urgency, stop).await;
            let has_succeeded = result.is_ok() && !self.is_held_back();
            self.services.statistics.unsent.answer(flushes, has_succeeded);

            if let Err(error) = result {
                debug!(%error, "the counts could not be sent to the metadata; retrying later");
            }
            if !has_succeeded {
                due = Some(Instant::now() + limits::WORK_RETRY_PAUSE);
            } else if was_held_back {
                due = Some(Instant::now());
            } else if urgency == Urgency::Always {
                self.services.statistics.unsent.meet_demand();
                due = None;
            }
        }
    }

    /// See [`held_back`].
    fn is_held_back(&self) -> bool {
        self.earlier_runs.iter().any(|run| !run.is_known)
    }

    /// Returns the index of the last closed file.
    async fn close_files(&mut self) -> Option<u64> {
        let saved = self.services.log.checkpoint(Purpose::Upload, |checkpoint| checkpoint.saved).await??;
        self.await_upload(saved);
        Some(saved.last_file)
    }

    fn await_upload(&mut self, saved: Saved) {
        self.awaited.pop_back_if(|earlier| earlier.last_file == saved.last_file);
        self.awaited.push_back(saved);
    }

    async fn has_uploaded(&mut self, file: Option<u64>) -> bool {
        let Some(file) = file else { return false };
        self.upload_mark().await;
        self.awaited.front().is_none_or(|next| next.last_file > file)
    }

    /// Advances the upload mark past the files that have left the spool, and returns it.
    async fn upload_mark(&mut self) -> Timestamp {
        let Ok(waiting) = self.files.waiting().await else { return self.queue.marks().uploaded };

        let oldest = waiting.iter().filter_map(|file| index_in(self.queue.marks().run, file)).min();
        while let Some(saved) = self.awaited.pop_front_if(|saved| oldest.is_none_or(|index| index > saved.last_file)) {
            self.uploaded = saved.until;
        }

        // The files of a version without marks have no other run to speak for them.
        let runs = self.earlier_runs.iter().map(|run| run.settled.run).chain([self.queue.marks().run]);
        let unclaimed = waiting.iter().filter(|file| runs.clone().all(|run| index_in(run, file).is_none()));
        unclaimed.map(|file| file.start()).fold(self.uploaded, Timestamp::min)
    }

    async fn report(&mut self, urgency: Urgency, stop: &CancellationToken) -> Result<(), MetaError> {
        // New counts are taken only once the earlier ones are confirmed, so that they add up during an outage.
        self.send_unless_stopped(stop).await?;

        let statistics = Arc::clone(&self.services.statistics);
        let take = move |checkpoint| (checkpoint, statistics.unsent.take());
        let Some((checkpoint, batch)) = self.services.log.checkpoint(Purpose::Report, take).await else {
            return Ok(());
        };

        let now = self.services.clock.now();
        let has_news = !batch.rows.is_empty() || batch.dropped.or(checkpoint.dropped).is_some();
        if urgency == Urgency::Always || has_news || self.reported_at.is_none_or(|at| now.distance(at) >= MARK_EVERY) {
            let next = self.marks_at(checkpoint, &batch).await;
            self.queue.push(next, &batch.rows, now);
            self.reported_at = Some(now);
            self.send_unless_stopped(stop).await?;
        }

        if let Some(Err(error)) = stop.run_until_cancelled(self.settle_earlier_runs()).await {
            debug!(error = &error as &dyn Error, "the records of the previous process are not complete yet");
        }
        Ok(())
    }

    async fn send_unless_stopped(&mut self, stop: &CancellationToken) -> Result<(), MetaError> {
        let sent = stop.run_until_cancelled(self.queue.send(&*self.services.meta)).await;
        sent.unwrap_or_else(|| Err(MetaError::Unavailable("the gateway is stopping".to_owned())))?;

        self.services.statistics.unsent.confirm();
        let reported_at = self.reported_at.unwrap_or(self.queue.marks().started_at);
        self.completeness.own.lock().current = Marks { reported_at, ..self.queue.marks().clone() };
        Ok(())
    }

    async fn marks_at(&mut self, checkpoint: Checkpoint, batch: &Batch) -> Marks {
        if let Some(saved) = checkpoint.saved {
            self.await_upload(saved);
        }

        let uploaded = self.upload_mark().await;
        let counted = checkpoint.observed.max(self.queue.marks().started_at);
        let mut next = Marks { counted, uploaded, position: checkpoint.position, ..self.queue.marks().clone() };
        for period in checkpoint.dropped.into_iter().chain(batch.dropped) {
            next.add_uncounted(period);
        }
        held_back(next, &self.earlier_runs)
    }

    /// Also removes the uploaded files that no run needs any more. All of this run's reports must be confirmed.
    async fn settle_earlier_runs(&mut self) -> Result<(), ReportError> {
        let mut index = 0;
        let mut result = Ok(());
        while let Some(run) = self.earlier_runs.get_mut(index) {
            match run.settle(&*self.services.meta, &self.files, self.services.snapshots.current()).await {
                Ok(true) => {
                    let settled = self.earlier_runs.remove(index).settled;
                    self.completeness.own.lock().earlier.retain(|run| run.run != settled.run);
                    continue;
                }
                Ok(false) => {}
                Err(error) => result = Err(error),
            }
            index += 1;
        }

        let own = self.queue.marks();
        let mut needed: Vec<_> = self.earlier_runs.iter().map(|run| (run.settled.run, 0)).collect();
        needed.extend(own.position.map(|position| (own.run, position.file)));
        self.files.remove_counted(needed).await?;
        result
    }

    async fn report_end(&mut self, last: Checkpoint) -> Result<(), ReportError> {
        let batch = self.services.statistics.unsent.take();
        let next = self.marks_at(last, &batch).await;
        let is_settled = next.uploaded >= last.observed;

        self.queue.push(Marks { ended_at: Some(last.observed), is_settled, ..next }, &batch.rows, last.observed);
        self.queue.send(&*self.services.meta).await?;
        if is_settled {
            self.files.remove_counted(self.earlier_runs.iter().map(|run| (run.settled.run, 0)).collect()).await?;
            self.files.forget(self.queue.marks().run).await?;
        }
        Ok(())
    }
}

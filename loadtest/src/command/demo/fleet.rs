//! Runs the demo's CI jobs, which really pull their images through the gateway.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::{StreamExt as _, stream};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use roadstead_loadtest::puller::{Access, ClientKind, Options, Session, SharedTally};

use super::catalogue::Published;
use super::company::Job;
use super::stand_ins::job_token;

/// CI jobs whose pulls are meant to fail. A rule denies the first image, and the tag of the second is mistyped.
const FAILING_JOBS: [(&str, &str); 2] =
    [("acme/data/reports", "library/node:16"), ("acme/search/api", "library/ruby:4.3")];

const JOBS_AT_ONCE: usize = 16;
const JOBS_PER_PROGRESS_LINE: usize = 100;
const PAUSE_BETWEEN_JOBS: Duration = Duration::from_secs(2);
/// How long a job that has to succeed is retried.
const RETRY_FOR: Duration = Duration::from_mins(1);

pub(super) struct Fleet {
    url: String,
    access: Access,
    jobs: Vec<Job>,
    next_job_id: AtomicUsize,
}

impl Fleet {
    pub(super) fn new(url: String, access: Access, jobs: Vec<Job>) -> Self {
        Self { url, access, jobs, next_job_id: AtomicUsize::new(1000) }
    }

    pub(super) async fn run_each_job(&self) -> anyhow::Result<()> {
        self.run_all(self.jobs.iter().collect()).await
    }

    pub(super) async fn run_jobs_using(&self, image: &Published) -> anyhow::Result<()> {
        self.run_all(self.jobs_using(image)).await
    }

    pub(super) async fn run_failing_jobs(&self) {
        for (project, image) in FAILING_JOBS {
            let _ = self.pull(project, image, ClientKind::Docker).await;
        }
    }

    /// Keeps running random jobs. Every other one uses `watched`, so that the visitor soon sees the effect of a recall.
    pub(super) async fn keep_running(&self, watched: &Published) -> ! {
        let mut random = StdRng::seed_from_u64(1);
        let choices = [self.jobs_using(watched), self.jobs.iter().collect()];
        loop {
            for jobs in &choices {
                tokio::time::sleep(PAUSE_BETWEEN_JOBS).await;
                // The error is ignored. Any job can fail once the visitor changes the demo's settings, and the web
                // interface shows such failures.
                let _ = self.run_job(jobs[random.random_range(0..jobs.len())], ClientKind::Docker).await;
            }
        }
    }

    fn jobs_using(&self, image: &Published) -> Vec<&Job> {
        self.jobs.iter().filter(|job| job.served(0) == image).collect()
    }

    /// Only the first job of each image downloads its layers. The others act like runners that already have them.
    async fn run_all(&self, jobs: Vec<&Job>) -> anyhow::Result<()> {
        let mut downloaded = BTreeSet::new();
        let mut runs = Vec::new();
        for job in jobs {
            let is_first = downloaded.insert(job.served(0).name());
            let client = if is_first { ClientKind::Containerd } else { ClientKind::Manifests };
            runs.push(self.run_with_retries(job, client));
        }

        let total = runs.len();
        let mut results = stream::iter(runs).buffer_unordered(JOBS_AT_ONCE).zip(stream::iter(1_usize..));
        while let Some((result, finished)) = results.next().await {
            result?;
            if finished.is_multiple_of(JOBS_PER_PROGRESS_LINE) {
                eprintln!("  {finished} of {total} have finished");
            }
        }
        Ok(())
    }

    /// On a busy machine, a pull can be refused because the check of its image has not finished in time.
    async fn run_with_retries(&self, job: &Job, client: ClientKind) -> anyhow::Result<()> {
        let mut first_failure = None;
        loop {
            let Err(error) = self.run_job(job, client).await else { return Ok(()) };
            if first_failure.get_or_insert_with(Instant::now).elapsed() >= RETRY_FOR {
                return Err(error);
            }
            tokio::time::sleep(PAUSE_BETWEEN_JOBS).await;
        }
    }

    async fn run_job(&self, job: &Job, client: ClientKind) -> anyhow::Result<()> {
        self.pull(&job.project, &job.requested().name(), client).await
    }

    async fn pull(&self, project: &str, image: &str, client: ClientKind) -> anyhow::Result<()> {
        let token = job_token(project, self.next_job_id.fetch_add(1, Ordering::Relaxed));
        let options = Options {
            access: Arc::new(self.access.with_login("gitlab-ci-token", &token)),
            tally: SharedTally::default(),
            client,
            verify: true,
            bandwidth: None,
            latency: Duration::ZERO,
        };

        let name = format!("{}/all/{image}", self.url).parse()?;
        Session::new(options, 0)
            .pull(&[name])
            .await
            .with_context(|| format!("a job of {project} cannot pull {image}"))?;
        Ok(())
    }
}

//! Runs the demo's CI jobs, which really pull their images through the gateway.

use std::convert::Infallible;
use std::iter::repeat_n;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use roadstead_loadtest::puller::{Access, ClientKind, Options, Session, SharedTally};
use roadstead_proto::clock::{Clock as _, SystemClock};

use super::history::Workload;
use super::jobs::{JOBS, Job};
use super::stand_ins::job_token;

/// CI jobs whose pulls are meant to fail. A rule denies the first image, and the tag of the second is mistyped.
const FAILING_JOBS: [(&str, &str); 2] =
    [("acme/data/reports", "all/library/node:16"), ("acme/shop/search", "all/library/golang:1.52")];

pub(super) struct Fleet {
    url: String,
    access: Access,
    last_job: usize,
}

impl Fleet {
    pub(super) fn new(url: String, access: Access) -> Self {
        Self { url, access, last_job: 1000 }
    }

    pub(super) async fn run_each_job(&mut self) -> anyhow::Result<()> {
        for job in &JOBS {
            self.run_job(job).await?;
        }
        Ok(())
    }

    pub(super) async fn run_failing_jobs(&mut self) {
        for (project, image) in FAILING_JOBS {
            let _ = self.pull(project, image).await;
        }
    }

    /// Continues the simulated history with real pulls, at the same rate and with the same mix of jobs.
    pub(super) async fn keep_running(&mut self, workload: Workload) -> Infallible {
        let mut random = StdRng::seed_from_u64(1);
        let by_share: Vec<&Job> = JOBS.iter().flat_map(|job| repeat_n(job, job.share as usize)).collect();
        loop {
            let mean_seconds = 3600.0 / workload.pulls_per_hour(SystemClock.now());
            tokio::time::sleep(Duration::from_secs_f64(mean_seconds * random.random_range(0.0..2.0))).await;
            // The error is ignored. Any job can fail once the user changes the demo's settings, and the web interface
            // shows such failures.
            let _ = self.run_job(by_share[random.random_range(0..by_share.len())]).await;
        }
    }

    async fn run_job(&mut self, job: &Job) -> anyhow::Result<()> {
        self.pull(job.project, &format!("{}/{}", job.registry().prefix, job.requested().name())).await
    }

    async fn pull(&mut self, project: &str, image: &str) -> anyhow::Result<()> {
        self.last_job += 1;
        let options = Options {
            access: Arc::new(self.access.with_login("gitlab-ci-token", &job_token(project, self.last_job))),
            tally: SharedTally::default(),
            client: ClientKind::Docker,
            verify: true,
            bandwidth: None,
            latency: Duration::ZERO,
        };

        let name = format!("{}/{image}", self.url).parse()?;
        Session::new(options, 0).pull(&[name]).await.with_context(|| format!("a job of {project} cannot pull {image}"))
    }
}

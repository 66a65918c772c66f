//! The CI jobs of the demo.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use roadstead_loadtest::puller::{Access, ClientKind, Options, Session, SharedTally};

use super::gitlab::job_token;

/// The CI jobs of the demo. Each is a GitLab project and the image that its job pulls.
const JOBS: [(&str, &str); 13] = [
    ("shop/checkout", "all/library/python:3.13"),
    ("shop/checkout", "all/library/postgres:17"),
    ("shop/search", "all/library/golang:1.25"),
    ("shop/web", "all/dhi.io/node:22"),
    ("shop/web", "all/library/nginx:1.29"),
    ("data/etl", "all/library/python:3.13"),
    ("data/etl", "all/library/postgres:13"),
    ("data/forecast", "all/library/python:3.13"),
    ("data/dashboards", "all/library/node:22"),
    ("data/dashboards", "all/quay.io/prometheus/prometheus:v3.5.0"),
    ("payments/ledger", "payments_all/payments/ledger:2.4.1"),
    ("payments/ledger", "payments_all/dhi.io/postgres:17"),
    ("payments/api", "payments_all/library/golang:1.25"),
];

/// CI jobs whose pulls are meant to fail. A rule denies the first image, and the tag of the second is mistyped.
const FAILING_JOBS: [(&str, &str); 2] =
    [("data/reports", "all/library/node:16"), ("shop/search", "all/library/golang:1.52")];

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
        for job in JOBS {
            self.run_job(job).await?;
        }
        Ok(())
    }

    pub(super) async fn run_failing_jobs(&mut self) {
        for job in FAILING_JOBS {
            let _ = self.run_job(job).await;
        }
    }

    /// Runs about one job a second, like the simulated fleet at its peak.
    pub(super) async fn keep_running(&mut self) -> Infallible {
        let mut random = StdRng::seed_from_u64(1);
        loop {
            tokio::time::sleep(Duration::from_millis(random.random_range(0..2000))).await;
            let jobs = if random.random_ratio(1, 200) { &FAILING_JOBS[..] } else { &JOBS };
            // The error is ignored. Any job can fail once the user changes the demo's settings, and the web interface
            // shows such failures.
            let _ = self.run_job(jobs[random.random_range(0..jobs.len())]).await;
        }
    }

    async fn run_job(&mut self, (project, image): (&str, &str)) -> anyhow::Result<()> {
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

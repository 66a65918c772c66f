//! The CI jobs of the demo's company. Both the live fleet and the simulated history are derived from this table.

use super::upstreams::{
    GOLANG, HARDENED_NODE, HARDENED_POSTGRES, HARDENED_PYTHON, LEDGER, NGINX, NODE, POSTGRES, POSTGRES_13, PROMETHEUS,
    PYTHON, Published,
};

/// A virtual registry of `configuration.toml`.
#[derive(Clone, Copy)]
pub(super) struct Registry {
    pub(super) id: u64,
    pub(super) prefix: &'static str,
}

const DEFAULT: Registry = Registry { id: 1, prefix: "all" };
const PAYMENTS: Registry = Registry { id: 2, prefix: "payments_all" };

/// How and when a job moved to a hardened image.
#[derive(Clone, Copy)]
enum Migration {
    NotYet,
    /// The team changed the image in its pipeline.
    Edited {
        to: Published,
        days_ago: u64,
    },
    /// The pipeline is unchanged, and a `replace` rule in `configuration.toml` serves the hardened image.
    Replaced {
        to: Published,
        days_ago: u64,
    },
}

pub(super) struct Job {
    /// The path of its GitLab project.
    pub(super) project: &'static str,
    /// Its share of all pulls, in per cent.
    pub(super) share: u32,
    image: Published,
    migration: Migration,
}

pub(super) static JOBS: [Job; 16] = [
    Job::new("acme/shop/checkout", 11, PYTHON, Migration::Replaced { to: HARDENED_PYTHON, days_ago: 31 }),
    Job::new("acme/shop/checkout", 7, POSTGRES, Migration::Edited { to: HARDENED_POSTGRES, days_ago: 9 }),
    Job::new("acme/shop/search", 8, GOLANG, Migration::NotYet),
    Job::new("acme/shop/search", 4, PYTHON, Migration::Replaced { to: HARDENED_PYTHON, days_ago: 31 }),
    Job::new("acme/shop/web", 10, NODE, Migration::Edited { to: HARDENED_NODE, days_ago: 50 }),
    Job::new("acme/shop/web", 6, NGINX, Migration::NotYet),
    Job::new("acme/data/etl", 12, PYTHON, Migration::NotYet),
    Job::new("acme/data/etl", 4, POSTGRES_13, Migration::NotYet),
    Job::new("acme/data/ingest", 3, GOLANG, Migration::NotYet),
    Job::new("acme/data/forecast", 6, PYTHON, Migration::Edited { to: HARDENED_PYTHON, days_ago: 18 }),
    Job::new("acme/analytics/dashboards", 7, NODE, Migration::NotYet),
    Job::new("acme/analytics/dashboards", 3, POSTGRES, Migration::NotYet),
    Job::new("acme/analytics/dashboards", 3, PROMETHEUS, Migration::NotYet),
    Job::new("acme/payments/ledger", 7, LEDGER, Migration::NotYet),
    Job::new("acme/payments/ledger", 5, POSTGRES, Migration::Edited { to: HARDENED_POSTGRES, days_ago: 66 }),
    Job::new("acme/payments/api", 4, POSTGRES, Migration::Edited { to: HARDENED_POSTGRES, days_ago: 41 }),
];

impl Job {
    const fn new(project: &'static str, share: u32, image: Published, migration: Migration) -> Self {
        Self { project, share, image, migration }
    }

    pub(super) fn registry(&self) -> Registry {
        if self.project.starts_with("acme/payments/") { PAYMENTS } else { DEFAULT }
    }

    /// The image that the job's pipeline names today.
    pub(super) fn requested(&self) -> Published {
        match self.migration {
            Migration::Edited { to, .. } => to,
            Migration::NotYet | Migration::Replaced { .. } => self.image,
        }
    }

    /// The image that the job was served this many days ago.
    pub(super) fn served(&self, age_in_days: u64) -> Published {
        match self.migration {
            Migration::Edited { to, days_ago } | Migration::Replaced { to, days_ago } if age_in_days < days_ago => to,
            _ => self.image,
        }
    }
}

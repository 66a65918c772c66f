//! The load driver: pulls as containerd does, with many concurrent clients, in its own process.

use roadstead_testkit::Signal;
use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use roadstead_testkit::{Process, wait_until};

#[derive(Debug)]
pub(crate) struct Load {
    process: Process,
}

/// The result of a load.
#[derive(Debug)]
pub(crate) struct Report {
    /// Completed pulls.
    pub(crate) pulls: u64,
    pub(crate) seconds: f64,
    /// Bodies that were interrupted and resumed.
    pub(crate) resumed: u64,
    /// Median duration of a pull.
    pub(crate) median: Duration,
    /// Duration of the slowest pull.
    pub(crate) slowest: Duration,
    /// Number of failed pulls by reason.
    pub(crate) failures: BTreeMap<String, u64>,
}

impl Load {
    pub(crate) fn new(process: Process) -> Self {
        Self { process }
    }

    /// Stops the load after the running pulls.
    pub(crate) fn interrupt(&self) {
        self.process.signal(Signal::INT);
    }

    /// Waits until the load has ended.
    pub(crate) async fn report(mut self, timeout: Duration) -> Report {
        wait_until("the load ends", timeout, async || !self.process.is_running()).await;
        let text = self.process.ended().output();
        let line = text
            .lines()
            .rev()
            .find(|line| line.starts_with('{'))
            .unwrap_or_else(|| panic!("the load printed no report:\n{text}"));
        let report: Value = serde_json::from_str(line).unwrap();
        let report = &report["loads"][0]["servers"][0];
        let failures = report["failures"].as_object().unwrap().iter();
        Report {
            pulls: report["completed"].as_u64().unwrap(),
            seconds: report["seconds"].as_f64().unwrap(),
            resumed: report["retries"].as_u64().unwrap(),
            median: Duration::from_secs_f64(report["latency_ms"]["p50"].as_f64().unwrap_or(0.0) / 1e3),
            slowest: Duration::from_secs_f64(report["latency_ms"]["max"].as_f64().unwrap_or(0.0) / 1e3),
            failures: failures.map(|(reason, count)| (reason.clone(), count.as_u64().unwrap())).collect(),
        }
    }
}

impl Report {
    /// Panics if a pull failed.
    pub(crate) fn assert_no_failure(&self, description: &str) {
        assert!(self.failures.is_empty(), "{description}: pulls failed: {:#?}", self.failures);
        assert!(self.pulls > 0, "{description}: no pull was completed");
    }
}

//! The metrics of downloads of blobs.

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Meter, UpDownCounter};

use super::counters::{COMMON_FAULTS, GaugeGuard, counter_by, up_down_counter};
use crate::metrics::load::{InFlightGuard, Load};

const DOWNLOAD_OUTCOMES: &[&str] = &["stored", "not_stored", "handed_over", "stalled", "lease_lost", "abandoned"];
const FOLLOW_OUTCOMES: &[&str] = &["began", "ended", "handed_over", "broke", "unreachable"];

#[derive(Debug, Clone)]
pub struct DownloadMetrics {
    downloads: Counter<u64>,
    downloads_running: UpDownCounter<i64>,
    download_resumes: Counter<u64>,
    followed: Counter<u64>,
    unrecorded: UpDownCounter<i64>,
    load: Load,
}

/// A running download of a blob. It is counted when it ends, with any outcome.
#[derive(Debug)]
pub struct DownloadRunning {
    metrics: DownloadMetrics,
    _running: InFlightGuard,
    outcome: &'static str,
}

impl DownloadRunning {
    /// Sets the outcome and ends the download.
    pub fn ended(mut self, outcome: &'static str) {
        self.outcome = outcome;
    }
}

impl Drop for DownloadRunning {
    fn drop(&mut self) {
        self.metrics.downloads_running.add(-1, &[]);
        self.metrics.downloads.add(1, &[KeyValue::new("outcome", self.outcome)]);
    }
}

impl DownloadMetrics {
    pub fn new(meter: &Meter, load: Load) -> Self {
        let running = |name, help| up_down_counter(meter, name, help);
        Self {
            downloads: counter_by(
                meter,
                "roadstead_downloads",
                "Finished downloads of blobs, by outcome",
                "outcome",
                DOWNLOAD_OUTCOMES,
            ),
            downloads_running: running("roadstead_downloads_running", "Running downloads of blobs"),
            download_resumes: counter_by(
                meter,
                "roadstead_download_resumes",
                "Interrupted downloads of blobs that were resumed, by reason",
                "reason",
                COMMON_FAULTS,
            ),
            followed: counter_by(
                meter,
                "roadstead_downloads_followed",
                "Downloads that followed another gateway, by event: the start and each outcome",
                "outcome",
                FOLLOW_OUTCOMES,
            ),
            unrecorded: running(
                "roadstead_unrecorded",
                "Results that are not recorded in the metadata yet: running downloads and pending records",
            ),
            load,
        }
    }

    /// Counts a download or pending record until it is recorded in the metadata. A killed process would lose it.
    pub fn unrecorded(&self) -> GaugeGuard {
        GaugeGuard::by(&self.unrecorded)
    }

    /// Counts a download of a blob until it ends.
    pub fn download_began(&self) -> DownloadRunning {
        self.downloads_running.add(1, &[]);
        DownloadRunning { metrics: self.clone(), _running: self.load.download(), outcome: "abandoned" }
    }

    /// Counts an event of following another gateway's download: its begin, or its outcome.
    pub fn followed(&self, outcome: &'static str) {
        self.followed.add(1, &[KeyValue::new("outcome", outcome)]);
    }

    /// Counts a download that broke off and is resumed.
    pub fn download_resumed(&self, reason: &'static str) {
        self.download_resumes.add(1, &[KeyValue::new("reason", reason)]);
    }
}

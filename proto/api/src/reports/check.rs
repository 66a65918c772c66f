use roadstead_proto::limits;
use roadstead_proto::records::checks::{self, CheckPriority, CheckRun, DueRuns};
use roadstead_proto::text::{counted, list};
use roadstead_proto::time::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// The state of one check of one digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckResult {
    /// The name of the check. One that is inherited from the group `default` is named like `default/signed`.
    pub check: String,
    /// The full name of the image.
    pub name: String,
    /// A tag that has pointed to the digest; null if none is known.
    pub tag: Option<String>,
    /// The digest.
    pub digest: String,
    /// The result of the last run.
    pub state: CheckState,
    /// Whether any run has passed. The digest is then served despite later failures.
    pub has_passed: bool,
    /// The tags that serve the digest despite the failed check, because it has no findings beyond those of their
    /// baseline.
    pub accepted_for: Vec<String>,
    /// The names of the worker tokens that reported the results because of which the digest is served. A worker of the
    /// group `default` is named like `default/signer` in the other groups.
    pub passed_by: Vec<String>,
    /// When the last run finished, or when the check was requested if no run has finished.
    pub at: Time,
    /// The end of the program's output. Lists include only the last line.
    pub output: String,
    /// The number of findings; null if the check reports none.
    pub findings: Option<u32>,
    /// The most severe of the findings that block the digest.
    pub blocking: Vec<Finding>,
    /// The total number of blocking findings.
    pub blocking_count: u32,
    /// For the scan of an image with several platforms: the one whose failure is shown.
    pub failed_platform: Option<String>,
}

names! {
    /// The state of a check for one digest.
    CheckState {
        /// No worker has claimed the check yet.
        Waiting = "waiting",
        /// The first run is in progress.
        Running = "running",
        /// The last run failed, and will be retried.
        Failed = "failed",
        /// The scan failed, but the digest is tolerated because it is not a regression. No person has reviewed it.
        Accepted = "accepted",
        /// The last run passed.
        Passed = "passed",
    }
}

names! {
    /// How severe a finding is.
    Severity from checks::Severity {
        /// The scanner did not report a severity.
        Unknown = "unknown",
        /// A CVSS score below 4.
        Low = "low",
        /// A CVSS score of at least 4, but below 7.
        Medium = "medium",
        /// A CVSS score of at least 7, but below 9.
        High = "high",
        /// A CVSS score of 9 or higher.
        Critical = "critical",
    }
}

/// A vulnerability, or another problem that a scan has reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The ID of the finding, such as `CVE-2027-1234`.
    #[schemars(length(max = checks::FINDING_MAX))]
    pub id: String,
    /// The severity of the finding.
    pub severity: Severity,
}

/// A finding in a worker's report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum ReportedFinding {
    /// The ID of a finding whose severity is unknown.
    Id(#[schemars(length(max = checks::FINDING_MAX))] String),
    /// A finding with its severity.
    Rated(Finding),
}

/// Filters the list of checks.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct CheckFilter {
    /// Only the digests whose pass relies on the worker token with this name. The token may have been revoked.
    #[schemars(length(max = limits::NAME_MAX))]
    pub worker: Option<String>,
}

/// The queue of a check that a rule requires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckQueue {
    /// The name of the check. One that is inherited from the group `default` is named like `default/signed`.
    pub check: String,
    /// The digests that pulls are waiting for, because they are refused or get an older image.
    pub awaited: QueuedChecks,
    /// The other digests that still need the check, such as images in use before a rule takes effect.
    pub background: QueuedChecks,
    /// The digests that are due for a periodic recheck.
    pub repeats: QueuedChecks,
    /// When a worker was last seen; null if never. An idle worker is recorded every two minutes.
    pub worker_active_at: Option<Time>,
}

/// Digests that are due for a check, and that no worker has claimed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueuedChecks {
    /// The number of digests. Counting stops at 100,000.
    pub count: u64,
    /// When the oldest digest became due; null if there are none.
    pub since: Option<Time>,
}

/// Selects the results to void. At least one field is required. In the group `default`, this includes the results that
/// its workers have reported for other groups.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct VoidChecks {
    /// Only the results of the worker token with this name. The token may have been revoked.
    #[schemars(length(max = limits::NAME_MAX))]
    pub worker: Option<String>,
    /// Only the results of this check.
    #[schemars(length(max = 48))]
    pub check: Option<String>,
}

/// The effect of voiding results.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VoidedChecks {
    /// The number of checks that were queued again.
    pub requeued: u64,
    /// How many of the requeued checks had passed before. Their digests are not served until they pass again.
    pub passes: u64,
}

/// A request for the next digest to check.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CheckClaim {
    /// The check that the worker token was created for.
    #[schemars(length(max = 40))]
    pub check: String,
    /// Whether the worker reports findings. It is then given the platforms of an image instead of its index.
    #[serde(default)]
    pub reports_findings: bool,
}

/// A digest for a worker to check. It is reassigned to another worker after 30 seconds without a heartbeat.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct CheckTask {
    /// The full name of the image.
    pub name: String,
    /// The digest.
    pub digest: String,
    /// The reference that the worker pulls, without Roadstead's host.
    pub reference: String,
    /// The password for that pull. It is valid for an hour, and cannot be used with the management API.
    pub password: String,
    /// For a worker of all groups: identifies the queue that has the digest. Heartbeats and the report must repeat it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
}

/// Reports that a worker is still checking the digest that it has claimed.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CheckHeartbeat {
    /// The full name of the image.
    pub name: String,
    /// The digest.
    pub digest: String,
    /// The `queue` of the claimed digest, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
}

/// The result for the digest that a worker has claimed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct CheckReport {
    /// The full name of the image.
    pub name: String,
    /// The digest.
    pub digest: String,
    /// The `queue` of the claimed digest, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// Whether the digest has passed.
    pub has_passed: bool,
    /// The end of the program's output.
    #[serde(default)]
    #[schemars(length(max = checks::OUTPUT_MAX))]
    pub output: String,
    /// All findings of a completed scan. The 1,000 most severe ones are kept. Omit this unless the check is a
    /// scan, because an index that is reported with findings gets no result. Its platforms are queued instead.
    pub findings: Option<Vec<ReportedFinding>>,
    /// Seconds until the digest is rechecked if it is still in use; at most 30 days. Default: one day.
    pub again_in_seconds: Option<u32>,
}

impl From<checks::Finding> for Finding {
    fn from(finding: checks::Finding) -> Self {
        Self { severity: finding.severity.into(), id: finding.id }
    }
}

impl From<Finding> for checks::Finding {
    fn from(Finding { id, severity }: Finding) -> Self {
        Self { id, severity: severity.into() }
    }
}

impl From<ReportedFinding> for Finding {
    fn from(reported: ReportedFinding) -> Self {
        match reported {
            ReportedFinding::Id(id) => Self { id, severity: Severity::Unknown },
            ReportedFinding::Rated(finding) => finding,
        }
    }
}

impl From<DueRuns> for QueuedChecks {
    fn from(DueRuns { count, since }: DueRuns) -> Self {
        Self { count, since: since.map(Into::into) }
    }
}

impl CheckQueue {
    pub fn new(check: String, queue: &checks::CheckQueue) -> Self {
        Self {
            check,
            awaited: queue.awaited().into(),
            background: queue.due(CheckPriority::Background).into(),
            repeats: queue.due(CheckPriority::Repeat).into(),
            worker_active_at: queue.worker_seen_at.map(Into::into),
        }
    }
}

impl CheckResult {
    pub fn new(run: CheckRun, now: Timestamp) -> Self {
        let state = if run.acceptance.is_some() {
            CheckState::Accepted
        } else if run.failures > 0 {
            CheckState::Failed
        } else if run.has_passed() {
            CheckState::Passed
        } else if run.is_running(now) {
            CheckState::Running
        } else {
            CheckState::Waiting
        };

        let has_passed = run.has_passed();
        let passed_by = run.passing_workers().to_vec();
        let failed_platform = run.failed_platform().map(str::to_owned);
        let blocking = run.blocking.unwrap_or_default();
        Self {
            check: run.check.to_string(),
            name: run.name.into(),
            tag: run.tag.as_ref().map(ToString::to_string),
            digest: run.digest.to_string(),
            state,
            has_passed,
            accepted_for: run.acceptance.unwrap_or_default().tags.iter().map(ToString::to_string).collect(),
            passed_by,
            at: run.checked_at.map_or(run.queued_at, |checked_at| checked_at.max(run.queued_at)).into(),
            output: run.output,
            findings: run.scan.map(|scan| scan.findings),
            blocking: blocking.worst.into_iter().map(Into::into).collect(),
            blocking_count: blocking.total,
            failed_platform,
        }
    }

    /// The state in words, such as `failed after a pass, with 3 findings`.
    pub fn summary(&self) -> String {
        let state = match self.state {
            CheckState::Failed if self.has_passed => "failed after passing".to_owned(),
            CheckState::Accepted if self.accepted_for.is_empty() => "tolerated by digest (no new findings)".to_owned(),
            CheckState::Accepted => {
                let noun = if self.accepted_for.len() == 1 { "tag" } else { "tags" };
                format!("tolerated for {noun} {} (no new findings)", list(&self.accepted_for))
            }
            state => state.to_string(),
        };
        match self.findings {
            Some(count) => format!("{state}, with {}", counted(u64::from(count), "finding")),
            None => state,
        }
    }

    /// Names the findings that block the digest. `None` if there are none.
    pub fn blocked_by(&self) -> Option<String> {
        let worst = self.blocking.iter().cloned().map(Into::into).collect();
        let summary = checks::FindingsSummary { worst, total: self.blocking_count };
        let platform = self.failed_platform.as_ref().map(|platform| format!(" on {platform}")).unwrap_or_default();
        (summary.total > 0).then(|| format!("{summary}{platform}"))
    }
}

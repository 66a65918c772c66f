use roadstead_proto::records::checks::{self, CheckRun};
use roadstead_proto::time::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// The state of one check of one digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckResult {
    /// The name of the check.
    pub check: String,
    /// The full name of the image.
    pub name: String,
    /// A tag that has led to the digest; null if none is known.
    pub tag: Option<String>,
    /// The digest.
    pub digest: String,
    /// The result of the last run.
    pub state: CheckState,
    /// Whether any run has passed. The digest is then served despite later failures.
    pub has_passed: bool,
    /// When the last run ended, or else when the check was requested.
    pub at: Time,
    /// The end of the program's output. Lists have only its last line.
    pub output: String,
    /// The number of findings; null if the check reports none.
    pub findings: Option<u32>,
}

names! {
    /// How far a check of a digest is.
    CheckState {
        /// No worker has taken it.
        Waiting = "waiting",
        /// Its first run has begun.
        Running = "running",
        /// The last run has failed. It is repeated.
        Failed = "failed",
        /// The last run has passed.
        Passed = "passed",
    }
}

/// Asks for the next digest of a check.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CheckClaim {
    /// The check of the worker's token.
    #[schemars(length(max = 40))]
    pub check: String,
}

/// A digest that a worker is to check. Another worker gets it after 30 seconds without a report.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct CheckTask {
    /// The full name of the image.
    pub name: String,
    /// The digest.
    pub digest: String,
    /// The reference by which the worker pulls it, without Roadstead's host.
    pub reference: String,
    /// The password for that pull. It is valid for an hour, and not for the API.
    pub password: String,
}

/// What a worker says about its digest.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct CheckReport {
    /// The full name of the image.
    pub name: String,
    /// The digest.
    pub digest: String,
    /// The result; null while the program runs.
    pub has_passed: Option<bool>,
    /// The end of the program's output.
    #[serde(default)]
    #[schemars(length(max = checks::OUTPUT_MAX))]
    pub output: String,
    /// The rule IDs of the program's report. The first 1,000 are kept.
    #[schemars(inner(length(max = checks::FINDING_MAX)))]
    pub findings: Option<Vec<String>>,
    /// When the digest is checked again if it is in use. Default: in a day.
    pub again_in_seconds: Option<u32>,
}

impl CheckResult {
    pub fn new(run: CheckRun, now: Timestamp) -> Self {
        let state = match run.checked_at {
            0 if run.is_running(now) => CheckState::Running,
            0 => CheckState::Waiting,
            _ if run.failures > 0 => CheckState::Failed,
            _ => CheckState::Passed,
        };

        let CheckRun { check, name, tag, digest, has_passed, output, findings, .. } = run;
        let tag = if tag.is_empty() { None } else { Some(tag) };
        let at = Timestamp(run.checked_at.max(run.queued_at)).into();
        Self { check, name, tag, digest, state, has_passed, at, output, findings }
    }

    /// The state in words, such as `failed after a pass, with 3 findings`.
    pub fn summary(&self) -> String {
        let after = if self.has_passed && self.state == CheckState::Failed { " after a pass" } else { "" };
        let findings = match self.findings {
            Some(count) => format!(", with {}", roadstead_proto::text::counted(u64::from(count), "finding")),
            None => String::new(),
        };
        format!("{}{after}{findings}", self.state)
    }
}

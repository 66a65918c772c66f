use std::collections::BTreeMap;

use roadstead_proto::configuration::cleanup_policy as domain;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Time;
use crate::spec::{FieldError, Spec, invalid};

/// A cleanup policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CleanupPolicy {
    /// The group.
    pub group_id: u64,
    /// Whether it is enabled.
    pub enabled: bool,
    /// Days that an entry is kept after its last download.
    pub keep_n_days_after_download: u16,
    /// Days between runs.
    pub cadence: u16,
    /// Whether its success is recorded in the audit log.
    pub notify_on_success: bool,
    /// Whether its failure is recorded in the audit log.
    pub notify_on_failure: bool,
    /// When it runs next; null while it is disabled.
    pub next_run_at: Option<Time>,
    /// When the last run ended; null if none did.
    pub last_run_at: Option<Time>,
    /// Bytes that the last run deleted.
    pub last_run_deleted_size: u64,
    /// Entries that the last run deleted.
    pub last_run_deleted_entries_count: u64,
    /// The last run by kind of registry.
    pub last_run_detailed_metrics: BTreeMap<String, CleanupRun>,
    /// Its status.
    pub status: CleanupStatus,
    /// Why the last run failed, if it did.
    pub failure_message: Option<String>,
    /// When it was created.
    pub created_at: Time,
    /// When it last changed.
    pub updated_at: Time,
}

/// The result of a cleanup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CleanupRun {
    /// Number of deleted entries.
    pub deleted_entries_count: u64,
    /// Their size in bytes.
    pub deleted_size: u64,
}

names! {
    /// Status of a cleanup policy.
    CleanupStatus from domain::CleanupStatus {
        /// It waits for the next run, or is disabled.
        Scheduled = "scheduled",
        /// A run is in progress.
        Running = "running",
        /// The last run failed.
        Failed = "failed",
    }
}

/// The settings of a cleanup policy.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct CleanupPolicySpec {
    /// Whether it is enabled.
    pub enabled: Option<bool>,
    /// Days that an entry is kept after its last download: 1 to 365. Default: 30.
    pub keep_n_days_after_download: Option<i64>,
    /// Days between runs: 1, 7, 14, 30 or 90. Default: 7.
    pub cadence: Option<i64>,
    /// Whether its success is recorded in the audit log.
    pub notify_on_success: Option<bool>,
    /// Whether its failure is recorded in the audit log.
    pub notify_on_failure: Option<bool>,
}

impl CleanupPolicySpec {
    pub fn keep(&self) -> Result<Option<domain::KeepDays>, FieldError> {
        let days = self.keep_n_days_after_download.map(at_least_zero);
        days.map(domain::KeepDays::new).transpose().map_err(invalid("keep_n_days_after_download"))
    }

    pub fn cadence(&self) -> Result<Option<domain::Cadence>, FieldError> {
        self.cadence.map(at_least_zero).map(domain::Cadence::new).transpose().map_err(invalid("cadence"))
    }

    /// The settings of a new policy.
    pub fn settings(&self) -> Result<domain::CleanupSettings, FieldError> {
        let defaults = domain::CleanupSettings::default();
        Ok(domain::CleanupSettings {
            enabled: self.enabled.unwrap_or(defaults.enabled),
            keep: self.keep()?.unwrap_or(defaults.keep),
            cadence: self.cadence()?.unwrap_or(defaults.cadence),
            notify_on_success: self.notify_on_success.unwrap_or(defaults.notify_on_success),
            notify_on_failure: self.notify_on_failure.unwrap_or(defaults.notify_on_failure),
        })
    }
}

/// Zero days are refused too, with a reason that names the valid values.
fn at_least_zero(days: i64) -> u64 {
    u64::try_from(days).unwrap_or(0)
}

impl Spec for CleanupPolicySpec {
    fn example() -> Value {
        json!({})
    }

    fn stored(&self) -> Result<Value, FieldError> {
        let settings = self.settings()?;
        Ok(json!(Self {
            enabled: Some(settings.enabled),
            keep_n_days_after_download: Some(settings.keep.days().into()),
            cadence: Some(settings.cadence.days().into()),
            notify_on_success: Some(settings.notify_on_success),
            notify_on_failure: Some(settings.notify_on_failure),
        }))
    }
}

impl From<&domain::CleanupPolicy> for CleanupPolicy {
    fn from(policy: &domain::CleanupPolicy) -> Self {
        let domain::CleanupSettings { enabled, keep, cadence, notify_on_success, notify_on_failure } = policy.settings;
        let last = policy.last_run.as_ref();
        let (deleted_entries_count, deleted_size) = last.map_or((0, 0), |run| (run.deleted_entries, run.deleted_bytes));
        let by_kind = last.map(|_| ("container".to_owned(), CleanupRun { deleted_entries_count, deleted_size }));
        Self {
            group_id: policy.group.0,
            enabled,
            keep_n_days_after_download: keep.days(),
            cadence: cadence.days(),
            notify_on_success,
            notify_on_failure,
            next_run_at: policy.next_run_at.map(Time::from),
            last_run_at: last.map(|run| run.at.into()),
            last_run_deleted_size: deleted_size,
            last_run_deleted_entries_count: deleted_entries_count,
            last_run_detailed_metrics: by_kind.into_iter().collect(),
            status: policy.status().into(),
            failure_message: last.and_then(|run| run.failure.clone()),
            created_at: policy.created_at.into(),
            updated_at: policy.updated_at.into(),
        }
    }
}

use std::collections::BTreeMap;

use roadstead_proto::configuration::cleanup_policy as domain;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Time;
use crate::spec::{FieldError, Spec, invalid};

/// A group's cleanup policy, which regularly deletes cached images that have not been used for a set number of days.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CleanupPolicy {
    /// The ID of the group that the policy applies to.
    pub group_id: u64,
    /// Whether the cleanup policy is enabled.
    pub enabled: bool,
    /// Days that an image is kept after its last use.
    pub keep_n_days_after_download: u16,
    /// Days between runs.
    pub cadence: u16,
    /// Whether each run is recorded in the audit log.
    pub notify_on_success: bool,
    /// Exists for compatibility with GitLab's API. It has no effect, because a cleanup run never fails.
    pub notify_on_failure: bool,
    /// When the cleanup runs next; null while the policy is disabled.
    pub next_run_at: Option<Time>,
    /// When the last run began; null if none did.
    pub last_run_at: Option<Time>,
    /// Bytes that the last run deleted.
    pub last_run_deleted_size: u64,
    /// Manifests and blobs that the last run deleted.
    pub last_run_deleted_entries_count: u64,
    /// The result of the last run for each kind of registry, as in GitLab's API. The only key is `container`.
    pub last_run_detailed_metrics: BTreeMap<String, CleanupRun>,
    /// Always `scheduled`. An interrupted run is continued, and does not fail.
    pub status: String,
    /// Always null. The field exists for compatibility with GitLab's API.
    pub failure_message: Option<String>,
    /// When the cleanup policy was created.
    pub created_at: Time,
    /// When the cleanup policy last changed.
    pub updated_at: Time,
}

/// The result of a cleanup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CleanupRun {
    /// Number of deleted entries.
    pub deleted_entries_count: u64,
    /// The size of the deleted entries in bytes.
    pub deleted_size: u64,
}

/// The settings of a cleanup policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CleanupPolicySpec {
    /// Whether the cleanup policy is enabled.
    pub enabled: Option<bool>,
    /// Days that an image is kept after its last use: 1 to 365. Default: 30.
    pub keep_n_days_after_download: Option<i64>,
    /// Days between runs: 1, 7, 14, 30 or 90. Default: 7.
    pub cadence: Option<i64>,
    /// Whether each run is recorded in the audit log.
    pub notify_on_success: Option<bool>,
    /// Has no effect, because a cleanup run never fails.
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

    /// Validates the fields and returns the settings for a new policy. Missing fields get their defaults.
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

/// Turns a negative number of days into zero. Validation then refuses zero with an error that lists the valid values.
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

impl From<&CleanupPolicy> for CleanupPolicySpec {
    fn from(policy: &CleanupPolicy) -> Self {
        Self {
            enabled: Some(policy.enabled),
            keep_n_days_after_download: Some(policy.keep_n_days_after_download.into()),
            cadence: Some(policy.cadence.into()),
            notify_on_success: Some(policy.notify_on_success),
            notify_on_failure: Some(policy.notify_on_failure),
        }
    }
}

impl From<&domain::CleanupPolicy> for CleanupPolicy {
    fn from(policy: &domain::CleanupPolicy) -> Self {
        let domain::CleanupSettings { enabled, keep, cadence, notify_on_success, notify_on_failure } = policy.settings;
        let last = policy.last_run.as_ref();
        let (deleted_entries_count, deleted_size) = last.map_or((0, 0), |run| (run.deleted_objects, run.deleted_bytes));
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
            status: "scheduled".to_owned(),
            failure_message: None,
            created_at: policy.created_at.into(),
            updated_at: policy.updated_at.into(),
        }
    }
}

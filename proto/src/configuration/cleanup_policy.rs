//! The cleanup policy of a group: an age limit for its stored images, in the shape of GitLab's API.

use std::time::Duration;

use super::registry::{GroupId, RegionId};
use crate::limits;
use crate::time::{DAY, Timestamp};

/// The most days for which a cleanup policy may keep unused entries (as in GitLab's API).
const CLEANUP_KEEP_DAYS_MAX: u16 = 365;

/// For how many days after its last download an entry is kept: 1 to 365.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct KeepDays(u16);

/// How often a cleanup runs: every 1, 7, 14, 30 or 90 days.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Cadence(u16);

/// A number of days in a cleanup policy is not among the values that GitLab's API allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CleanupError {
    /// The number of days to keep entries is not between 1 and 365.
    #[error("must be 1 to {}", CLEANUP_KEEP_DAYS_MAX)]
    KeepDays,
    /// The number of days between runs is not 1, 7, 14, 30 or 90.
    #[error("must be 1, 7, 14, 30 or 90")]
    Cadence,
}

impl KeepDays {
    /// Checks the number of days.
    ///
    /// # Errors
    /// If it is not 1 to 365.
    pub fn new(days: u64) -> Result<Self, CleanupError> {
        let days = u16::try_from(days).map_err(|_| CleanupError::KeepDays)?;
        if (1..=CLEANUP_KEEP_DAYS_MAX).contains(&days) { Ok(Self(days)) } else { Err(CleanupError::KeepDays) }
    }

    pub fn days(self) -> u16 {
        self.0
    }

    pub fn duration(self) -> Duration {
        DAY * self.0.into()
    }
}

impl Cadence {
    /// Checks the number of days.
    ///
    /// # Errors
    /// If it is not 1, 7, 14, 30 or 90.
    pub fn new(days: u64) -> Result<Self, CleanupError> {
        match u16::try_from(days) {
            Ok(days @ (1 | 7 | 14 | 30 | 90)) => Ok(Self(days)),
            _ => Err(CleanupError::Cadence),
        }
    }

    pub fn days(self) -> u16 {
        self.0
    }

    pub fn duration(self) -> Duration {
        DAY * self.0.into()
    }
}

/// The configurable settings of a cleanup policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct CleanupSettings {
    /// Whether cleanups run.
    pub enabled: bool,
    /// For how long an entry is kept after its last download.
    pub keep: KeepDays,
    /// How often the cleanup runs.
    pub cadence: Cadence,
    /// Whether a successful run is recorded in the audit log.
    pub notify_on_success: bool,
    /// Kept for GitLab's API. It has no effect, because an interrupted run is continued and does not fail.
    pub notify_on_failure: bool,
}

/// The defaults of GitLab's API. Cleanups are disabled by default.
impl Default for CleanupSettings {
    fn default() -> Self {
        Self {
            enabled: false,
            keep: KeepDays(30),
            cadence: Cadence(7),
            notify_on_success: false,
            notify_on_failure: false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CleanupPolicy {
    pub group: GroupId,
    pub settings: CleanupSettings,
    /// When the next run is due; `None` if the policy is disabled.
    pub next_run_at: Option<Timestamp>,
    pub last_run: Option<CleanupRun>,
    /// When the cleanup policy was created.
    pub created_at: Timestamp,
    /// When the cleanup policy's settings last changed.
    pub updated_at: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CleanupRun {
    /// When the run began.
    pub at: Timestamp,
    /// The run evicts objects whose last recorded use is before this time.
    pub unused_since: Timestamp,
    /// Manifests and blobs that the run has evicted so far, in all regions.
    pub deleted_objects: u64,
    /// The size of the evicted manifests and blobs in bytes.
    pub deleted_bytes: u64,
    /// The regions that have finished the run. Each region evicts from its own object store.
    pub finished_in: Vec<RegionId>,
}

impl CleanupPolicy {
    /// Whether a cleanup run is due at `now`. A run that is scheduled more than one interval ahead is due too, because
    /// only a wrong clock can have scheduled it so late.
    pub fn is_due(&self, now: Timestamp) -> bool {
        let Some(due) = self.next_run_at else { return false };
        let one_interval_ahead = now.after(self.settings.cadence.duration());
        let is_too_far_ahead = one_interval_ahead.age_of(due).is_none();
        due <= now || is_too_far_ahead
    }

    /// The latest run, if the policy is enabled and `region` has yet to finish that run.
    pub fn unfinished_run(&self, region: &RegionId) -> Option<&CleanupRun> {
        self.last_run.as_ref().filter(|run| self.settings.enabled && !run.finished_in.contains(region))
    }

    /// The cut-off time for a cleanup at `now`: objects whose last recorded use is earlier are to be evicted. `None` if
    /// the policy is disabled.
    pub fn unused_since(&self, now: Timestamp) -> Option<Timestamp> {
        // The time of last use may be updated only once per `LAST_USED_INTERVAL`, so the true last use may be that much
        // later than the recorded one.
        let kept = self.settings.keep.duration() + limits::LAST_USED_INTERVAL;
        self.settings.enabled.then(|| now.before(kept))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_of_the_contract() {
        for days in 0..1000 {
            assert_eq!(KeepDays::new(days).is_ok(), (1..=365).contains(&days), "keep {days}");
            assert_eq!(Cadence::new(days).is_ok(), [1, 7, 14, 30, 90].contains(&days), "every {days}");
        }
        assert!(KeepDays::new(u64::MAX).is_err() && KeepDays::new(65_536 + 1).is_err());
        assert_eq!(KeepDays::new(365).unwrap().duration(), Duration::from_secs(31_536_000));
        let CleanupSettings { enabled, keep, cadence, .. } = CleanupSettings::default();
        assert_eq!((enabled, keep.days(), cadence.days()), (false, 30, 7));
    }
}

//! The cleanup policy of a group: removes cache entries that were not used for a configured time.

use std::time::Duration;

use super::registry::GroupId;
use crate::limits;
use crate::time::Timestamp;

/// Longest time that a cleanup policy keeps unused entries (management contract).
const CLEANUP_KEEP_DAYS_MAX: u16 = 365;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// For how many days after its last download an entry is kept: 1 to 365.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct KeepDays(u16);

/// How often a cleanup runs: every 1, 7, 14, 30 or 90 days.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Cadence(u16);

/// The number is not allowed by the management contract.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CleanupError {
    /// Not 1 to 365.
    #[error("must be 1 to {}", CLEANUP_KEEP_DAYS_MAX)]
    KeepDays,
    /// Not 1, 7, 14, 30 or 90.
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
        match days {
            1 => Ok(Self(1)),
            7 => Ok(Self(7)),
            14 => Ok(Self(14)),
            30 => Ok(Self(30)),
            90 => Ok(Self(90)),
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
    /// How often it runs.
    pub cadence: Cadence,
    /// Whether a successful run is recorded in the audit log.
    pub notify_on_success: bool,
    /// Whether a failed run is recorded in the audit log.
    pub notify_on_failure: bool,
}

/// The defaults of the management contract. Cleanups are disabled by default.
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
    /// The group whose upstreams it cleans.
    pub group: GroupId,
    pub settings: CleanupSettings,
    /// When the next run is due; `None` if the policy is disabled.
    pub next_run_at: Option<Timestamp>,
    /// When the gateway that runs the current cleanup began or took it over.
    pub running_since: Option<Timestamp>,
    pub last_run: Option<CleanupRun>,
    /// When it was created.
    pub created_at: Timestamp,
    /// When its settings last changed.
    pub updated_at: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CleanupRun {
    /// When it ended.
    pub at: Timestamp,
    /// Entries removed, also if the run failed.
    pub deleted_entries: u64,
    /// Their size in bytes.
    pub deleted_bytes: u64,
    /// Why it failed, at most [`limits::FAILURE_MESSAGE_MAX`] characters.
    pub failure: Option<String>,
}

/// The status of a policy, with the names of the management contract.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CleanupStatus {
    /// Waiting for the next run, or disabled.
    Scheduled,
    Running,
    Failed,
}

impl CleanupPolicy {
    pub fn status(&self) -> CleanupStatus {
        let has_failed = self.last_run.as_ref().is_some_and(|run| run.failure.is_some());
        match self.running_since {
            Some(_) => CleanupStatus::Running,
            None if has_failed => CleanupStatus::Failed,
            None => CleanupStatus::Scheduled,
        }
    }

    /// Whether a run is due at `now`. So is one that lies more than a cadence ahead: a wrong clock has scheduled it.
    pub fn is_due(&self, now: Timestamp) -> bool {
        self.next_run_at
            .is_some_and(|due| due <= now || now.after(self.settings.cadence.duration()).age_of(due).is_none())
    }

    /// Whether a gateway should try to begin a run, or to take over the current one. Only the metadata knows whether the current
    /// run is still active, and decides when asked.
    pub fn may_begin(&self, now: Timestamp) -> bool {
        match self.running_since {
            None => self.is_due(now),
            Some(since) => now.age_of(since).is_none_or(|age| age >= limits::CLEANUP_SILENCE_MAX),
        }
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

//! The platforms that a group's clients pull from a repository. Background downloads, outages and scans all cover these.

use std::cmp::Reverse;
use std::time::Duration;

use crate::configuration::registry::GroupId;
use crate::image::full_name::FullName;
use crate::time::Timestamp;

/// The most platforms that are recorded for one repository. Those that were pulled last are kept.
const PLATFORMS_MAX: usize = 32;
/// The longest name of a platform in bytes. Publishers choose these names.
const NAME_MAX: usize = 64;

/// Asks for the [`PlatformPulls`] of a repository. The answer is empty if none were recorded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlatformsQuery {
    pub group: GroupId,
    pub name: FullName,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PlatformPulls {
    pub platforms: Vec<PulledPlatform>,
}

/// When clients have last pulled one platform, from any index of the repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PulledPlatform {
    /// As the index states it, such as `linux/arm/v7`.
    pub name: String,
    pub pulled_at: Option<Timestamp>,
    /// When they last pulled the platform's attestation, as Docker 29 does.
    pub attestation_pulled_at: Option<Timestamp>,
}

impl PulledPlatform {
    pub fn has_valid_name(&self) -> bool {
        self.name.len() <= NAME_MAX
    }
}

impl PlatformPulls {
    pub fn add(&mut self, pull: PulledPlatform) {
        match self.platforms.iter_mut().find(|known| known.name == pull.name) {
            Some(known) => {
                known.pulled_at = known.pulled_at.max(pull.pulled_at);
                known.attestation_pulled_at = known.attestation_pulled_at.max(pull.attestation_pulled_at);
            }
            None => self.platforms.push(pull),
        }

        self.platforms.sort_by_key(|platform| Reverse(platform.pulled_at));
        self.platforms.truncate(PLATFORMS_MAX);
    }

    /// Whether adding `pull` would advance no time by `precision` or more.
    pub fn includes(&self, pull: &PulledPlatform, precision: Duration) -> bool {
        let covers = |known: Option<Timestamp>, new: Option<Timestamp>| {
            known.map(|at| at.after(precision)) > new || new.is_none()
        };
        self.platforms.iter().any(|known| {
            known.name == pull.name
                && covers(known.pulled_at, pull.pulled_at)
                && covers(known.attestation_pulled_at, pull.attestation_pulled_at)
        })
    }

    pub fn last_pulled_at(&self) -> Option<Timestamp> {
        self.platforms.iter().filter_map(|platform| platform.pulled_at).max()
    }
}

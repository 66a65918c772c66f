//! How much of a limit is used.

use crate::configuration::registry::GroupId;
pub use crate::pb::meta::v1::Allowance;

/// The use of the limits that the state machine enforces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Allowances {
    /// The whole configuration, in bytes.
    pub configuration: Allowance,
    pub groups: Vec<GroupAllowances>,
}

/// One group's use of its limits. For a limit that all groups share, `max` depends on how much the other groups use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupAllowances {
    pub group: GroupId,
    /// In bytes. The gateways' `configuration_per_group` applies in addition.
    pub configuration: Allowance,
    /// The records of who pulled, and the rows of the series of images.
    pub records: Allowance,
    /// The rows of the fullest other daily series, today or yesterday.
    pub other_statistics: Allowance,
    /// The number of digests with facts. Its limit is a setting of the gateways.
    pub digests: u64,
}

/// A node's use of its volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeVolume {
    /// `None` if the node is in this process.
    pub address: Option<String>,
    /// The bytes that the node needs, out of those that other files have left to it.
    pub allowance: Allowance,
}

impl Allowance {
    /// The used share, rounded down. It is at least 100 if there is no room left.
    pub fn percent(self) -> u64 {
        self.used.saturating_mul(100).checked_div(self.max).unwrap_or(100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_limit_without_room_is_at_100_percent() {
        for (used, max, percent) in [(0, 10, 0), (999, 1000, 99), (10, 10, 100), (15, 10, 150), (0, 0, 100)] {
            assert_eq!(Allowance { used, max }.percent(), percent, "{used} of {max}");
        }
    }
}

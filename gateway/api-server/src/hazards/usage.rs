//! The images that a group has in use.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt as _;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::day::Day;
use roadstead_proto::records::statistics::Series;

use crate::adoption::weeks::{self, PullFilter, PulledImage, WeekOfPulls};
use crate::services::CommonServices;

/// An image is in use if it was pulled within this many days.
const IN_USE_DAYS: u32 = 28;

#[derive(Default)]
pub(super) struct Usage {
    /// The accounts that have pulled each image through each registry.
    pub(super) pulls: BTreeMap<(RegistryId, PulledImage), BTreeSet<String>>,
    /// Whether pulls may be missing, because the statistics could not be read or have reached a limit. That is not an
    /// error, because an urgent change must not depend on the statistics.
    pub(super) is_incomplete: bool,
}

impl Usage {
    pub(super) async fn read(common: &CommonServices, caller: GroupId, group: GroupId) -> Self {
        let spans = weeks::weeks(Day::of(common.clock.now()), IN_USE_DAYS);
        let filter = PullFilter { group: Some(group), ..PullFilter::default() };
        let mut read = weeks::read(&common.statistics, caller, Series::Images, filter, spans).await;

        let mut usage = Self::default();
        while let Some(week) = read.next().await {
            usage.add(week.ok());
        }
        usage
    }

    /// Adds the pulls of one week, which is `None` if it could not be read.
    fn add(&mut self, week: Option<WeekOfPulls>) {
        self.is_incomplete |= !week.as_ref().is_some_and(|week| week.is_complete);
        for pulls in week.into_iter().flat_map(|week| week.pulls) {
            self.pulls.entry((pulls.registry, pulls.image)).or_default().insert(pulls.account);
        }
    }

    pub(super) fn may_include(&self, registry: RegistryId) -> bool {
        self.is_incomplete || self.pulls.keys().any(|(used, _)| *used == registry)
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::records::statistics::StatisticsPage;

    use super::*;

    #[test]
    fn any_registry_may_be_in_use_if_the_statistics_are_incomplete() {
        let week = |has_next| WeekOfPulls::new(Day(1), Day(7), StatisticsPage { has_next, ..Default::default() });

        for (read, may_be_in_use) in [(Some(week(false)), false), (Some(week(true)), true), (None, true)] {
            let mut usage = Usage::default();
            usage.add(read);
            usage.add(Some(week(false)));
            assert_eq!(usage.may_include(RegistryId(1)), may_be_in_use);
        }
    }
}

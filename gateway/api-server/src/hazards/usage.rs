//! The images that a group has in use.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt as _;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::day::Day;
use roadstead_proto::records::statistics::Series;

use crate::adoption::weeks::{self, PullFilter, PulledImage};
use crate::services::CommonServices;

/// An image is in use if it was pulled within this many days.
const IN_USE_DAYS: u32 = 28;

#[derive(Default)]
pub(super) struct Usage {
    /// The accounts that have pulled each image through each registry.
    pub(super) pulls: BTreeMap<(RegistryId, PulledImage), BTreeSet<String>>,
    /// Whether some of the record could not be read. That is no error, because an urgent change must not depend on the
    /// statistics.
    pub(super) is_unreadable: bool,
}

impl Usage {
    pub(super) async fn read(common: &CommonServices, caller: GroupId, group: GroupId) -> Self {
        let spans = weeks::weeks(Day::of(common.clock.now()), IN_USE_DAYS);
        let filter = PullFilter { group: Some(group), ..PullFilter::default() };
        let mut read = weeks::read(&common.statistics, caller, Series::Images, filter, spans).await;

        let mut usage = Self::default();
        while let Some(week) = read.next().await {
            let Ok(week) = week else {
                usage.is_unreadable = true;
                continue;
            };
            for pulls in week.pulls {
                usage.pulls.entry((pulls.registry, pulls.image)).or_default().insert(pulls.account);
            }
        }
        usage
    }

    pub(super) fn may_include(&self, registry: RegistryId) -> bool {
        self.is_unreadable || self.pulls.keys().any(|(used, _)| *used == registry)
    }
}

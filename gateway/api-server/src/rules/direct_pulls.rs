//! Reads past direct pulls, and finds those that a proposed rule would have stopped. They have no upstream, so they are
//! not among the pulls of images.

use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::GroupRule;
use roadstead_proto::day::Day;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::policy::{DirectObstacle, ImageRules, Policies};
use roadstead_proto::records::statistics::{Counts, Series, StatisticsQuery, StatisticsRow};
use roadstead_proto::time::Timestamp;

use crate::call::ReportCall;

/// The direct pulls of one repository by one account, through one registry.
pub(crate) struct DirectPulls {
    pub(crate) group: GroupId,
    registry: RegistryId,
    host: Namespace,
    repository: RepositoryName,
    pub(crate) account: String,
    pub(crate) counts: Counts,
}

/// Reads the direct pulls of a group, or of all groups, since `from`. Also returns whether they are complete.
pub(crate) async fn read(call: &ReportCall, group: Option<GroupId>, from: Timestamp) -> (Vec<DirectPulls>, bool) {
    let query = StatisticsQuery {
        group,
        // This selects the rows without an upstream.
        upstreams: vec![UpstreamId(0)],
        by_group: true,
        by_registry: true,
        by_image: true,
        by_account: true,
        ..StatisticsQuery::total(Series::RefusedImages, from, Day::of(call.now()).after(1).start())
    };

    let mut rows = Vec::new();
    let has_all_rows =
        call.services.statistics.read_slices(call.caller.group, &query, |slice| rows.extend(slice)).await;
    let has_all_names = rows.iter().all(|row| row.repository.is_some() || row.counts.pulls == 0);
    (rows.into_iter().filter_map(DirectPulls::of_row).collect(), has_all_names && has_all_rows.unwrap_or(false))
}

impl DirectPulls {
    fn of_row(row: StatisticsRow) -> Option<Self> {
        let host = row.host_of_direct_pulls()?.parse().ok()?;
        let StatisticsRow { group, registry, repository, account, counts, .. } = row;
        Some(Self { group: group?, registry: registry?, host, repository: repository?, account: account?, counts })
    }

    pub(crate) fn name(&self) -> FullName {
        FullName::new(self.host.as_str(), &self.repository)
    }

    /// The rule of `policies` that would stop these pulls at the time `at`, if any.
    pub(crate) fn stopping_rule(&self, snapshot: &Snapshot, policies: &Policies, at: Timestamp) -> Option<GroupRule> {
        let view = snapshot.registries.get(&self.registry);
        let registry = view.map_or("", |view| &view.registry.name);
        let client_rules = policies.of(self.group).for_client(registry, || self.account.clone().into(), at);
        let rules = client_rules.of_image(&self.name());

        let stopping = |rules: &ImageRules| match rules.obstacle_of_direct_pull()? {
            DirectObstacle::Rule(rule) => Some(rule.clone()),
            DirectObstacle::Hold(_) => None,
        };
        if view.is_some_and(|view| view.for_host(self.host.as_str(), &self.repository).is_some()) {
            return stopping(&rules);
        }

        let without_port = FullName::new(self.host.without_port(), &self.repository);
        let of_whole_host = client_rules.of_image(&without_port).at_other_port(&rules.naming_port(&without_port));
        stopping(&rules).or_else(|| stopping(&of_whole_host))
    }
}

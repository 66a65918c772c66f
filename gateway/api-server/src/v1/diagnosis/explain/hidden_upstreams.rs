//! The upstreams whose cache an explanation must not show.

use roadstead_base::metadata::snapshot::RegistryView;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::day::Day;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::records::statistics::{Series, StatisticsQuery};

use crate::call::DiagnosisCall;
use crate::error::ApiError;

/// For how many days a group sees what is cached of an image that it pulled through an upstream of another group.
const OWN_PULLS_OF_DAYS: u32 = 30;

/// The upstreams of other groups from which the caller's group has not pulled the image in the last days. What is cached of them
/// would show which images the other groups use.
pub(super) async fn hidden_upstreams(
    call: &DiagnosisCall,
    registry: &RegistryView,
    repository: &RepositoryName,
    reference: &Reference,
) -> Result<Vec<UpstreamId>, ApiError> {
    let of_others = registry.upstreams.iter().filter(|view| !call.caller.can_see(view.upstream.group));
    let mut hidden: Vec<UpstreamId> = of_others.map(|view| view.upstream.id).collect();
    if hidden.is_empty() {
        return Ok(hidden);
    }
    // Pulls by digest are only counted for the repository, so they do not show that the group has pulled this one.
    let Some(tag) = reference.tag() else { return Ok(hidden) };
    let today = Day::of(call.common.clock.now());
    let query = StatisticsQuery {
        group: Some(registry.registry.group.0),
        image: Some(format!("{repository}:{tag}")),
        by_upstream: true,
        by_image: true,
        ..StatisticsQuery::total(Series::Images, today.before(OWN_PULLS_OF_DAYS).start(), today.after(2).start())
    };
    let mut rows = call.common.meta.statistics(&query, Consistency::Local).await?.rows;
    // The filter also matches repositories whose name only ends like this one.
    rows.retain(|row| row.repository == repository.as_str());
    hidden.retain(|upstream| rows.iter().all(|row| row.upstream != Some(upstream.0)));
    Ok(hidden)
}

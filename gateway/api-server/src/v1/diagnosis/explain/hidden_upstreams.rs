//! The explanation of a pull must not reveal what other groups have cached. This module finds the upstreams to hide for
//! that reason.

use roadstead_metadata::snapshot::RegistryView;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::day::Day;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::records::statistics::{Series, StatisticsQuery};

use crate::call::DiagnosisCall;
use crate::error::ApiError;

/// A group can pull through an upstream that another group owns. It may see whether an image is cached there only if it
/// has pulled that image itself within this many days.
const OWN_PULLS_OF_DAYS: u32 = 30;

/// Returns the upstreams for which the caller must not learn whether this image is cached, because that would reveal
/// which images other groups use. An upstream is hidden if another group owns it, unless the registry's own group has
/// recently pulled the image from it. A pull that was refused because of its digest counts too, so that the group can
/// release that digest.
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

    // For a digest, all upstreams of other groups stay hidden. The statistics do not record which digest was pulled, so
    // they cannot prove that the caller's group has pulled this one.
    let Some(tag) = reference.tag() else { return Ok(hidden) };
    let today = Day::of(call.now());
    let query = StatisticsQuery {
        group: Some(registry.registry.group),
        repository: Some(repository.clone()),
        image: Some(format!("{repository}:{tag}")),
        by_upstream: true,
        by_image: true,
        ..StatisticsQuery::total(Series::Images, today.before(OWN_PULLS_OF_DAYS).start(), today.after(2).start())
    };
    let served = call.common.meta.query(&query, Consistency::Local).await?.rows;
    hidden.retain(|upstream| served.iter().all(|row| row.upstream != Some(*upstream)));

    let may_pull = |upstream: &UpstreamId| {
        let Some(view) = registry.upstream(*upstream) else { return false };
        let audiences = registry.policy.audiences(&registry.registry.name, &view.full_name(repository), call.now());
        view.policy.decide(repository, Some(tag)).allowed
            && audiences.iter().any(|audience| audience.of_image.denying_or_replacing(Some(tag)).is_none())
    };
    // A request that is refused by its name never reaches the cache, and so entitles the group to nothing.
    if hidden.iter().any(may_pull) {
        let query = StatisticsQuery { series: Series::RefusedImages, ..query };
        let refused = call.common.meta.query(&query, Consistency::Local).await?.rows;
        hidden.retain(|upstream| refused.iter().all(|row| row.upstream != Some(*upstream)) || !may_pull(upstream));
    }
    Ok(hidden)
}

//! The GitLab-compatible handlers that list, create, show, update, delete and purge upstreams.

use roadstead_api::{
    GitLabUpstream, GitLabUpstreamFields, GroupName, UpstreamOfRegistry, UpstreamPosition, UpstreamQuery, UpstreamSpec,
    UpstreamWithRegistries, v4,
};
use roadstead_proto::configuration::upstream::Upstream;

use crate::call::SettingsCall;
use crate::error::ApiError;
use crate::operations::upstreams;
use crate::reply::Reply;
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(v4::LIST_UPSTREAMS, list),
        Route::new(v4::LIST_REGISTRY_UPSTREAMS, list_of_registry),
        Route::new(v4::CREATE_UPSTREAM, create),
        Route::new(v4::SHOW_UPSTREAM, show),
        Route::new(v4::UPDATE_UPSTREAM, update),
        Route::new(v4::DELETE_UPSTREAM, upstreams::delete),
        Route::new(v4::PURGE_UPSTREAM, upstreams::purge),
    ]
}

async fn list(
    call: SettingsCall,
    group_name: GroupName,
    query: UpstreamQuery,
) -> Result<Reply<Vec<GitLabUpstream>>, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?;

    let words = query.upstream_name.unwrap_or_default().to_lowercase();
    let matches = |upstream: &&Upstream| {
        let name = upstream.settings.name.to_lowercase();
        upstream.group == group.id && words.split_whitespace().all(|word| name.contains(word))
    };
    call.page_of(configuration.configured_upstreams().filter(matches), GitLabUpstream::from)
}

async fn list_of_registry(call: SettingsCall, id: u64) -> Result<Vec<UpstreamOfRegistry>, ApiError> {
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, id)?;

    let upstreams = configuration.configured_links_of(registry.id).filter_map(|link| {
        let upstream = configuration.upstream(link.upstream)?;
        let common = GitLabUpstream { common: call.shown_upstream(upstream), ..upstream.into() };
        Some(UpstreamOfRegistry { common, registry_upstream: link.into() })
    });
    Ok(upstreams.collect())
}

async fn create(call: SettingsCall, id: u64, fields: GitLabUpstreamFields) -> Result<UpstreamOfRegistry, ApiError> {
    let registry = call.load_registry(id).await?;
    let settings = upstreams::new_settings(&call, UpstreamSpec::try_from(fields)?).await?;
    let (upstream, configuration) = upstreams::create(&call, registry.id, settings).await?;

    let positions = UpstreamPosition::list(&configuration, upstream.id);
    let position = positions.into_iter().find(|position| position.registry_id == id);
    let registry_upstream = position.ok_or(ApiError::NotFound)?;
    Ok(UpstreamOfRegistry { common: (&upstream).into(), registry_upstream })
}

async fn show(call: SettingsCall, id: u64) -> Result<UpstreamWithRegistries, ApiError> {
    let configuration = call.configuration().await?;
    let upstream = call.upstream(&configuration, id)?;
    let registry_upstreams = UpstreamPosition::list(&configuration, upstream.id);
    Ok(UpstreamWithRegistries { common: (&upstream).into(), registry_upstreams })
}

async fn update(call: SettingsCall, id: u64, fields: GitLabUpstreamFields) -> Result<GitLabUpstream, ApiError> {
    // An upstream that the caller cannot see is reported before an invalid field.
    call.upstream(&*call.configuration().await?, id)?;

    let (upstream, _) = upstreams::update(&call, id, UpstreamSpec::try_from(fields)?).await?;
    Ok(GitLabUpstream::from(&upstream))
}

//! Shows how clients name the images of each upstream of a registry, and which of those pulls need a token.

use std::sync::Arc;

use roadstead_access::authorization::{is_open, split_host, written_name};
use roadstead_api::{PullPath, PullPaths, v1};
use roadstead_metadata::snapshot::{RegistryView, UpstreamView};
use roadstead_proto::image::name::RepositoryName;

use crate::call::Call;
use crate::error::ApiError;
use crate::router::Route;

/// Stands for any repository. It has two segments, so that it is not taken for an official image.
const SAMPLE: &str = "any/image";

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_PULL_PATHS, show)]
}

async fn show(call: Call, id: u64) -> Result<PullPaths, ApiError> {
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, id)?;
    call.common.snapshots.wait_for(configuration.revision).await;
    let snapshot = call.snapshot();
    let view = snapshot.registries.get(&registry.id).ok_or(ApiError::NotFound)?;

    Ok(PullPaths {
        always_needs_token: !is_open(&registry, call.common.anonymous_pull.is_possible()),
        upstreams: view.upstreams.iter().map(|upstream| path_of(&call, view, upstream)).collect(),
    })
}

fn path_of(call: &Call, registry: &Arc<RegistryView>, view: &UpstreamView) -> PullPath {
    let name = written_name(registry, &format!("{}/{SAMPLE}", view.host));
    let has_account =
        view.upstream.settings.has_account() || name.as_ref().is_some_and(|name| may_use_account(registry, name));

    let whole = name.map(|name| format!("{}/{name}", registry.registry.pull_prefix()));
    PullPath {
        upstream_id: view.upstream.id.0,
        upstream_name: view.upstream.settings.name.clone(),
        path: whole.map(|whole| whole[..whole.len() - SAMPLE.len() - 1].to_owned()),
        needs_token: !is_open(&registry.registry, call.common.anonymous_pull.allows_all(has_account)),
    }
}

/// Whether one of the upstreams that are asked for a name has an account.
fn may_use_account(registry: &Arc<RegistryView>, name: &RepositoryName) -> bool {
    let at_host = split_host(registry, name, None).and_then(|(host, path)| registry.for_host(host.as_str(), &path));
    let (asked, repository) = at_host.unwrap_or_else(|| (registry.search(name), name.clone()));
    asked.open_to(&repository).any(|view| view.upstream.settings.has_account())
}

//! Forgets the sources of repositories on request.

use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_api::{FORGOTTEN_NAMES_MAX, ForgetSourcesFields, ForgottenSources, v1};
use roadstead_proto::configuration::registry::{Registry, RegistryId};
use roadstead_proto::configuration::rule::ImagePattern;
use roadstead_proto::image::name::RepositoryName;

use crate::call::Call;
use crate::error::ApiError;
use crate::router::Route;
use crate::sources::{self, Sources, forgetting, private_names};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::FORGET_SOURCES, forget)]
}

async fn forget(call: Call, id: u64, fields: ForgetSourcesFields) -> Result<ForgottenSources, ApiError> {
    let registry = call.load_registry(id).await?;
    let found = matching(&call, registry.id, &fields.names).await?;

    if let Some(hazard) = hazard(&registry, &found)
        && !call.accepted.accepts(&hazard)
    {
        return Err(ApiError::Hazards(vec![hazard]));
    }

    let repositories = Vec::from_iter(found.keys().cloned());
    for command in forgetting(registry.id, &repositories) {
        call.execute(command).await?;
    }

    let forgotten = found.iter().map(|(repository, source)| sources::shown(repository, source));
    Ok(ForgottenSources { forgotten: forgotten.collect() })
}

/// The sources of these names and patterns.
async fn matching(call: &Call, registry: RegistryId, names: &[String]) -> Result<Sources, ApiError> {
    if !(1..=FORGOTTEN_NAMES_MAX).contains(&names.len()) {
        return Err(ApiError::field("names", format_args!("must have 1 to {FORGOTTEN_NAMES_MAX} entries")));
    }

    let invalid = || {
        ApiError::field("names", "must be names without a host or tag, such as acme/app, or patterns such as acme/**")
    };
    let mut patterns: Vec<ImagePattern> = Vec::new();
    let mut found = Sources::new();
    for name in names {
        if name.contains('*') {
            patterns.push(name.parse().map_err(|_| invalid())?);
            continue;
        }

        let repository: RepositoryName = name.parse().map_err(|_| invalid())?;
        if let Some(source) = sources::read(&call.common, registry, &repository).await? {
            found.insert(repository, source);
        }
    }

    if !patterns.is_empty() {
        let mut all = sources::read_all(&call.common, registry).await?;
        all.retain(|name, _| patterns.iter().any(|pattern| pattern.matches_name(name.as_str())));
        found.append(&mut all);
    }
    Ok(found)
}

fn hazard(registry: &Registry, forgotten: &Sources) -> Option<Hazard> {
    let private: Vec<_> =
        forgotten.iter().filter(|(_, source)| source.is_private).map(|(name, _)| name.clone()).collect();
    if private.is_empty() {
        return None;
    }

    let message = format!(
        "In the registry `{}`, {} would be searched for in all upstreams again. Public registries could then learn such \
         a name, and serve a stranger's image under it.",
        registry.name,
        private_names(&private)
    );
    Some(Hazard { kind: HazardKind::OwnershipLost, message })
}

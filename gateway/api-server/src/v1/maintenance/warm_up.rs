//! The handlers for warm-ups, which download images before a client pulls them, either now or on a schedule.

use roadstead_access::authentication::Principal;
use roadstead_api::endpoints::Lines;
use roadstead_api::{ScheduledWarmUp, WARM_UP_HOURS_DEFAULT, WantedImage, WarmUpFields, WarmUpSpec, WarmedImage, v1};
use roadstead_cache::warm_up::{WarmUpError, WarmUpProgress, WarmUpRequest};
use roadstead_proto::configuration::registry::{Registry, WarmUp};
use roadstead_proto::metadata::command::{Command, UpdateRegistry};
use roadstead_upkeep::warm_up_schedule::FAILURES_KEPT;
use tracing::info;

use crate::call::MaintenanceCall;
use crate::error::ApiError;
use crate::reply::{Reply, progress};
use crate::router::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::WARM_UP, download),
        Route::new(v1::SHOW_WARM_UP, show),
        Route::new(v1::SCHEDULE_WARM_UP, schedule),
        Route::new(v1::DELETE_WARM_UP, clear),
    ]
}

async fn download(call: MaintenanceCall, id: u64, fields: WarmUpFields) -> Result<Reply<Lines<WarmedImage>>, ApiError> {
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, id)?.id;
    call.common.snapshots.wait_for(configuration.revision).await;
    let wanted = fields.wanted()?;

    Ok(progress::reply(call.until_end(), move |progress| async move {
        let warm_up = &call.services.warm_up;
        let principal = &Principal::Authenticated(call.caller.clone());
        let anonymous_pull = call.common.anonymous_pull;

        let mut failures = 0;
        let mut failed = |image: String, error: &WarmUpError| {
            failures += 1;
            if failures <= FAILURES_KEPT {
                info!(request = ?call.request, image, error = error.detail(), "an image could not be downloaded");
            }
            let reason = if call.is_admin() { error.detail() } else { error.to_string() };
            WarmedImage::failed(image, reason)
        };

        let mut stored = Vec::new();
        for WantedImage { name, platforms } in wanted {
            let request = WarmUpRequest { principal, anonymous_pull, registry, platforms: &platforms };
            let turn = call.services.warm_up_turns.take(&call.caller.group).await;
            let result = warm_up.image(request, &name, |state| progress.report(&warmed(&name, &state, false))).await;
            drop(turn);

            match result {
                Ok(image) => {
                    let (repository, source) = (image.permit.repository(), image.permit.registry().upstreams.first());
                    let line = WarmedImage {
                        repository: Some(repository.to_string()),
                        name: source.map(|view| view.full_name(repository).into()),
                        upstream: source.map(|view| view.upstream.settings.name.clone()),
                        ..warmed(&name, &image.progress, true)
                    };
                    progress.send(&line).await;
                    stored.push((name, image));
                }
                Err(error) => progress.send(&failed(name, &error)).await,
            }
        }

        for (name, image) in stored {
            if warm_up.is_deleted(&image).await {
                progress.send(&failed(name, &WarmUpError::Deleted)).await;
            }
        }
    }))
}

fn warmed(image: &str, state: &WarmUpProgress, is_complete: bool) -> WarmedImage {
    WarmedImage {
        image: image.to_owned(),
        digest: Some(state.digest.to_string()),
        bytes: state.bytes,
        stored_bytes: state.stored_bytes,
        is_complete,
        ..WarmedImage::default()
    }
}

fn schedule_of(registry: &Registry) -> ScheduledWarmUp {
    match &registry.warm_up {
        Some(warm_up) => ScheduledWarmUp::from(warm_up),
        None => ScheduledWarmUp {
            images: Vec::new(),
            platforms: Vec::new(),
            every_hours: WARM_UP_HOURS_DEFAULT,
            pulled_days: None,
            last_run: None,
        },
    }
}

async fn show(call: MaintenanceCall, id: u64) -> Result<ScheduledWarmUp, ApiError> {
    Ok(schedule_of(&call.load_registry(id).await?))
}

async fn change(call: &MaintenanceCall, id: u64, warm_up: Option<WarmUp>) -> Result<Registry, ApiError> {
    let registry = call.load_registry(id).await?;
    let update = UpdateRegistry { warm_up: Some(warm_up), ..UpdateRegistry::of(registry.id) };
    let (_, configuration) = call.change(Command::UpdateRegistry(update)).await?;
    call.registry(&configuration, registry.id.0)
}

async fn schedule(call: MaintenanceCall, id: u64, fields: WarmUpSpec) -> Result<ScheduledWarmUp, ApiError> {
    let registry = change(&call, id, Some(fields.scheduled()?)).await?;
    Ok(schedule_of(&registry))
}

async fn clear(call: MaintenanceCall, id: u64) -> Result<(), ApiError> {
    change(&call, id, None).await?;
    Ok(())
}

//! Previews a series of changes. Each step goes through its ordinary handler, with the same checks, but its command is
//! applied only in a dry run.

use std::sync::Arc;
use std::time::Duration;

use roadstead_api::hazard::{Preview, PreviewFields};
use roadstead_api::v1;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::call::{AllServicesCall, Call, PreviewState};
use crate::error::ApiError;
use crate::router::Route;

/// A preview ends after this time. Each step repeats the commands of the earlier ones, so a long series becomes slow.
/// After a concurrent change, a handler may also retry in vain, because it keeps seeing the preview's configuration.
const PREVIEW_TIME_MAX: Duration = Duration::from_secs(10);

pub(super) fn route(all: &[Route]) -> Route {
    let routes: Arc<[Route]> = all.iter().filter(|route| route.endpoint.can_be_previewed()).cloned().collect();
    Route::new(v1::PREVIEW_CHANGES, move |call, fields| preview(call, Arc::clone(&routes), fields))
}

async fn preview(call: AllServicesCall, routes: Arc<[Route]>, fields: PreviewFields) -> Result<Preview, ApiError> {
    let services = &call.services;
    call.authorise(call.caller.group)?;
    let _slot = services.reports.usage_reports.take(&call.caller.group).await;
    let deadline = Instant::now() + PREVIEW_TIME_MAX;

    let state = Arc::new(Mutex::new(PreviewState::begin(&call).await?));
    let call = Call { preview: Some(Arc::clone(&state)), ..Call::clone(&call) };

    let mut is_complete = true;
    for step in fields.steps {
        let Some(route) = routes.iter().find(|route| route.endpoint.id == step.operation) else {
            return Err(ApiError::field(
                "steps",
                "may only create groups, or change rules, teams, registries, upstreams, links and sign-in rules",
            ));
        };
        let running = timeout_at(deadline, route.run_step(call.clone(), services, step));
        if Instant::now() > deadline || !running.await.is_ok_and(|result| result.is_ok()) {
            is_complete = false;
            break;
        }
    }

    let hazards = std::mem::take(&mut state.lock().await.hazards);
    Ok(Preview { hazards, is_complete })
}

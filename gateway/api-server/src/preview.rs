//! Previews a series of changes. Each step goes through its ordinary handler, with the same checks, but its command is
//! applied only in a dry run.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use roadstead_api::hazard::{Preview, PreviewFields, RefusedStep};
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
    let mut refusal = None;
    for (index, step) in fields.steps.into_iter().enumerate() {
        let Some(route) = routes.iter().find(|route| route.endpoint.id == step.operation) else {
            return Err(ApiError::field(
                "steps",
                "may only create groups, purge caches, or change rules, teams, registries, upstreams, links and sign-in rules",
            ));
        };
        if Instant::now() > deadline {
            is_complete = false;
            break;
        }

        let error = match timeout_at(deadline, route.run_step(call.clone(), services, step)).await {
            Ok(Ok(_)) => continue,
            // An earlier step may have deleted the object along with another one.
            Ok(Err(ApiError::NotFound)) if route.endpoint.method == Method::DELETE => continue,
            Ok(Err(error)) => Some(error.body()),
            Err(_) => None,
        };
        let is_refusal = |status| [StatusCode::BAD_REQUEST, StatusCode::FORBIDDEN].contains(&status);
        refusal = error.filter(|error| is_refusal(error.code.status())).map(|error| RefusedStep { index, error });
        is_complete = false;
        break;
    }

    let mut state = state.lock().await;
    let displaced = if call.keeps_sources && is_complete { state.displaced().await } else { Vec::new() };
    let displaced = displaced.into_iter().map(Into::into).collect();
    Ok(Preview { hazards: std::mem::take(&mut state.hazards), is_complete, refusal, displaced })
}

//! Previews a series of [steps](crate::steps) that a client is about to send one by one. Each of them therefore has to be
//! valid, and has its own hazards.

use std::time::Duration;

use http::{Method, StatusCode};
use roadstead_api::endpoints::Operation;
use roadstead_api::hazard::{Hazard, Preview, PreviewFields, PreviewStep, RefusedStep};
use roadstead_api::v1;
use roadstead_state::draft::Draft;
use tokio::time::{Instant, timeout_at};

use crate::call::{AllServicesCall, may_be_hazardous, may_displace};
use crate::error::ApiError;
use crate::hazards::Examiner;
use crate::router::Route;
use crate::steps::{self, StepContext, StepRoutes};

/// A preview ends after this time. Each step is compared with the whole configuration, so a long series becomes slow.
const PREVIEW_TIME_MAX: Duration = Duration::from_secs(10);

pub(super) fn route(all: &[Route]) -> Route {
    let routes = StepRoutes::new(all, Operation::can_be_previewed);
    Route::new(v1::PREVIEW_CHANGES, move |call, fields| preview(call, routes.clone(), fields))
}

async fn preview(call: AllServicesCall, routes: StepRoutes, fields: PreviewFields) -> Result<Preview, ApiError> {
    call.authorise(call.caller.group)?;
    let _slot = call.services.reports.usage_reports.take(&call.caller.group).await;
    let deadline = Instant::now() + PREVIEW_TIME_MAX;

    let mut draft = Draft::new(call.configuration().await?, call.now()).map_err(ApiError::internal)?;
    let mut examiner = call.examiner();
    let mut preview = Preview::default();
    for (index, step) in fields.steps.iter().enumerate() {
        let Some(route) = routes.get(step) else {
            return Err(ApiError::field(
                "steps",
                "may only create groups, purge caches, or change rules, teams, registries, upstreams, links and sign-in rules",
            ));
        };
        if Instant::now() > deadline {
            return Ok(preview);
        }

        let hazards = match timeout_at(deadline, hazards_of(&call, route, step, &mut draft, &mut examiner)).await {
            // A purge changes nothing in the draft, and reports its hazards itself.
            Ok(Ok(hazards) | Err(ApiError::Hazards(hazards))) => hazards,
            // An earlier step may have deleted the object along with another one.
            Ok(Err(ApiError::NotFound)) if route.endpoint.method == Method::DELETE => continue,
            Ok(Err(error)) => {
                let error = error.body();
                let is_refusal = [StatusCode::BAD_REQUEST, StatusCode::FORBIDDEN].contains(&error.code.status());
                return Ok(Preview { refusal: is_refusal.then_some(RefusedStep { index, error }), ..preview });
            }
            Err(_) => return Ok(preview),
        };
        for hazard in hazards {
            if !preview.hazards.contains(&hazard) {
                preview.hazards.push(hazard);
            }
        }
    }
    Ok(Preview { is_complete: true, ..preview })
}

/// Applies a step to the draft, and returns its hazards.
async fn hazards_of(
    call: &AllServicesCall,
    route: &Route,
    step: &PreviewStep,
    draft: &mut Draft,
    examiner: &mut Examiner,
) -> Result<Vec<Hazard>, ApiError> {
    let before = draft.configuration();
    let context = StepContext { configuration: draft.configuration(), is_in_transaction: false };
    let Some(staged) = steps::stage(call, route, step, context).await? else { return Ok(Vec::new()) };
    steps::apply(call, draft, &staged)?;
    if !may_be_hazardous(&staged.command) {
        return Ok(Vec::new());
    }

    let after = draft.configuration();
    let forgets_sources = !staged.keeps_sources && may_displace(&staged.command);
    let displaced = if forgets_sources { examiner.displaced(&before, &after).await } else { Vec::new() };
    call.hazards_between(examiner, [&before, &after], &displaced, staged.options.open_shared_upstreams).await
}

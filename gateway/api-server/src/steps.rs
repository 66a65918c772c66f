//! Runs a series of requests on a [draft](Draft) of the configuration, for a preview or a transaction.
//!
//! Each step goes through its ordinary handler, with the same checks. The handler sees the result of the earlier steps,
//! and ends where it would make its change: its call then returns [`ApiError::Staged`] with the command.

use std::collections::HashMap;
use std::sync::Arc;

use roadstead_api::endpoints::Operation;
use roadstead_api::hazard::PreviewStep;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_state::draft::Draft;

use crate::call::{AllServicesCall, Call, ChangeOptions};
use crate::error::ApiError;
use crate::router::Route;

/// What a call needs to know if it is a step.
#[derive(Clone)]
pub(crate) struct StepContext {
    /// The result of the earlier steps.
    pub(crate) configuration: Arc<Configuration>,
    pub(crate) is_in_transaction: bool,
}

/// The change that the handler of a step would make.
#[derive(Debug)]
pub(crate) struct Staged {
    pub(crate) command: Command,
    pub(crate) options: ChangeOptions,
    /// The group of the changed object, for the audit log.
    pub(crate) about: Option<GroupId>,
    /// Whether private names keep their sources.
    pub(crate) keeps_sources: bool,
}

/// The endpoints that can be steps, by their operation IDs.
#[derive(Clone)]
pub(crate) struct StepRoutes(Arc<HashMap<&'static str, Route>>);

impl StepRoutes {
    pub(crate) fn new(all: &[Route], is_allowed: fn(&Operation) -> bool) -> Self {
        let allowed = all.iter().filter(|route| is_allowed(&route.endpoint));
        Self(Arc::new(allowed.map(|route| (route.endpoint.id, route.clone())).collect()))
    }

    pub(crate) fn get(&self, step: &PreviewStep) -> Option<&Route> {
        self.0.get(step.operation.as_str())
    }
}

/// Runs the handler of a step. Returns `None` if it would not change the configuration.
pub(crate) async fn stage(
    call: &AllServicesCall,
    route: &Route,
    step: &PreviewStep,
    context: StepContext,
) -> Result<Option<Staged>, ApiError> {
    // Few handlers wait for anything, and a series can have many thousands of steps.
    tokio::task::coop::consume_budget().await;

    match route.run_step(Call { step: Some(context), ..Call::clone(call) }, &call.services, step).await {
        Ok(_) => Ok(None),
        Err(ApiError::Staged(staged)) => Ok(Some(*staged)),
        Err(error) => Err(error),
    }
}

/// Applies a change to the draft, with the limits of the caller.
pub(crate) fn apply(call: &Call, draft: &mut Draft, staged: &Staged) -> Result<Outcome, ApiError> {
    let command = call.limited(&staged.command, staged.options.open_shared_upstreams, None);
    Ok(draft.apply(&command).map_err(ApiError::internal)??)
}

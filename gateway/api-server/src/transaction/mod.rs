//! Makes a series of changes together, or none of them.
//!
//! The [steps](crate::steps) run on a draft. Its result is then checked and examined for hazards once, and all commands
//! are proposed as one, on the condition that the configuration is still the one that the draft began with.

mod records;
mod result_checks;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use roadstead_api::endpoints::Operation;
use roadstead_api::error::ApiErrorCode;
use roadstead_api::hazard::PreviewStep;
use roadstead_api::spec::{FieldError, WHOLE_OBJECT};
use roadstead_api::transaction::{Transaction, TransactionFields};
use roadstead_api::v1;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupRef;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::command::{Command, CreateRegistry, Proposal};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::wire::Record as _;
use roadstead_state::draft::Draft;
use tracing::info;

use crate::call::{AllServicesCall, Call, ChangeOptions};
use crate::error::ApiError;
use crate::hazards::Displacement;
use crate::router::Route;
use crate::sources::forgetting;
use crate::steps::{self, Staged, StepContext, StepRoutes};
use crate::v1::settings::configuration::version;

/// How often a transaction is examined, if changes that it does not depend on keep coming before its command.
const EXAMINATIONS_MAX: usize = 10;

/// The most [work](Draft::work) that the transaction of a maintainer may cause. The nodes apply nothing else meanwhile, so
/// one group must not keep them busy by changing a large object again and again. A file that fills the group's
/// configuration needs a fraction of this.
const WORK_OF_A_GROUP_MAX: usize = 128 << 20;

/// One command of a transaction.
struct Change {
    /// The index of the step that has led to it.
    step: usize,
    staged: Staged,
    /// Its outcome in the draft.
    outcome: Outcome,
}

/// A transaction that is valid.
struct Drafted {
    before: Arc<Configuration>,
    /// Its new objects have the IDs of a dry run.
    after: Arc<Configuration>,
    changes: Vec<Change>,
    open_shared_upstreams: bool,
}

pub(super) fn route(all: &[Route]) -> Route {
    let routes = StepRoutes::new(all, Operation::can_be_in_transaction);
    Route::new(v1::CREATE_TRANSACTION, move |call, fields| create(call, routes.clone(), fields)).with_large_bodies()
}

async fn create(call: AllServicesCall, routes: StepRoutes, fields: TransactionFields) -> Result<Transaction, ApiError> {
    let mut examiner = call.examiner();
    for attempt in 0..EXAMINATIONS_MAX {
        // An examination can take seconds, so it holds up other changes only once they have overtaken it.
        let turn = if attempt > 0 { call.take_turn().await } else { None };
        let before = call.configuration().await?;
        call.check_rights_unchanged()?;
        if fields.if_version.as_ref().is_some_and(|expected| *expected != version(&call, &before)) {
            return Err(ApiError::Changed);
        }

        let mut drafted = draft(&call, &routes, &fields.steps, before).await?;
        let Drafted { before, after, open_shared_upstreams, .. } = &drafted;
        let displaced = if call.keeps_sources { Vec::new() } else { examiner.displaced(before, after).await };
        if fields.dry_run || !call.accepted.is_all() {
            let mut hazards =
                call.hazards_between(&mut examiner, [before, after], &displaced, *open_shared_upstreams).await?;
            if fields.dry_run {
                return Ok(Transaction { hazards });
            }

            hazards.retain(|hazard| !call.accepted.accepts(hazard));
            if !hazards.is_empty() {
                return Err(ApiError::Hazards(hazards));
            }
        }
        drafted.forget_sources(displaced);

        // This runs in its own task, so that the changes are recorded even if the client disconnects.
        let call = Call::clone(&call);
        let task = tokio::spawn(async move {
            let _turn = turn;
            commit(&call, drafted).await
        });
        match task.await.map_err(ApiError::internal)? {
            Err(ApiError::Changed) => {}
            result => return result.map(|()| Transaction::default()),
        }
    }
    Err(ApiError::Changed)
}

/// Runs the steps, and checks their result.
async fn draft(
    call: &AllServicesCall,
    routes: &StepRoutes,
    requests: &[PreviewStep],
    before: Arc<Configuration>,
) -> Result<Drafted, ApiError> {
    let mut draft = Draft::of_transaction(Arc::clone(&before), call.now()).map_err(ApiError::internal)?;
    let mut changes = Vec::new();
    for (step, request) in requests.iter().enumerate() {
        let in_step = |error| ApiError::InStep(step, Box::new(error));
        let unknown = || ApiError::field("operation", "cannot be part of a transaction");
        let route = routes.get(request).ok_or_else(unknown).map_err(in_step)?;

        let context = StepContext { configuration: draft.configuration(), is_in_transaction: true };
        let Some(staged) = steps::stage(call, route, request, context).await.map_err(in_step)? else { continue };
        for staged in implied_group(&staged).into_iter().chain([staged]) {
            let outcome = steps::apply(call, &mut draft, &staged).map_err(in_step)?;
            changes.push(Change { step, staged, outcome });
        }

        if !call.is_admin() && draft.work() > WORK_OF_A_GROUP_MAX {
            let reason =
                "the transaction would keep the server busy for too long; split it, or ask an admin to apply it";
            return Err(ApiError::Refused(ApiErrorCode::LimitReached, FieldError::new(WHOLE_OBJECT, reason)));
        }
    }

    let open_shared_upstreams = call.is_admin() && changes.iter().any(|one| one.staged.options.open_shared_upstreams);
    let searched_max = call.common.limits.upstreams_per_registry;
    let checked = draft.finish(call.quota(), searched_max, open_shared_upstreams).map_err(ApiError::internal)?;
    let drafted = Drafted { before, after: draft.configuration(), changes, open_shared_upstreams };
    if let Err(violation) = checked {
        return Err(result_checks::explained(call, &drafted, violation));
    }

    result_checks::check(call, &drafted).await?;
    records::check_room(call, &drafted)?;
    Ok(drafted)
}

/// The creation of the group that a new registry would create along with itself. It becomes a command of its own, because
/// the IDs of a dry run are counted by command.
fn implied_group(staged: &Staged) -> Option<Staged> {
    let Command::CreateRegistry(CreateRegistry { group: GroupRef::Path(path), create_group: true, .. }) =
        &staged.command
    else {
        return None;
    };
    Some(Staged { command: Command::CreateGroup(path.clone()), options: ChangeOptions::default(), ..*staged })
}

impl Drafted {
    /// Lets displaced private names follow the new lookup order.
    fn forget_sources(&mut self, displaced: Vec<Displacement>) {
        let step = self.changes.last().map_or(0, |last| last.step);
        for Displacement { registry, repositories, .. } in displaced {
            for command in forgetting(registry, &repositories) {
                let staged = Staged { command, options: ChangeOptions::default(), about: None, keeps_sources: false };
                self.changes.push(Change { step, staged, outcome: Outcome::Done });
            }
        }
    }
}

/// Proposes the commands as one, and records each in the audit log. Fails with [`ApiError::Changed`] if the
/// configuration has changed since the draft began.
async fn commit(call: &Call, drafted: Drafted) -> Result<(), ApiError> {
    if drafted.changes.is_empty() {
        return Ok(());
    }

    let commands = Command::Transaction(drafted.changes.iter().map(|change| change.staged.command.clone()).collect());
    let command = call.limited(&commands, drafted.open_shared_upstreams, Some(drafted.before.revision));
    let proposal = Proposal { at: call.now(), command };
    if proposal.encode().len() > limits::TRANSACTION_ENTRY_MAX {
        return Err(ApiError::TransactionTooLarge(limits::TRANSACTION_ENTRY_MAX));
    }

    let _under_way = call.common.audit.begin_change();
    let applied = call.common.meta.propose(proposal.command).await;
    if let Err(MetaError::Refused(refusal)) = applied {
        return Err(refusal.into());
    }

    call.common.changes.fetch_add(1, Ordering::Relaxed);
    let principal = call.caller.name();
    info!(request = ?call.request, principal.kind = principal.kind.label(), principal.name, path = call.uri.path(), ok = applied.is_ok(), "change");

    match applied {
        Ok(Outcome::Committed(outcomes)) => {
            let after = call.common.after_a_change().await;
            records::write_committed(call, drafted, outcomes, after.as_ref().ok()).await;
            after?;
            Ok(())
        }
        Ok(outcome) => Err(ApiError::unexpected(&outcome)),
        Err(error) => {
            records::write_uncertain(call, &drafted, &error).await;
            Err(error.into())
        }
    }
}

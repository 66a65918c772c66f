//! Sends the plan of `roadstead apply` to the server, as one transaction.

use std::cmp::Reverse;
use std::collections::HashMap;

use roadstead_api::error::ApiErrorCode;
use roadstead_api::hazard::{Hazard, PreviewStep};
use roadstead_api::transaction::TransactionFields;
use roadstead_api::{
    FullRegistryFields, GitLabChange, GroupName, GroupSpec, Request, UnlinkedUpstreamFields, UpstreamOrder,
    UpstreamSpec, WebhookName, v1,
};
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::limits::TRANSACTION_BODY_MAX;
use roadstead_proto::metadata::query::DRY_RUN_IDS;

use super::file::DesiredState;
use super::server_state::ServerState;
use super::steps::{Action, Plan, Step};

const ACTION: &str = "apply the file";

/// The requests of a plan.
pub(super) struct Transaction<'a> {
    fields: TransactionFields,
    /// The step of the plan that each request belongs to.
    steps: Vec<&'a Step>,
    /// The IDs by which the requests refer to new objects, by the objects' indexes in the file.
    registries: HashMap<usize, u64>,
    upstreams: HashMap<usize, u64>,
    providers: HashMap<usize, u64>,
}

impl<'a> Transaction<'a> {
    pub(super) fn new(desired: &DesiredState, actual: &ServerState, plan: &'a Plan) -> Self {
        let mut transaction = Self {
            fields: TransactionFields { steps: Vec::new(), if_version: Some(actual.version.clone()), dry_run: false },
            steps: Vec::new(),
            registries: HashMap::new(),
            upstreams: HashMap::new(),
            providers: HashMap::new(),
        };

        let mut steps = Vec::from_iter(&plan.0);
        steps.sort_by_key(|step| Phase::of(&step.action));
        for step in steps {
            transaction.add(desired, &step.action);
            transaction.steps.resize(transaction.fields.steps.len(), step);
        }
        transaction
    }

    /// Returns the hazards of the plan, or the error that the server would refuse it with. Changes nothing.
    pub(super) async fn examine(&self, api: &Api) -> Result<Vec<Hazard>, ApiError> {
        self.send(api, &TransactionFields { dry_run: true, ..self.fields.clone() }).await
    }

    pub(super) async fn commit(&self, api: &Api) -> Result<(), ApiError> {
        self.send(api, &self.fields).await.map(drop)
    }

    async fn send(&self, api: &Api, fields: &TransactionFields) -> Result<Vec<Hazard>, ApiError> {
        // The server would close the connection before it has read such a request.
        if serde_json::to_vec(fields).is_ok_and(|body| body.len() > TRANSACTION_BODY_MAX) {
            let reason = "it is larger than the configuration of a server can be; declare fewer or smaller objects";
            return Err(ApiError::refused(ACTION, reason));
        }

        match api.read(ACTION, v1::CREATE_TRANSACTION.fields(fields)).await {
            Ok(transaction) => Ok(transaction.hazards),
            Err(error) if error.is_refused_with(ApiErrorCode::ConcurrentChange) => Err(ApiError::refused(
                ACTION,
                "the server's configuration has changed since the plan was shown; run the command again to see the new plan",
            )),
            Err(error) => Err(self.with_step(error)),
        }
    }

    /// Names the step of the plan that an error is about.
    fn with_step(&self, error: ApiError) -> ApiError {
        let Some(body) = error.refusal() else { return error };
        let Some(step) = body.step.and_then(|index| self.steps.get(index)) else { return error };

        let action = match &step.action {
            Action::SetUpstreams { object, .. } => format!("set the upstreams of {object}"),
            Action::ChangeRules { group, .. } => format!("change the rules of group {}", shown(group)),
            Action::ChangeTeams { group, .. } => format!("change the teams of group {}", shown(group)),
            _ => format!("apply `{}`", step.lines.first().map_or("", String::as_str)),
        };
        ApiError::of_preview(action, body.clone())
    }

    fn push<T>(&mut self, request: Request<T>) {
        self.fields.steps.push(PreviewStep::from(request));
    }

    fn add(&mut self, desired: &DesiredState, action: &Action) {
        let named = |group: &str| GroupName::from(group);
        match action {
            Action::CreateGroup { path } => self.push(v1::CREATE_GROUP.fields(&GroupSpec { path: path.clone() })),
            Action::ChangeRules { group, change } => self.push(v1::CHANGE_GROUP_RULES.id(named(group)).fields(change)),
            Action::ChangeTeams { group, change } => self.push(v1::CHANGE_TEAMS.id(named(group)).fields(change)),

            Action::CreateRegistry { index } => {
                let desired = &desired.registries[*index];
                let id = next_id(&mut self.registries, *index);
                self.push(v1::CREATE_REGISTRY.id(named(&desired.group)).fields(&desired.settings.common));
                if desired.settings.access != FullRegistryFields::default() {
                    self.push(v1::UPDATE_REGISTRY.id(id).fields(&desired.settings.access.clone().into()));
                }
            }
            Action::UpdateRegistry { id, fields } => self.push(v1::UPDATE_REGISTRY.id(*id).fields(fields)),
            Action::SetUpstreams { registry, upstreams, open_shared_upstreams, .. } => {
                let order = UpstreamOrder {
                    upstream_ids: upstreams.iter().map(|upstream| upstream.id(&self.upstreams)).collect(),
                    if_upstream_ids: None,
                    open_shared_upstreams: open_shared_upstreams.then_some(true),
                };
                self.push(v1::REPLACE_REGISTRY_UPSTREAMS.id(registry.id(&self.registries)).fields(&order));
            }
            Action::DeleteRegistry { id } => self.push(v1::DELETE_REGISTRY.id(*id)),

            Action::CreateUpstream { index } => {
                let desired = &desired.upstreams[*index];
                next_id(&mut self.upstreams, *index);
                let fields = UnlinkedUpstreamFields { group_id: named(&desired.group), settings: desired.all_fields() };
                self.push(v1::CREATE_UNLINKED_UPSTREAM.fields(&fields));
            }
            Action::UpdateUpstream { id, fields, credentials_of } => {
                let fields = match credentials_of {
                    Some(index) => desired.upstreams[*index].with_credentials(fields),
                    None => UpstreamSpec::clone(fields),
                };
                self.push(v1::UPDATE_UPSTREAM.id(*id).fields(&fields));
            }
            Action::DeleteUpstream { id } => self.push(v1::DELETE_UPSTREAM.id(*id)),

            Action::CreateCleanupPolicy { group, fields } => {
                self.push(v1::CREATE_CLEANUP_POLICY.id(named(group)).fields(fields));
            }
            Action::UpdateCleanupPolicy { group, fields } => {
                self.push(v1::UPDATE_CLEANUP_POLICY.id(named(group)).fields(fields));
            }
            Action::ScheduleWarmUp { registry, fields } => {
                self.push(v1::SCHEDULE_WARM_UP.id(registry.id(&self.registries)).fields(fields));
            }
            Action::DeleteWarmUp { registry } => self.push(v1::DELETE_WARM_UP.id(*registry)),

            Action::CreateWebhook { group, fields } => self.push(v1::PUT_WEBHOOK.id(named(group)).fields(fields)),
            Action::UpdateWebhook { group, fields } => self.push(v1::UPDATE_WEBHOOK.id(named(group)).fields(fields)),
            Action::DeleteWebhook { group, name } => {
                self.push(v1::DELETE_WEBHOOK.id(GroupName::Id(*group)).fields(&WebhookName { name: name.clone() }));
            }

            Action::CreateIdentityProvider { index, fields } => {
                next_id(&mut self.providers, *index);
                self.push(v1::CREATE_IDENTITY_PROVIDER.fields(fields));
            }
            Action::ReplaceIdentityProvider { id, fields } => {
                self.push(v1::REPLACE_IDENTITY_PROVIDER.id(*id).fields(fields));
            }
            Action::DeleteIdentityProvider { id } => self.push(v1::DELETE_IDENTITY_PROVIDER.id(*id)),
            Action::CreateSignInRule { provider, rule } => {
                self.push(v1::CREATE_SIGN_IN_RULE.fields(&rule.spec(provider.id(&self.providers))));
            }
            Action::ReplaceSignInRule { id, fields } => self.push(v1::REPLACE_SIGN_IN_RULE.id(*id).fields(fields)),
            Action::DeleteSignInRule { id } => self.push(v1::DELETE_SIGN_IN_RULE.id(*id)),
            Action::ReplaceGitLab { settings } => {
                let change = GitLabChange { settings: settings.clone(), if_updated_at: None, if_absent: false };
                self.push(v1::REPLACE_GITLAB.fields(&change));
            }
        }
    }
}

/// Gives the next new object of a kind the ID that it has within the transaction.
fn next_id(ids: &mut HashMap<usize, u64>, index: usize) -> u64 {
    let id = DRY_RUN_IDS + ids.len() as u64 + 1;
    ids.insert(index, id);
    id
}

/// The place of a request in the transaction. Nobody sees the states between the requests, but each can only refer to
/// what exists by then.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// Deletions of objects whose number is limited make room for new ones.
    MakeRoom,
    AsPlanned,
    /// The server deletes the newest upstream at the least cost.
    DeleteUpstream(Reverse<u64>),
    /// Rules name teams and registries.
    Rules,
}

impl Phase {
    fn of(action: &Action) -> Self {
        match action {
            Action::DeleteWebhook { .. } | Action::DeleteSignInRule { .. } | Action::DeleteIdentityProvider { .. } => {
                Self::MakeRoom
            }
            Action::DeleteUpstream { id } => Self::DeleteUpstream(Reverse(*id)),
            Action::ChangeRules { .. } => Self::Rules,
            _ => Self::AsPlanned,
        }
    }
}

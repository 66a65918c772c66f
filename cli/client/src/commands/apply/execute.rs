//! Sends the API requests that `roadstead apply` has planned, step by step. If a step fails, the completed steps are
//! not undone, and the next run plans what is left.

use std::cell::RefCell;
use std::collections::HashMap;

use roadstead_api::hazard::{
    AcceptedHazards, DisplacedNames, Hazard, Preview, PreviewFields, PreviewStep, RefusedStep,
};
use roadstead_api::{
    FORGOTTEN_NAMES_MAX, ForgetSourcesFields, FullRegistryFields, GitLabChange, GroupName, GroupSpec, LinkFields,
    LinkPosition, RegistrySpec, Request, SharedLinkFields, UnlinkedUpstreamFields, UpstreamSpec, WebhookName, v1,
};
use roadstead_cli_common::api::{Api, ApiError};
use roadstead_cli_common::exit::progress;
use roadstead_proto::metadata::query::DRY_RUN_IDS;
use serde::de::DeserializeOwned;

use super::file::DesiredState;
use super::server_state::ServerState;
use super::steps::{Action, Plan, Step};
use crate::find::Named as _;

/// The server's IDs of the objects that the steps of the plan refer to. A registry or upstream that is new has no ID
/// during planning, so the plan refers to it by its index in the file. Once it is created, its ID is stored here under
/// that index.
struct ServerIds {
    registries: HashMap<usize, u64>,
    upstreams: HashMap<usize, u64>,
    providers: HashMap<usize, u64>,
    /// The ID of each link between a registry and an upstream, by registry ID and upstream ID.
    links: HashMap<(u64, u64), u64>,
}

impl ServerIds {
    fn of(actual: &ServerState) -> Self {
        let links = actual.registries.iter().flat_map(|registry| {
            registry.registry_upstreams.iter().map(|link| ((registry.id(), link.upstream_id), link.id))
        });
        Self {
            registries: HashMap::new(),
            upstreams: HashMap::new(),
            providers: HashMap::new(),
            links: links.collect(),
        }
    }
}

/// Where the requests of the steps go, so that a preview has exactly those that are sent later.
enum Target<'a> {
    Server(&'a Api),
    Preview(&'a RefCell<PreviewedRequests>),
}

#[derive(Default)]
struct PreviewedRequests {
    steps: Vec<PreviewStep>,
    /// The number of steps of each operation.
    counts: HashMap<&'static str, u64>,
}

impl PreviewedRequests {
    fn push<T>(&mut self, request: Request<T>) {
        *self.counts.entry(request.operation.id).or_default() += 1;
        self.steps.push(request.into());
    }
}

impl Target<'_> {
    /// Sends a request, or adds it to the preview. Only the server gives a response.
    async fn call<T: DeserializeOwned>(&self, action: &str, request: Request<T>) -> Result<Option<T>, ApiError> {
        match self {
            Self::Server(api) => return Ok(Some(api.call(action, request).await?.into_value())),
            Self::Preview(steps) if request.operation.can_be_previewed() => steps.borrow_mut().push(request),
            Self::Preview(_) => {}
        }
        Ok(None)
    }

    /// The ID that the preview gives to the latest object that one of these operations has created.
    fn previewed_id(&self, operations: &[&str]) -> u64 {
        let Self::Preview(requests) = self else { return 0 };
        let requests = requests.borrow();
        let created: u64 = operations.iter().filter_map(|operation| requests.counts.get(*operation)).sum();
        DRY_RUN_IDS + created
    }

    fn previewed_upstream(&self) -> u64 {
        self.previewed_id(&[v1::CREATE_UPSTREAM.operation.id, v1::CREATE_UNLINKED_UPSTREAM.operation.id])
    }

    fn previewed_link(&self) -> u64 {
        self.previewed_id(&[v1::CREATE_UPSTREAM.operation.id, v1::CREATE_LINK.operation.id])
    }
}

/// What the server says about a plan before any step is executed.
#[derive(Default)]
pub(super) struct Forecast {
    /// The hazards of the steps, and those of `displaced`.
    pub(super) hazards: Vec<Hazard>,
    /// The private names that the plan as a whole displaces.
    pub(super) displaced: Vec<DisplacedNames>,
    /// The error of the first step that the server would refuse.
    pub(super) refusal: Option<ApiError>,
    /// If false, the server still refuses each step that is invalid or has a hazard that was not accepted, but the
    /// earlier steps then stay in force.
    pub(super) is_complete: bool,
}

pub(super) async fn forecast(api: &Api, desired: &DesiredState, actual: &ServerState, plan: &Plan) -> Forecast {
    let preview = async {
        let requests = RefCell::<PreviewedRequests>::default();
        let mut numbers = ServerIds::of(actual);
        let mut step_of_request = Vec::new();
        for step in &plan.0 {
            execute_step(&Target::Preview(&requests), desired, step, &mut numbers).await?;
            step_of_request.resize(requests.borrow().steps.len(), step);
        }

        let fields = PreviewFields { steps: requests.into_inner().steps };
        let preview = api.call("preview the changes", v1::PREVIEW_CHANGES.fields(&fields)).await?;
        let Preview { mut hazards, is_complete, refusal, displaced } = preview.into_value();
        hazards.extend(displaced.iter().map(|names| names.hazard.clone()));
        let refusal = refusal.and_then(|RefusedStep { index, error }| {
            Some(ApiError::of_preview(action_of(step_of_request.get(index)?), error))
        });
        Ok::<_, ApiError>(Forecast { hazards, displaced, refusal, is_complete })
    };
    preview.await.unwrap_or_default()
}

/// Names a step in an error message.
fn action_of(step: &Step) -> String {
    format!("apply `{}`", step.lines.first().map_or("", String::as_str))
}

/// Executes the steps of the plan in order. If one fails, prints the steps that remain.
pub(crate) async fn execute(
    api: &Api,
    desired: &DesiredState,
    actual: &ServerState,
    plan: &Plan,
) -> Result<(), ApiError> {
    let mut numbers = ServerIds::of(actual);
    for (done, step) in plan.0.iter().enumerate() {
        if let Err(error) = execute_step(&Target::Server(api), desired, step, &mut numbers).await {
            let total = plan.0.len();
            let left = plan.lines_after(done).collect::<Vec<_>>().join("\n");
            progress(format_args!("{done} of {total} steps were completed and remain in effect. Remaining:\n{left}\n"));
            if !error.hazards().is_empty() {
                let kinds = AcceptedHazards::default().and(error.hazards());
                progress(format_args!(
                    "The next step has hazards. To accept them, run the command again with --accept {kinds}."
                ));
            }
            return Err(error);
        }
    }
    Ok(())
}

/// Lets private names follow the new lookup order. The steps leave them with their sources, because a configuration
/// between two steps may displace names that the file does not.
pub(super) async fn forget_sources(api: &Api, displaced: &[DisplacedNames]) -> Result<(), ApiError> {
    // The hazards of these names have been confirmed with the plan.
    let api = api.accepting(AcceptedHazards::all());
    for DisplacedNames { registry_id, repositories, .. } in displaced {
        for names in repositories.chunks(FORGOTTEN_NAMES_MAX) {
            let request = v1::FORGET_SOURCES.id(*registry_id).fields(&ForgetSourcesFields { names: names.to_vec() });
            api.call("forget the sources of the displaced private names", request).await?;
        }
    }
    Ok(())
}

async fn execute_step(
    api: &Target<'_>,
    desired: &DesiredState,
    step: &Step,
    numbers: &mut ServerIds,
) -> Result<(), ApiError> {
    let action = &action_of(step);
    match &step.action {
        Action::CreateGroup { path } => {
            api.call(action, v1::CREATE_GROUP.fields(&GroupSpec { path: path.clone() })).await?;
        }
        Action::ChangeRules { group, change } => {
            api.call(action, v1::CHANGE_GROUP_RULES.id(group.as_str().into()).fields(change)).await?;
        }
        Action::ChangeTeams { group, change } => {
            api.call(action, v1::CHANGE_TEAMS.id(group.as_str().into()).fields(change)).await?;
        }
        Action::CreateRegistry { index } => {
            let desired = &desired.registries[*index];
            let RegistrySpec { common, access } = &desired.settings;
            let created =
                api.call(action, v1::CREATE_REGISTRY.id(desired.group.as_str().into()).fields(common)).await?;
            let id =
                created.map_or_else(|| api.previewed_id(&[v1::CREATE_REGISTRY.operation.id]), |created| created.id());
            numbers.registries.insert(*index, id);
            set_further_fields(api, action, id, access).await?;
        }
        Action::UpdateRegistry { id, fields, further } => {
            let spec = RegistrySpec { common: fields.clone(), access: further.clone() };
            api.call(action, v1::UPDATE_REGISTRY.id(*id).fields(&spec)).await?;
        }
        Action::CreateUpstream { index, registry } => {
            let desired = &desired.upstreams[*index];
            let registry = registry.id(&numbers.registries);
            // The upstream is created together with its allow and deny filters. With two requests, clients could pull
            // denied images before the filters are set.
            let fields = desired.all_fields();
            let created = api.call(action, v1::CREATE_UPSTREAM.id(registry).fields(&fields)).await?;

            let (id, link) = match created {
                Some(created) => (created.id(), created.registry_upstreams.first().map_or(0, |position| position.id)),
                None => (api.previewed_upstream(), api.previewed_link()),
            };
            numbers.upstreams.insert(*index, id);
            numbers.links.insert((registry, id), link);
        }
        Action::CreateUnlinkedUpstream { index } => {
            let desired = &desired.upstreams[*index];
            let fields =
                UnlinkedUpstreamFields { group_id: desired.group.as_str().into(), settings: desired.all_fields() };
            let created = api.call(action, v1::CREATE_UNLINKED_UPSTREAM.fields(&fields)).await?;
            numbers.upstreams.insert(*index, created.map_or_else(|| api.previewed_upstream(), |created| created.id()));
        }
        Action::UpdateUpstream { id, fields, credentials_of } => {
            let fields = match credentials_of {
                Some(index) => desired.upstreams[*index].with_credentials(fields),
                None => UpstreamSpec::clone(fields),
            };

            // All fields are sent in one request, so that the upstream's new URL is never used with its old allow and
            // deny filters.
            api.call(action, v1::UPDATE_UPSTREAM.id(*id).fields(&fields)).await?;
        }
        Action::Link { registry, upstream, open_shared_upstreams } => {
            let registry_id = registry.id(&numbers.registries);
            let upstream_id = upstream.id(&numbers.upstreams);
            let common = LinkFields { registry_id, upstream_id };
            let open_shared_upstreams = open_shared_upstreams.then_some(true);
            let fields = SharedLinkFields { common, open_shared_upstreams };
            let link = api.call(action, v1::CREATE_LINK.fields(&fields)).await?;
            numbers.links.insert((registry_id, upstream_id), link.map_or_else(|| api.previewed_link(), |link| link.id));
        }
        Action::Move { registry, upstream, position } => {
            let registry = registry.id(&numbers.registries);
            let upstream = upstream.id(&numbers.upstreams);
            let link = numbers.links.get(&(registry, upstream)).copied().unwrap_or_default();
            let fields = LinkPosition { position: i64::try_from(*position).unwrap_or(i64::MAX) };
            api.call(action, v1::MOVE_LINK.id(link).fields(&fields)).await?;
        }
        Action::Unlink { link } => {
            api.call(action, v1::DELETE_LINK.id(*link)).await?;
        }
        Action::DeleteRegistry { id } => delete(api, action, v1::DELETE_REGISTRY.id(*id)).await?,
        Action::DeleteUpstream { id } => delete(api, action, v1::DELETE_UPSTREAM.id(*id)).await?,
        Action::CreateCleanupPolicy { group, fields } => {
            api.call(action, v1::CREATE_CLEANUP_POLICY.id(group.as_str().into()).fields(fields)).await?;
        }
        Action::UpdateCleanupPolicy { group, fields } => {
            api.call(action, v1::UPDATE_CLEANUP_POLICY.id(group.as_str().into()).fields(fields)).await?;
        }
        Action::ScheduleWarmUp { registry, fields } => {
            api.call(action, v1::SCHEDULE_WARM_UP.id(registry.id(&numbers.registries)).fields(fields)).await?;
        }
        Action::DeleteWarmUp { registry } => delete(api, action, v1::DELETE_WARM_UP.id(*registry)).await?,
        Action::CreateWebhook { group, fields } => {
            // The signing secret in the response is not printed, because the output often ends up in the log of a job.
            api.call(action, v1::PUT_WEBHOOK.id(group.as_str().into()).fields(fields)).await?;
        }
        Action::UpdateWebhook { group, fields } => {
            api.call(action, v1::UPDATE_WEBHOOK.id(group.as_str().into()).fields(fields)).await?;
        }
        Action::DeleteWebhook { group, name } => {
            let name = WebhookName { name: name.clone() };
            delete(api, action, v1::DELETE_WEBHOOK.id(GroupName::Id(*group)).fields(&name)).await?;
        }
        Action::CreateIdentityProvider { index, fields } => {
            let created = api.call(action, v1::CREATE_IDENTITY_PROVIDER.fields(fields)).await?;
            let previewed = || api.previewed_id(&[v1::CREATE_IDENTITY_PROVIDER.operation.id]);
            numbers.providers.insert(*index, created.map_or_else(previewed, |created| created.id));
        }
        Action::ReplaceIdentityProvider { id, fields } => {
            api.call(action, v1::REPLACE_IDENTITY_PROVIDER.id(*id).fields(fields)).await?;
        }
        Action::DeleteIdentityProvider { id } => delete(api, action, v1::DELETE_IDENTITY_PROVIDER.id(*id)).await?,
        Action::CreateSignInRule { provider, rule } => {
            api.call(action, v1::CREATE_SIGN_IN_RULE.fields(&rule.spec(provider.id(&numbers.providers)))).await?;
        }
        Action::ReplaceSignInRule { id, fields } => {
            api.call(action, v1::REPLACE_SIGN_IN_RULE.id(*id).fields(fields)).await?;
        }
        Action::DeleteSignInRule { id } => delete(api, action, v1::DELETE_SIGN_IN_RULE.id(*id)).await?,
        Action::ReplaceGitLab { settings } => {
            let change = GitLabChange { settings: settings.clone(), if_updated_at: None, if_absent: false };
            api.call(action, v1::REPLACE_GITLAB.fields(&change)).await?;
        }
    }
    Ok(())
}

async fn set_further_fields(
    api: &Target<'_>,
    action: &str,
    registry: u64,
    fields: &FullRegistryFields,
) -> Result<(), ApiError> {
    if *fields != FullRegistryFields::default() {
        api.call(action, v1::UPDATE_REGISTRY.id(registry).fields(&fields.clone().into())).await?;
    }
    Ok(())
}

/// Deletes an object. A 404 counts as success, because an upstream may already be gone: when a registry is deleted, the
/// server also deletes its unshared upstreams.
async fn delete(api: &Target<'_>, action: &str, request: Request<()>) -> Result<(), ApiError> {
    match api.call(action, request).await {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

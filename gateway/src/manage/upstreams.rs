//! Upstreams: U1 and U3 to U8 of the contract.

use roadstead_proto::domain::command::Command;
use roadstead_proto::domain::configuration::Configuration;
use roadstead_proto::domain::outcome::Outcome;
use roadstead_proto::domain::principal::{Role, TokenHash};
use roadstead_proto::domain::secret::Secret;
use roadstead_proto::domain::upstream::{ApprovedSettings, Upstream, UpstreamSettings, UpstreamUrl};
use tracing::{info, warn};
use url::Host;

use super::endpoint::Endpoint;
use super::error::ApiError;
use super::registries::unexpected;
use super::reply::Reply;
use super::request::Call;
use super::serve::Route;
use super::upstream_settings::{self, CredentialChange, CredentialParams};
use crate::api::{
    self, ConnectionFields, FullUpstreamFields, UpstreamFields, UpstreamOfRegistry, UpstreamPosition, UpstreamQuery,
    UpstreamWithRegistries,
};
use crate::audit::record::RuleChanges;
use crate::secret_parts;
use crate::upstream::network::on_behalf_of;

/// How often a change of an upstream is tried if other clients change it too. Each conflict means that another change
/// succeeded, so as many clients would have to change the same upstream at once.
const CHANGE_TRIES_MAX: usize = 1000;

const OF_A_GROUP: &str = "/api/v4/groups/{id}/-/virtual_registries/container/upstreams";
const OF_A_REGISTRY: &str = "/api/v4/virtual_registries/container/registries/{id}/upstreams";
const ONE: &str = "/api/v4/virtual_registries/container/upstreams/{id}";
const CACHE: &str = "/api/v4/virtual_registries/container/upstreams/{id}/cache";

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::with(
            Endpoint::get("U1", OF_A_GROUP, "List the upstreams of a group").in_pages().answers::<Vec<api::Upstream>>(),
            list,
        ),
        Route::new(
            Endpoint::get("U3", OF_A_REGISTRY, "List the upstreams of a virtual registry, in lookup order")
                .answers::<Vec<UpstreamOfRegistry>>(),
            list_of_registry,
        ),
        Route::with(
            Endpoint::post("U4", OF_A_REGISTRY, "Create an upstream, as the last one of a virtual registry")
                .requires(&["url", "name"])
                .answers::<UpstreamOfRegistry>(),
            create,
        ),
        Route::new(Endpoint::get("U5", ONE, "Show an upstream").answers::<UpstreamWithRegistries>(), show),
        Route::with(Endpoint::patch("U6", ONE, "Change an upstream").answers::<api::Upstream>(), update),
        Route::new(Endpoint::delete("U7", ONE, "Delete an upstream and its cache"), delete),
        Route::new(Endpoint::delete("U8", CACHE, "Delete the cache of an upstream"), purge),
    ]
}

async fn list(call: Call, query: UpstreamQuery) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration)?;
    let words = query.upstream_name.unwrap_or_default().to_lowercase();
    let matches = |upstream: &&Upstream| {
        let name = upstream.settings.name.to_lowercase();
        upstream.group == group.id && words.split_whitespace().all(|word| name.contains(word))
    };
    call.page_of(configuration.upstreams.iter().filter(matches), api::Upstream::from)
}

async fn list_of_registry(call: Call) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, call.id())?;
    let links = configuration.links.iter().filter(|link| link.registry == registry.id);
    let upstreams = links.filter_map(|link| {
        let upstream = configuration.upstreams.iter().find(|upstream| upstream.id == link.upstream)?;
        Some(UpstreamOfRegistry { common: call.shown_upstream(upstream), registry_upstream: link.into() })
    });
    Reply::json(&upstreams.collect::<Vec<_>>())
}

async fn create(call: Call, fields: UpstreamFields) -> Result<Reply, ApiError> {
    let fields = FullUpstreamFields { common: fields, ..FullUpstreamFields::default() };
    let (upstream, configuration) = create_upstream(&call, fields).await?;
    let positions = UpstreamPosition::list(&configuration, upstream.id);
    let position = positions.into_iter().find(|position| position.registry_id == call.id());
    let registry_upstream = position.ok_or(ApiError::NotFound)?;
    Reply::json(&UpstreamOfRegistry { common: (&upstream).into(), registry_upstream })
}

/// Creates an upstream in the registry that the path names, in one step.
pub(super) async fn create_upstream(
    call: &Call,
    fields: FullUpstreamFields,
) -> Result<(Upstream, Configuration), ApiError> {
    let registry = call.registry(&call.configuration().await?, call.id())?;
    let settings = new_settings(call, fields).await?;
    let at_most = call.manage.limits.upstreams_per_registry;
    let command = Command::CreateUpstream { registry: registry.id, settings, at_most };
    let (outcome, configuration) = call.change(command).await?;
    let Outcome::UpstreamCreated { upstream, .. } = outcome else { return Err(unexpected(&outcome)) };
    Ok((call.upstream(&configuration, upstream.0)?, configuration))
}

pub(super) async fn new_settings(call: &Call, mut fields: FullUpstreamFields) -> Result<UpstreamSettings, ApiError> {
    let connection = std::mem::take(&mut fields.common.connection);
    let url = upstream_settings::url(&connection)?.ok_or_else(|| ApiError::missing("url"))?;
    let mut settings = UpstreamSettings::new("", url);
    upstream_settings::apply(&fields, call.caller.role, &mut settings)?;
    upstream_settings::set_token_host(fields.token_host.as_deref(), call.caller.role, &mut settings)?;
    let credentials = credentials(call, &connection)?.pair()?;
    settings.credentials = credentials.map(|pair| pair.seal(&call.manage.keyring)).transpose()?;
    permitted(call, &settings.url).await?;
    Ok(settings)
}

/// Shorter secrets are not searched for: passwords contain them by chance, and the refusal would help to guess them.
const OWN_SECRET_MIN: usize = 16;

/// The credentials of a request. Refuses a token or key of this server: a client that reads passwords from places that others name
/// could send one by mistake, and the upstream would receive it.
pub(super) fn credentials(call: &Call, fields: &ConnectionFields) -> Result<CredentialParams, ApiError> {
    // First, because the length bounds the search below.
    let params = CredentialParams::new(fields.clone())?;
    let snapshot = call.manage.snapshots.current();
    let is_own =
        |text: &str| snapshot.tokens.presented(&TokenHash::of(text)).is_some() || call.manage.keyring.has_key(text);
    let own_secrets = call.manage.own_secrets.iter().map(Secret::expose).filter(|own| own.len() >= OWN_SECRET_MIN);
    let has_own = |password: &str| {
        secret_parts::any_part(password, is_own)
            || own_secrets.clone().any(|own| secret_parts::has_secret(password, own))
    };
    if fields.password.as_ref().is_some_and(|password| has_own(password.expose())) {
        // The refusal confirms a guess.
        warn!(request = ?call.request, name = call.caller.name().name, "a secret of Roadstead was given as the password of an upstream: replace it unless this caller may know it");
        return Err(ApiError::field("password", "is a token or key of Roadstead itself, and is not sent to upstreams"));
    }
    Ok(params)
}

/// Refuses an address that the network policy closes. Only admins learn that a host name resolves to one: others could explore which
/// names the internal network has, because a name that does not resolve is accepted. No request is ever sent to such an address.
pub(super) async fn permitted(call: &Call, url: &UpstreamUrl) -> Result<(), ApiError> {
    let checked = on_behalf_of(Some(call.caller.group), call.manage.client.check_address(url));
    let Err(error) = checked.await else { return Ok(()) };
    match url.api("").host() {
        Some(Host::Domain(host)) if call.caller.role != Role::Admin => {
            info!(request = ?call.request, host, %error, "nothing can be pulled from an upstream: its host name resolves to a closed address");
            Ok(())
        }
        _ => Err(ApiError::field("url", error)),
    }
}

async fn show(call: Call) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let upstream = call.upstream(&configuration, call.id())?;
    let registry_upstreams = UpstreamPosition::list(&configuration, upstream.id);
    Reply::json(&UpstreamWithRegistries { common: (&upstream).into(), registry_upstreams })
}

async fn update(call: Call, fields: UpstreamFields) -> Result<Reply, ApiError> {
    let fields = FullUpstreamFields { common: fields, ..FullUpstreamFields::default() };
    let (upstream, _) = update_upstream(&call, fields).await?;
    Reply::json(&api::Upstream::from(&upstream))
}

/// Changes the upstream that the path names, in one step.
pub(super) async fn update_upstream(
    call: &Call,
    fields: FullUpstreamFields,
) -> Result<(Upstream, Configuration), ApiError> {
    let configuration = call.configuration().await?;
    let upstream = call.upstream(&configuration, call.id())?;
    let url = upstream_settings::url(&fields.common.connection)?;
    // An unchanged address is not checked again. It may have been closed since it was set, and the other fields must
    // remain changeable.
    if let Some(url) = url.as_ref().filter(|url| !upstream.settings.url.is_same_address(url)) {
        permitted(call, url).await?;
    }
    let may_claim_names = call.caller.role == Role::Admin || !is_shared(&configuration, &upstream);
    let settings = |upstream: &Upstream| {
        let settings = changed(call, &fields, url.as_ref(), upstream)?;
        // The admin has shared it for these names. With others, it could take over the images of other groups.
        if !may_claim_names && settings.owns != upstream.settings.owns {
            return Err(ApiError::field(
                "owns",
                "can only be changed by an admin, because other groups use this upstream",
            ));
        }
        Ok(settings)
    };
    amend(call, upstream, settings).await
}

/// Whether a registry of another group uses the upstream.
fn is_shared(configuration: &Configuration, upstream: &Upstream) -> bool {
    let is_foreign =
        |id| configuration.registries.iter().any(|registry| registry.id == id && registry.group != upstream.group);
    configuration.links.iter().any(|link| link.upstream == upstream.id && is_foreign(link.registry))
}

/// The settings of an upstream after a change.
fn changed(
    call: &Call,
    fields: &FullUpstreamFields,
    url: Option<&UpstreamUrl>,
    upstream: &Upstream,
) -> Result<UpstreamSettings, ApiError> {
    let keyring = &call.manage.keyring;
    let mut settings = upstream.settings.clone();
    let has_new_host =
        upstream_settings::set_token_host(fields.token_host.as_deref(), call.caller.role, &mut settings)?;
    let has_moved = has_new_host || url.is_some_and(|url| !settings.url.is_same_address(url));
    let credentials = credentials(call, &fields.common.connection)?;
    match credentials.amend(settings.credentials.as_ref(), has_moved, keyring)? {
        CredentialChange::Kept => {}
        CredentialChange::Cleared => settings.credentials = None,
        CredentialChange::Set(pair) => settings.credentials = Some(pair.seal(keyring)?),
    }
    if let Some(url) = url {
        settings.url = url.clone();
    }
    if has_moved && call.caller.role != Role::Admin {
        settings.approved = ApprovedSettings::default();
    }
    upstream_settings::apply(fields, call.caller.role, &mut settings)?;
    Ok(settings)
}

/// Changes an upstream by a function of its present state. Retries if another client changed it at the same time.
pub(super) async fn amend(
    call: &Call,
    mut upstream: Upstream,
    settings: impl Fn(&Upstream) -> Result<UpstreamSettings, ApiError>,
) -> Result<(Upstream, Configuration), ApiError> {
    let mut tries = 1;
    loop {
        let mut settings = settings(&upstream)?;
        settings.note_rotation(&upstream.settings, call.manage.clock.now());
        let rules =
            RuleChanges::between(upstream.settings.rules.as_slice(), settings.rules.as_slice(), ToString::to_string);
        let command = Command::UpdateUpstream { id: upstream.id, settings, if_updated_at: Some(upstream.updated_at) };
        match call.change_rules(command, rules).await {
            Ok((_, configuration)) => return Ok((call.upstream(&configuration, upstream.id.0)?, configuration)),
            Err(ApiError::Changed) if tries < CHANGE_TRIES_MAX => {
                tries += 1;
                upstream = call.upstream(&call.configuration().await?, upstream.id.0)?;
            }
            Err(error) => return Err(error),
        }
    }
}

async fn delete(call: Call) -> Result<Reply, ApiError> {
    let upstream = call.upstream(&call.configuration().await?, call.id())?;
    call.change(Command::DeleteUpstream(upstream.id)).await?;
    Ok(Reply::empty())
}

async fn purge(call: Call) -> Result<Reply, ApiError> {
    let upstream = call.upstream(&call.configuration().await?, call.id())?;
    call.change(Command::PurgeUpstream(upstream.id)).await?;
    Ok(Reply::empty())
}

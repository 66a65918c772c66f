//! Upstreams: U1 and U3 to U8 of the contract.

use roadstead_api::{
    self as api, ConnectionFields, UpstreamFields, UpstreamOfRegistry, UpstreamPosition, UpstreamQuery, UpstreamSpec,
    UpstreamWithRegistries, secret_parts, v4,
};
use roadstead_base::metadata::snapshot::Snapshot;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::configuration::upstream::{ApprovedSettings, Upstream, UpstreamSettings, UpstreamUrl};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_upstream::transport::private_addresses::on_behalf_of;
use tracing::{info, warn};
use url::Host;

use super::registries::unexpected;
use super::upstream_credentials::{CredentialChange, CredentialParams, has_moved};
use crate::audited_changes::rule_changes;
use crate::call::{Call, SettingsCall};
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;

/// How often a change of an upstream is tried if other clients change it too. Each conflict means that another change
/// succeeded, so as many clients would have to change the same upstream at once.
pub(crate) const CHANGE_TRIES_MAX: usize = 1000;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::with(v4::LIST_UPSTREAMS, list),
        Route::new(v4::LIST_REGISTRY_UPSTREAMS, list_of_registry),
        Route::with(v4::CREATE_UPSTREAM, create),
        Route::new(v4::SHOW_UPSTREAM, show),
        Route::with(v4::UPDATE_UPSTREAM, update),
        Route::new(v4::DELETE_UPSTREAM, delete),
        Route::new(v4::PURGE_UPSTREAM, purge),
    ]
}

async fn list(call: SettingsCall, query: UpstreamQuery) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration)?;
    let words = query.upstream_name.unwrap_or_default().to_lowercase();
    let matches = |upstream: &&Upstream| {
        let name = upstream.settings.name.to_lowercase();
        upstream.group == group.id && words.split_whitespace().all(|word| name.contains(word))
    };
    call.page_of(configuration.upstreams.iter().filter(matches), api::Upstream::from)
}

async fn list_of_registry(call: SettingsCall) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, call.id())?;
    let links = configuration.links.iter().filter(|link| link.registry == registry.id);
    let upstreams = links.filter_map(|link| {
        let upstream = configuration.upstreams.iter().find(|upstream| upstream.id == link.upstream)?;
        Some(UpstreamOfRegistry { common: call.shown_upstream(upstream), registry_upstream: link.into() })
    });
    Reply::json(&upstreams.collect::<Vec<_>>())
}

async fn create(call: SettingsCall, fields: UpstreamFields) -> Result<Reply, ApiError> {
    let fields = UpstreamSpec { common: fields, ..UpstreamSpec::default() };
    let (upstream, configuration) = create_upstream(&call, fields).await?;
    let positions = UpstreamPosition::list(&configuration, upstream.id);
    let position = positions.into_iter().find(|position| position.registry_id == call.id());
    let registry_upstream = position.ok_or(ApiError::NotFound)?;
    Reply::json(&UpstreamOfRegistry { common: (&upstream).into(), registry_upstream })
}

/// Creates an upstream in the registry that the path names, in one step.
pub(crate) async fn create_upstream(
    call: &SettingsCall,
    fields: UpstreamSpec,
) -> Result<(Upstream, Configuration), ApiError> {
    let registry = call.registry(&call.configuration().await?, call.id())?;
    let settings = new_settings(call, fields).await?;
    let at_most = call.common.limits.upstreams_per_registry;
    let command = Command::CreateUpstream { registry: registry.id, settings, at_most };
    let (outcome, configuration) = call.change(command).await?;
    let Outcome::UpstreamCreated { upstream, .. } = outcome else { return Err(unexpected(&outcome)) };
    Ok((call.upstream(&configuration, upstream.0)?, configuration))
}

pub(crate) async fn new_settings(call: &SettingsCall, spec: UpstreamSpec) -> Result<UpstreamSettings, ApiError> {
    let url = spec.common.connection.parsed_url()?.ok_or_else(|| ApiError::missing("url"))?;
    let mut settings = UpstreamSettings::new("", url);
    spec.apply(&mut settings, call.caller.role)?;
    let credentials = credentials(call, &spec.common.connection)?.pair()?;
    settings.credentials = credentials.map(|pair| pair.seal(&call.services.keyring)).transpose()?;
    api::check_auth(None, &settings, call.caller.role)?;
    permitted(call, &settings.url).await?;
    Ok(settings)
}

/// Shorter secrets are not searched for: passwords contain them by chance, and the refusal would help to guess them.
const OWN_SECRET_MIN: usize = 16;

/// Whether a password contains a token of this server, its secret key, or one of its `other` secrets.
pub fn has_own_secret(password: &str, snapshot: &Snapshot, keyring: &Keyring, other: &[Secret]) -> bool {
    let is_own = |text: &str| snapshot.tokens.presented(&TokenHash::of(text)).is_some() || keyring.has_key(text);
    let mut other = other.iter().map(Secret::expose).filter(|own| own.len() >= OWN_SECRET_MIN);
    secret_parts::any_part(password, is_own) || other.any(|own| secret_parts::has_secret(password, own))
}

/// The credentials of a request. Refuses a token or key of this server: a client that reads passwords from places that others name
/// could send one by mistake, and the upstream would receive it.
pub(super) fn credentials(call: &SettingsCall, fields: &ConnectionFields) -> Result<CredentialParams, ApiError> {
    // First, because the length bounds the search below.
    let params = CredentialParams::new(fields.clone())?;
    let snapshot = call.common.snapshots.current();
    let has_own = |password| has_own_secret(password, &snapshot, &call.services.keyring, &call.services.own_secrets);
    if fields.password.as_ref().is_some_and(|password| has_own(password.expose())) {
        // The refusal confirms a guess.
        warn!(request = ?call.request, name = call.caller.name().name, "a secret of Roadstead was given as the password of an upstream: replace it unless this caller may know it");
        return Err(ApiError::field("password", "is a token or key of Roadstead itself, and is not sent to upstreams"));
    }
    Ok(params)
}

/// Refuses an address that the network policy closes. Only admins learn that a host name resolves to one: others could explore which
/// names the internal network has, because a name that does not resolve is accepted. No request is ever sent to such an address.
pub(crate) async fn permitted(call: &SettingsCall, url: &UpstreamUrl) -> Result<(), ApiError> {
    let checked = on_behalf_of(Some(call.caller.group), call.services.client.check_address(url));
    let Err(error) = checked.await else { return Ok(()) };
    match url.api("").host() {
        Some(Host::Domain(host)) if call.caller.role != Role::Admin => {
            info!(request = ?call.request, host, %error, "nothing can be pulled from an upstream: its host name resolves to a closed address");
            Ok(())
        }
        _ => Err(ApiError::field("url", error)),
    }
}

async fn show(call: SettingsCall) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let upstream = call.upstream(&configuration, call.id())?;
    let registry_upstreams = UpstreamPosition::list(&configuration, upstream.id);
    Reply::json(&UpstreamWithRegistries { common: (&upstream).into(), registry_upstreams })
}

async fn update(call: SettingsCall, fields: UpstreamFields) -> Result<Reply, ApiError> {
    let fields = UpstreamSpec { common: fields, ..UpstreamSpec::default() };
    let (upstream, _) = update_upstream(&call, fields).await?;
    Reply::json(&api::Upstream::from(&upstream))
}

/// Changes the upstream that the path names, in one step.
pub(crate) async fn update_upstream(
    call: &SettingsCall,
    fields: UpstreamSpec,
) -> Result<(Upstream, Configuration), ApiError> {
    let configuration = call.configuration().await?;
    let upstream = call.upstream(&configuration, call.id())?;
    let url = fields.common.connection.parsed_url()?;
    // An unchanged address is not checked again. It may have been closed since it was set, and the other fields must
    // remain changeable.
    if let Some(url) = url.as_ref().filter(|url| !upstream.settings.url.is_same_address(url)) {
        permitted(call, url).await?;
    }
    let may_claim_names = call.caller.role == Role::Admin || !is_shared(&configuration, &upstream);
    let settings = |upstream: &Upstream| {
        let settings = changed(call, &fields, upstream)?;
        // The admin has shared it for these names. With others, it could take over the images of other groups. Another address can
        // change what the same patterns mean.
        let owns_others = !settings.shared_policy().owns_the_same(&upstream.settings.shared_policy());
        if !may_claim_names && (owns_others || settings.host_only != upstream.settings.host_only) {
            let field = if owns_others { "owns" } else { "host_only" };
            return Err(ApiError::field(
                field,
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
fn changed(call: &SettingsCall, fields: &UpstreamSpec, upstream: &Upstream) -> Result<UpstreamSettings, ApiError> {
    let keyring = &call.services.keyring;
    let mut settings = upstream.settings.clone();
    fields.apply(&mut settings, call.caller.role)?;
    let has_moved = has_moved(&upstream.settings, &settings, call.caller.role);
    let credentials = credentials(call, &fields.common.connection)?;
    match credentials.amend(settings.credentials.as_ref(), has_moved, keyring)? {
        CredentialChange::Kept => {}
        CredentialChange::Cleared => settings.credentials = None,
        CredentialChange::Set(pair) => settings.credentials = Some(pair.seal(keyring)?),
    }

    // Without its keys, an upstream of a cloud would go on with the identity of the machine.
    if has_moved
        && upstream.settings.credentials.is_some()
        && settings.uses_machine()
        && fields.common.connection.username.is_none()
    {
        return Err(ApiError::field(
            "username",
            "and password are needed again for this change; empty ones remove the stored keys",
        ));
    }
    api::check_auth(Some(&upstream.settings), &settings, call.caller.role)?;
    if has_moved && call.caller.role != Role::Admin {
        settings.approved = ApprovedSettings::default();
    }

    Ok(settings)
}

/// Changes an upstream by a function of its present state. Retries if another client changed it at the same time.
pub(crate) async fn amend(
    call: &Call,
    mut upstream: Upstream,
    settings: impl Fn(&Upstream) -> Result<UpstreamSettings, ApiError>,
) -> Result<(Upstream, Configuration), ApiError> {
    let mut tries = 1;
    loop {
        let settings = settings(&upstream)?;
        let rules = rule_changes(upstream.settings.rules.as_slice(), settings.rules.as_slice());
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

async fn delete(call: SettingsCall) -> Result<Reply, ApiError> {
    let upstream = call.upstream(&call.configuration().await?, call.id())?;
    call.change(Command::DeleteUpstream(upstream.id)).await?;
    Ok(Reply::empty())
}

async fn purge(call: SettingsCall) -> Result<Reply, ApiError> {
    let upstream = call.upstream(&call.configuration().await?, call.id())?;
    call.change(Command::PurgeUpstream(upstream.id)).await?;
    Ok(Reply::empty())
}

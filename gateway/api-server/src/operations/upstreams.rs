//! Creates, updates, deletes and purges upstreams.

use roadstead_api::{self as api, ConnectionFields, UpstreamSpec};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::rule::Rule;
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings, UpstreamUrl};
use roadstead_proto::metadata::command::Command;
use roadstead_upstream::transport::private_addresses::on_behalf_of;
use tracing::{info, warn};
use url::Host;

use super::ANY_NUMBER_OF_UPSTREAMS;
use super::credentials::{CredentialChange, CredentialParams, has_moved};
use super::own_secrets::has_own_secret;
use crate::audited_changes::rule_changes;
use crate::call::{CHANGE_TRIES_MAX, Call, ChangeOptions, SettingsCall};
use crate::error::ApiError;

/// Creates an upstream and adds it to a registry, as one atomic change. The caller must already be authorised for that
/// registry.
pub(crate) async fn create(
    call: &SettingsCall,
    registry: RegistryId,
    settings: UpstreamSettings,
) -> Result<(Upstream, Configuration), ApiError> {
    let command = Command::CreateUpstream { registry, settings, at_most: ANY_NUMBER_OF_UPSTREAMS };
    let (id, configuration) = call.save(command).await?;
    Ok((call.upstream(&configuration, id)?, configuration))
}

/// Validates the settings of a new upstream, including its address, and encrypts its password.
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

/// Reads the upstream credentials from an API request. A password is refused if it contains a token or key of this
/// server, because it would be sent to the upstream. An attacker could try this by making an API client read the
/// password from the wrong file or environment variable.
pub(super) fn credentials(call: &SettingsCall, fields: &ConnectionFields) -> Result<CredentialParams, ApiError> {
    // `CredentialParams::new` validates the lengths. It runs first, because the lengths bound the cost of searching the
    // password for this server's own secrets.
    let params = CredentialParams::new(fields.clone())?;

    let snapshot = call.snapshot();
    if let Some(password) = &fields.password
        && has_own_secret(password.expose(), &snapshot, &call.services.keyring, &call.services.own_secrets)
    {
        // This is logged as a warning, because the refusal tells the caller that the value is a valid secret.
        warn!(request = ?call.request, name = call.caller.name().name, "one of Roadstead's own secrets was submitted \
             as an upstream password: rotate it unless this caller is meant to know it");
        return Err(ApiError::field(
            "password",
            "is one of Roadstead's own tokens or keys, which are never sent to upstreams",
        ));
    }

    Ok(params)
}

/// Refuses an upstream URL if its path is ambiguous, or if the network policy forbids its IP address.
///
/// For callers other than admins, a URL with a host name is always accepted. A refusal would tell them that this
/// internal host name exists. The gateway still never connects to a forbidden address.
pub(crate) async fn permitted(call: &SettingsCall, url: &UpstreamUrl) -> Result<(), ApiError> {
    // Some servers read `/a%2f..` and `/a/..;` as `/`, so such a path would give a repository a name that no rule has.
    if url.api("").path().contains(['%', ';']) {
        return Err(ApiError::field("url", "must not have `%`, `;` or characters that need encoding in its path"));
    }

    // A transaction looks up all its new addresses at once.
    if call.is_in_transaction() {
        return Ok(());
    }

    let checked = on_behalf_of(Some(call.caller.group), call.services.client.check_address(url));
    let Err(error) = checked.await else { return Ok(()) };

    match url.api("").host() {
        Some(Host::Domain(host)) if !call.is_admin() => {
            info!(request = ?call.request, host, %error, "nothing can be pulled from an upstream: its host name \
                 resolves to a blocked address; add its network to allow_upstream_networks");
            Ok(())
        }
        _ => Err(ApiError::field("url", error)),
    }
}

/// Updates an upstream, as one atomic change.
pub(crate) async fn update(
    call: &SettingsCall,
    id: u64,
    fields: UpstreamSpec,
) -> Result<(Upstream, Configuration), ApiError> {
    let configuration = call.configuration().await?;
    let upstream = call.upstream(&configuration, id)?;
    let url = fields.common.connection.parsed_url()?;

    // The network policy is checked only if the address changes. The policy may forbid the existing address by now, and
    // that must not block changes of other fields.
    if let Some(url) = &url
        && !upstream.settings.url.is_same_address(url)
    {
        permitted(call, url).await?;
    }

    amend(call, upstream, |upstream| changed_settings(call, &configuration, &fields, upstream)).await
}

/// The settings of an upstream after a change.
fn changed_settings(
    call: &SettingsCall,
    configuration: &Configuration,
    fields: &UpstreamSpec,
    upstream: &Upstream,
) -> Result<UpstreamSettings, ApiError> {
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

    // A change of the upstream's address or sign-in settings (`has_moved`) removes its stored credentials. Without
    // them, an upstream at a cloud provider would silently sign in as the gateway's machine. To prevent that, the
    // caller must either repeat the credentials or clear them explicitly.
    if has_moved
        && upstream.settings.credentials.is_some()
        && settings.uses_machine()
        && fields.common.connection.username.is_none()
    {
        return Err(ApiError::field(
            "username",
            "and password must be sent again for this change; send empty values to remove the stored keys",
        ));
    }

    api::check_auth(Some(&upstream.settings), &settings, call.caller.role)?;
    if !call.is_in_transaction() {
        check_host_in_rules(call, configuration, upstream, &settings)?;
    }

    Ok(settings)
}

/// Approves the hosts that an upstream claims by its name and by `stands_for`.
pub(crate) async fn approve(call: &Call, id: u64) -> Result<(Upstream, Configuration), ApiError> {
    let configuration = call.configuration().await?;
    let approved = |upstream: &Upstream| {
        let mut settings = upstream.settings.clone();
        settings.approve_hosts();
        check_host_in_rules(call, &configuration, upstream, &settings)?;
        Ok(settings)
    };
    amend(call, call.upstream(&configuration, id)?, approved).await
}

/// Refuses to change the full names of an upstream's images while rules or pins use them, because those would stop
/// matching. For an admin, this includes the rules of the groups that share the upstream, and those that they inherit.
/// A maintainer cannot take a host away from the company's rules at all.
///
/// `configuration` is that before or after the change.
pub(crate) fn check_host_in_rules(
    call: &Call,
    configuration: &Configuration,
    upstream: &Upstream,
    new: &UpstreamSettings,
) -> Result<(), ApiError> {
    let old = &upstream.settings;
    if (&old.name, &old.url, &old.stands_for, old.approved) == (&new.name, &new.url, &new.stands_for, new.approved) {
        return Ok(());
    }

    let changed = Upstream { settings: new.clone(), ..upstream.clone() };
    let has_same_address = upstream.settings.url.normalised_host() == new.url.normalised_host();

    for registry in configuration.registries_using(upstream.id).filter(|registry| call.caller.can_see(registry.group)) {
        let group = registry.group;
        let (old, new) = (upstream.host_for(group), changed.host_for(group));
        let has_old_host = |other: &Upstream| {
            let naming = other.naming_for(group);
            naming.host() == old || old.parse().is_ok_and(|host| naming.serves(&host))
        };
        let others = configuration.links_of(registry.id).filter(|link| link.upstream != upstream.id);
        if old == new || others.filter_map(|link| configuration.upstream(link.upstream)).any(has_old_host) {
            continue;
        }

        // The company loses nothing if the claim was never approved, or if another address has other images.
        let escapes_company = call.is_admin()
            && has_same_address
            && upstream.hosts_for_company(group).first() == Some(&old)
            && !changed.hosts_for_company(group).contains(&old);
        let owners = [group].into_iter().chain(escapes_company.then_some(GroupId::COMPANY));

        let old_prefix = format!("{old}/");
        for owner in owners.filter_map(|id| configuration.group(id)) {
            let applies = |rule: &Rule| owner.id == group || rule.is_inheritable();
            let mut rules = owner.rules.to_vec().into_iter().filter(applies);
            let Some(rule) = rules.find(|rule| rule.image.as_str().starts_with(&old_prefix)) else { continue };

            let place = if owner.id == upstream.group { String::new() } else { format!(" of group `{}`", owner.path) };
            return Err(ApiError::field(
                "stands_for",
                format_args!(
                    "must be {old} while the rule `{rule}`{place} names that host, which would become {new}; or \
                     remove the rule first"
                ),
            ));
        }
    }
    Ok(())
}

/// Updates an upstream. The closure `settings` computes the new settings from the upstream's current state. Retries if
/// another client changed the upstream at the same time.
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
        match call.change_with(command, ChangeOptions { rules, ..Default::default() }).await {
            Ok((_, configuration)) => return Ok((call.upstream(&configuration, upstream.id.0)?, configuration)),
            Err(ApiError::Changed) if tries < CHANGE_TRIES_MAX => {
                tries += 1;
                upstream = call.upstream(&*call.configuration().await?, upstream.id.0)?;
            }
            Err(error) => return Err(error),
        }
    }
}

pub(crate) async fn delete(call: SettingsCall, id: u64) -> Result<(), ApiError> {
    let upstream = call.load_upstream(id).await?;
    call.execute(Command::DeleteUpstream(upstream.id)).await
}

pub(crate) async fn purge(call: SettingsCall, id: u64) -> Result<(), ApiError> {
    let upstream = call.load_upstream(id).await?;
    call.execute(Command::PurgeUpstream(upstream.id)).await
}

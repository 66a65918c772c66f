//! The first configuration: created by the first start, and compared with the settings by every later one.

use roadstead_gateway::seal::{Keyring, SealError};
use roadstead_proto::domain::command::Bootstrap;
use roadstead_proto::domain::configuration::Configuration;
use roadstead_proto::domain::object::DEFAULT_GROUP;
use roadstead_proto::domain::registry::{Registry, RegistryId};
use roadstead_proto::domain::text::abbreviated;
use roadstead_proto::domain::upstream::{ApprovedSettings, Upstream, UpstreamSettings};

use crate::settings::Settings;
use crate::settings::upstreams::InitialUpstream;
use crate::written::DurationText;

const REGISTRY_NAME: &str = "default";

/// Creates the configuration of a new data directory or cluster.
pub(crate) fn bootstrap(settings: &Settings, keyring: &Keyring) -> Result<Bootstrap, SealError> {
    let upstreams = settings.upstreams.iter().map(|upstream| sealed(upstream, keyring)).collect::<Result<_, _>>()?;
    Ok(Bootstrap { group_path: DEFAULT_GROUP.to_owned(), registry_name: REGISTRY_NAME.to_owned(), upstreams })
}

/// Seals the password of an upstream, so that the metadata never contains it in plain text.
fn sealed(upstream: &InitialUpstream, keyring: &Keyring) -> Result<UpstreamSettings, SealError> {
    let credentials = upstream.credentials.as_ref();
    Ok(UpstreamSettings {
        credentials: credentials.map(|pair| keyring.credentials(&pair.username, &pair.password)).transpose()?,
        token_host: upstream.token_host.clone(),
        description: upstream.description.clone(),
        validity: upstream.validity,
        stale_if_error: upstream.stale_if_error,
        on_not_found: upstream.on_not_found,
        on_error: upstream.on_error,
        rules: upstream.rules.clone(),
        owns: upstream.owns.clone(),
        ca: upstream.ca.as_deref().map(Into::into),
        stands_for: upstream.stands_for.clone(),
        approved: ApprovedSettings { stands_for: upstream.stands_for.is_some(), hardened: upstream.hardened },
        hardened: upstream.hardened,
        counterparts: upstream.counterparts.clone(),
        ..UpstreamSettings::new(&*upstream.name, upstream.url.clone())
    })
}

/// The first registry and its upstreams, in lookup order.
pub(crate) fn first_registry(configuration: &Configuration) -> Option<(&Registry, Vec<&Upstream>)> {
    let registry = configuration.registries.iter().min_by_key(|registry| registry.id)?;
    Some((registry, upstreams_of(configuration, registry.id)))
}

fn upstreams_of(configuration: &Configuration, registry: RegistryId) -> Vec<&Upstream> {
    let mut links: Vec<_> = configuration.links.iter().filter(|link| link.registry == registry).collect();
    links.sort_by_key(|link| link.position);
    let find = |id| configuration.upstreams.iter().find(|upstream| upstream.id == id);
    links.into_iter().filter_map(|link| find(link.upstream)).collect()
}

/// Warning if configured upstreams are missing in the stored configuration, or differ there. Others may have been added since.
pub(crate) fn difference(configured: &[InitialUpstream], stored: &[&Upstream], keyring: &Keyring) -> Option<String> {
    let is_stored =
        |upstream: &&InitialUpstream| stored.iter().any(|stored| is_equal(upstream, &stored.settings, keyring));
    let differing: Vec<&str> =
        configured.iter().filter(|upstream| !is_stored(upstream)).map(|upstream| upstream.name.as_str()).collect();
    if differing.is_empty() {
        return None;
    }
    let list: Vec<String> = stored.iter().map(|upstream| described(&upstream.settings)).collect();
    Some(format!(
        "the configured upstreams {} differ from the stored ones and are ignored: --upstream, --cache-validity and [[upstream]] \
         apply on the first start only. Stored: {}. To change them, use `roadstead upstream` or `roadstead apply`",
        differing.join(", "),
        if list.is_empty() { "none".to_owned() } else { list.join("; ") }
    ))
}

fn is_equal(upstream: &InitialUpstream, stored: &UpstreamSettings, keyring: &Keyring) -> bool {
    // Credentials that cannot be sealed differ from all stored ones.
    let is_same_account = sealed(upstream, keyring).is_ok_and(|sealed| sealed.is_same_account(stored));
    upstream.name == stored.name
        && upstream.url == stored.url
        && upstream.description == stored.description
        && is_same_account
        && upstream.token_host == stored.token_host
        && upstream.validity == stored.validity
        && upstream.stale_if_error == stored.stale_if_error
        && upstream.on_not_found == stored.on_not_found
        && upstream.on_error == stored.on_error
        && upstream.rules == stored.rules
        && upstream.owns == stored.owns
        && upstream.stands_for == stored.stands_for
        && upstream.hardened == stored.hardened
        && upstream.counterparts == stored.counterparts
        && upstream.ca.as_deref() == stored.ca.as_deref()
}

fn described(settings: &UpstreamSettings) -> String {
    let validity = settings.validity;
    let validity =
        if validity.is_zero() { "valid for ever".to_owned() } else { format!("valid for {}", DurationText(validity)) };
    let account =
        settings.credentials.as_ref().map(|credentials| format!(", as {}", abbreviated(&credentials.username)));
    format!("{}={} ({validity}{})", settings.name, settings.url, account.unwrap_or_default())
}

#[cfg(test)]
#[path = "first_start_tests.rs"]
mod tests;

//! The initial group, registry and upstreams. The first start creates them from the settings, and later starts warn if
//! the settings differ from what is stored.

use roadstead_base::secrets::encryption::{Keyring, SealError};
use roadstead_cli_common::text_forms::DurationText;
use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::Registry;
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::metadata::command::Bootstrap;
use roadstead_proto::text::abbreviated;

use crate::settings::Settings;
use crate::settings::upstreams::InitialUpstream;

const REGISTRY_NAME: &str = "default";

/// Builds the initial configuration of a new server or cluster from the settings: the default group, one registry and
/// its upstreams.
pub(crate) fn bootstrap(settings: &Settings, keyring: &Keyring) -> Result<Bootstrap, SealError> {
    let upstreams = settings.upstreams.iter().map(|upstream| sealed(upstream, keyring)).collect::<Result<_, _>>()?;
    Ok(Bootstrap { group_path: DEFAULT_GROUP.to_owned(), registry_name: REGISTRY_NAME.to_owned(), upstreams })
}

/// Encrypts the password of an upstream, so that the metadata never contains it in plain text.
fn sealed(upstream: &InitialUpstream, keyring: &Keyring) -> Result<UpstreamSettings, SealError> {
    let pair = upstream.credentials.as_ref();
    let credentials = pair.map(|pair| keyring.credentials(&pair.username, &pair.password)).transpose()?;
    Ok(UpstreamSettings { credentials, ..upstream.settings.clone() })
}

/// Returns the registry with the lowest ID, and its upstreams in the order in which a pull tries them.
pub(crate) fn first_registry(configuration: &Configuration) -> Option<(&Registry, Vec<&Upstream>)> {
    let registry = configuration.registries.iter().min_by_key(|registry| registry.id)?;
    let mut links: Vec<_> = configuration.links_of(registry.id).collect();
    links.sort_by_key(|link| link.position);
    Some((registry, links.iter().filter_map(|link| configuration.upstream(link.upstream)).collect()))
}

/// Returns a warning if a configured upstream is missing from the stored configuration, or differs there. Additional
/// stored upstreams cause no warning, because they may have been added through the API.
pub(crate) fn difference(configured: &[InitialUpstream], stored: &[&Upstream], keyring: &Keyring) -> Option<String> {
    let is_stored =
        |upstream: &&InitialUpstream| stored.iter().any(|stored| is_equal(upstream, &stored.settings, keyring));
    let differing: Vec<_> = configured.iter().filter(|upstream| !is_stored(upstream)).collect();
    if differing.is_empty() {
        return None;
    }
    let list: Vec<String> = stored.iter().map(|upstream| described(&upstream.settings)).collect();
    let names: Vec<_> = differing.iter().map(|upstream| upstream.settings.name.as_str()).collect();
    let unlisted: String =
        differing.iter().filter_map(|upstream| unlisted_difference(upstream, stored, keyring)).collect();
    Some(format!(
        "the configured upstreams {} differ from the stored ones and are ignored: --upstream, --cache-validity and [[upstream]] \
         apply on the first start only. Stored: {}.{unlisted} To change them, use `roadstead upstream` or `roadstead apply`",
        names.join(", "),
        if list.is_empty() { "none".to_owned() } else { list.join("; ") }
    ))
}

/// Returns an extra sentence for the warning that a configured upstream differs from the stored one. The warning shows
/// only the name, URL, TTL and user name of each. If those are all equal, the user cannot see the difference, so this
/// sentence says whether it is in the password or in other settings.
fn unlisted_difference(upstream: &InitialUpstream, stored: &[&Upstream], keyring: &Keyring) -> Option<String> {
    let configured = sealed(upstream, keyring).ok()?;
    let alike = stored.iter().find(|stored| described(&stored.settings) == described(&configured))?;
    let part = if configured.is_same_account(&alike.settings) {
        "its rules or further settings, see `roadstead export`"
    } else {
        "its password"
    };
    Some(format!(" {} differs in {part}.", configured.name))
}

fn is_equal(upstream: &InitialUpstream, stored: &UpstreamSettings, keyring: &Keyring) -> bool {
    // To compare the configured password with the stored one, it is encrypted first. If that fails, the upstream counts
    // as changed.
    let is_same_account = sealed(upstream, keyring).is_ok_and(|sealed| sealed.is_same_account(stored));
    is_same_account
        && upstream.settings
            == UpstreamSettings { credentials: None, approved: upstream.settings.approved, ..stored.clone() }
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
#[path = "initial_registry_and_upstreams_tests.rs"]
mod tests;

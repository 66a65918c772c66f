//! The initial group, registry and upstreams. The first start creates them from the settings, and later starts warn if
//! the settings differ from what is stored.

use roadstead_api::UpstreamDefaults;
use roadstead_base::secrets::encryption::{Keyring, SealError};
use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::configuration::registry::Registry;
use roadstead_proto::configuration::upstream::{Auth, Upstream, UpstreamSettings};
use roadstead_proto::configuration::{Configuration, prefix};
use roadstead_proto::metadata::command::Bootstrap;

use crate::settings::Settings;
use crate::settings::upstreams::InitialUpstream;

/// Builds the initial configuration of a new server or cluster from the settings: the default group, one registry and
/// its upstreams. The registry is named after its prefix.
pub(crate) fn bootstrap(settings: &Settings, keyring: &Keyring) -> Result<Bootstrap, SealError> {
    let upstreams = settings.upstreams.iter().map(|upstream| sealed(upstream, keyring)).collect::<Result<_, _>>()?;
    Ok(Bootstrap {
        group_path: DEFAULT_GROUP.to_owned(),
        registry_name: prefix::FIRST.to_owned(),
        upstreams,
        auto_upstreams: true,
    })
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
    let mut links: Vec<_> = configuration.configured_links_of(registry.id).collect();
    links.sort_by_key(|link| link.position);
    Some((registry, links.iter().filter_map(|link| configuration.upstream(link.upstream)).collect()))
}

/// Returns a warning if a configured upstream is not stored, or has a setting that is not in effect. What was only added
/// at run time causes no warning: further upstreams, and settings that the configuration leaves at their defaults.
pub(crate) fn difference(configured: &[InitialUpstream], stored: &[&Upstream], keyring: &Keyring) -> Option<String> {
    let mut differences = Vec::new();
    for upstream in configured {
        let name = &upstream.settings.name;
        let Some(stored) = stored.iter().find(|stored| stored.settings.name == *name) else {
            differences.push(format!("{name} is not stored"));
            continue;
        };

        let keys = ignored_keys(upstream, stored, keyring);
        if !keys.is_empty() {
            differences.push(format!("{name} is stored with a different {}", keys.join(", ")));
        }
    }
    if differences.is_empty() {
        return None;
    }

    Some(format!(
        "the configured upstreams differ from the stored ones and are ignored: {}. --upstream, --ttl and \
         [[upstream]] apply on the first start only. Use `roadstead export` to see the stored upstreams, and \
         `roadstead upstream` or `roadstead apply` to change them",
        differences.join("; ")
    ))
}

/// The names of the settings that are configured with another value than the default and the stored one.
fn ignored_keys(upstream: &InitialUpstream, stored: &Upstream, keyring: &Keyring) -> Vec<&'static str> {
    let (configured, stored) = (&upstream.settings, &stored.settings);
    let UpstreamDefaults { auth, ttl, on_not_found, host_only, hardened, fall_through } = upstream.defaults;
    let default = UpstreamSettings {
        auth: Auth { method: auth, ..Auth::default() },
        ttl,
        on_not_found,
        host_only,
        hardened,
        fall_through,
        ..UpstreamSettings::new(&*configured.name, configured.url.clone())
    };

    let mut keys = Vec::new();
    if configured.url != stored.url {
        keys.push("url");
    }

    // To compare the configured password with the stored one, it is encrypted first.
    if upstream.credentials.is_some() && !sealed(upstream, keyring).is_ok_and(|sealed| sealed.is_same_account(stored)) {
        keys.push("username or password");
    }

    macro_rules! compare {
        ($($field:ident $key:literal),*) => {
            $(keys.extend((configured.$field != default.$field && configured.$field != stored.$field).then_some($key));)*
        };
    }
    compare!(
        description "description", auth "auth", token_host "token_host", ttl "ttl",
        stale_if_error "stale_if_error", on_not_found "on_not_found", on_error "on_error", rules "filters", owns "owns",
        ca "ca", stands_for "stands_for", host_only "host_only", hardened "hardened", counterparts "counterparts",
        fall_through "fall_through"
    );
    keys
}

#[cfg(test)]
#[path = "seed_tests.rs"]
mod tests;

//! Shows all settings that a caller may see in one response, for clients that compare them with a file.

use std::collections::HashMap;

use roadstead_api::transaction::{GroupSettings, RegistryWarmUp, SignInSettings, StoredConfiguration};
use roadstead_api::{self as api, UpstreamPosition, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, Registry, UpstreamId};
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::records::notices::Outbox;
use roadstead_proto::wire::Record as _;

use super::registries::full_registry;
use super::upstreams::{stored_upstream, used_by};
use super::webhooks;
use crate::call::{Call, SettingsCall};
use crate::error::ApiError;
use crate::router::Route;
use crate::v1::access::groups;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_CONFIGURATION, show)]
}

/// The objects of the caller's group, or of all groups for an admin.
struct Scope<'a> {
    groups: Vec<&'a Group>,
    registries: Vec<&'a Registry>,
    /// Also those of other groups that the registries use.
    upstreams: Vec<&'a Upstream>,
    positions: HashMap<UpstreamId, Vec<UpstreamPosition>>,
}

impl<'a> Scope<'a> {
    fn new(call: &Call, all: &'a Configuration) -> Self {
        let is_own = |group| call.is_admin() || group == call.caller.group;
        let used = used_by(all, call.caller.group);

        let mut positions = HashMap::<_, Vec<_>>::new();
        for link in all.links.iter().filter(|link| !link.is_automatic()) {
            positions.entry(link.upstream).or_default().push(UpstreamPosition::from(link));
        }

        Self {
            groups: all.groups.iter().filter(|group| is_own(group.id)).collect(),
            registries: all.registries.iter().filter(|registry| is_own(registry.group)).collect(),
            upstreams: all.configured_upstreams().filter(|one| is_own(one.group) || used.contains(&one.id)).collect(),
            positions,
        }
    }
}

async fn show(call: SettingsCall) -> Result<StoredConfiguration, ApiError> {
    call.authorise(call.caller.group)?;
    let all = call.configuration().await?;
    let Scope { groups, registries, upstreams, mut positions } = Scope::new(&call, &all);

    let warm_up = |registry: &&Registry| {
        Some(RegistryWarmUp { registry_id: registry.id.0, warm_up: registry.warm_up.as_ref()?.into() })
    };
    let upstream = |upstream: &Upstream| {
        stored_upstream(&call, &all, upstream, positions.remove(&upstream.id).unwrap_or_default())
    };
    let sign_in = || SignInSettings {
        identity_providers: all.identity_providers.iter().map(Into::into).collect(),
        sign_in_rules: all.sign_in_rules.iter().map(Into::into).collect(),
        gitlab: all.gitlab.as_ref().map(Into::into),
    };

    Ok(StoredConfiguration {
        version: version(&call, &all),
        groups: groups::visible(&call, &all).into_iter().map(api::Group::from).collect(),
        group_settings: groups.iter().map(|group| settings_of(&call, &all, group)).collect(),
        registries: registries.iter().map(|registry| full_registry(&call, &all, registry)).collect(),
        upstreams: upstreams.into_iter().map(upstream).collect(),
        warm_ups: registries.iter().filter_map(warm_up).collect(),
        sign_in: call.is_admin().then(sign_in),
    })
}

fn settings_of(call: &Call, all: &Configuration, group: &Group) -> GroupSettings {
    let webhooks = || group.webhooks.iter().map(|webhook| webhooks::shown(webhook, Outbox::default())).collect();
    GroupSettings {
        group_id: group.id.0,
        rules: api::Rule::of_group(&group.rules),
        teams: group.into(),
        cleanup_policy: all.cleanup_policies.iter().find(|policy| policy.group == group.id).map(Into::into),
        webhooks: call.caller.has_role(Role::Maintainer, group.id).then(webhooks),
    }
}

/// A hash of the settings that the caller sees. It ignores other groups, tokens, recalls, automatic upstreams and the
/// results of scheduled work, so that none of them makes a transaction fail.
pub(crate) fn version(call: &Call, all: &Configuration) -> String {
    let Scope { groups, registries, upstreams, positions } = Scope::new(call, all);
    let mut bytes = Vec::new();

    for group in groups {
        bytes.extend(group.encode());
        let policy = all.cleanup_policies.iter().find(|policy| policy.group == group.id);
        bytes.extend(policy.map(|policy| policy.settings.encode()).unwrap_or_default());
    }
    for registry in registries {
        let mut registry = registry.clone();
        if let Some(warm_up) = &mut registry.warm_up {
            warm_up.last_run = None;
        }
        bytes.extend(registry.encode());
        bytes.extend(all.configured_links_of(registry.id).flat_map(|link| link.encode()));
    }
    for upstream in upstreams {
        bytes.extend(upstream.encode());
        // Whether other groups use an upstream decides whether its owner prunes it.
        let users = positions.get(&upstream.id).filter(|_| call.caller.can_see(upstream.group));
        bytes.extend(users.into_iter().flatten().flat_map(|position| position.id.to_be_bytes()));
    }
    if call.is_admin() {
        bytes.extend(all.identity_providers.iter().flat_map(|provider| provider.encode()));
        bytes.extend(all.sign_in_rules.iter().flat_map(|rule| rule.encode()));
        bytes.extend(all.gitlab.iter().flat_map(|instance| instance.encode()));
    }
    Digest::sha256(&bytes).to_string()
}

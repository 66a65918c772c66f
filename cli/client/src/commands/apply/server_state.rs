//! The objects that currently exist on the server, which `roadstead apply` compares with its file.

use std::collections::{BTreeMap, HashMap};
use std::sync::OnceLock;

use roadstead_api::transaction::{GroupSettings, RegistryWarmUp};
use roadstead_api::{
    CleanupPolicySpec, FullRegistry, FullUpstream, GitLabSpec, Group, IdentityProvider, Role, Rule, SignInRule, Teams,
    WarmUpSpec, Webhook, v1,
};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::text_forms::shown;

use crate::error::Result;
use crate::find::Named as _;

/// The configuration on the server that the caller's API token may see.
#[derive(Debug, Default)]
pub(crate) struct ServerState {
    /// The ID of the only group that the caller's API token may change. `None` if the token may change all groups.
    pub(super) confined_to: Option<u64>,
    /// Tells the server which configuration a plan was made for.
    pub(super) version: String,
    pub(crate) groups: Vec<Group>,
    /// Whether plans and exports leave the group out, because there is no other.
    pub(super) is_only_group: bool,
    /// The rules and pins of each group that the token may change, by its ID.
    pub(super) rules: BTreeMap<u64, Vec<Rule>>,
    pub(super) teams: BTreeMap<u64, Teams>,
    pub(super) registries: Vec<FullRegistry>,
    pub(super) upstreams: Vec<FullUpstream>,
    /// By the ID of the group.
    pub(super) cleanup_policies: BTreeMap<u64, CleanupPolicySpec>,
    /// By the ID of the registry.
    pub(super) warm_ups: BTreeMap<u64, WarmUpSpec>,
    /// By the ID of the group. `None` if the token is a reader's, who may not see them.
    pub(super) webhooks: Option<BTreeMap<u64, Vec<Webhook>>>,
    /// `None` unless the token is an admin's.
    pub(super) sign_in: Option<SignIn>,
    /// Built by the first lookup.
    pub(super) index: OnceLock<Index>,
}

/// Positions in the lists of a [`ServerState`]. A plan looks up every object, and there may be tens of thousands.
#[derive(Debug, Default)]
pub(super) struct Index {
    groups_by_path: HashMap<String, usize>,
    groups_by_id: HashMap<u64, usize>,
    registries_by_name: HashMap<(u64, String), usize>,
    upstreams_by_id: HashMap<u64, usize>,
    upstreams_by_name: HashMap<(u64, String), Vec<usize>>,
    upstreams_by_url: HashMap<(u64, String), Vec<usize>>,
}

impl Index {
    fn of(state: &ServerState) -> Self {
        let mut index = Self::default();
        for (position, group) in state.groups.iter().enumerate() {
            index.groups_by_path.insert(group.path.clone(), position);
            index.groups_by_id.insert(group.id, position);
        }
        for (position, registry) in state.registries.iter().enumerate() {
            index.registries_by_name.insert((registry.group(), registry.name().to_owned()), position);
        }
        for (position, upstream) in state.upstreams.iter().enumerate() {
            let group = upstream.group();
            index.upstreams_by_id.insert(upstream.id(), position);
            index.upstreams_by_name.entry((group, upstream.name().to_owned())).or_default().push(position);
            index.upstreams_by_url.entry((group, upstream.common.url.clone())).or_default().push(position);
        }
        index
    }
}

/// The rules that admit the tokens of CI systems and identity providers.
#[derive(Debug)]
pub(super) struct SignIn {
    pub(super) providers: Vec<IdentityProvider>,
    pub(super) sign_in_rules: Vec<SignInRule>,
    pub(super) gitlab: Option<GitLabSpec>,
}

impl ServerState {
    pub(crate) async fn fetch(api: &Api) -> Result<Self> {
        let stored = api.read("read the configuration", v1::SHOW_CONFIGURATION).await?;
        let caller = api.call("identify the caller", v1::WHOAMI).await?;

        let mut state = Self {
            confined_to: (caller.role != Role::Admin).then_some(caller.group_id),
            version: stored.version,
            is_only_group: caller.is_only_group,
            groups: stored.groups,
            registries: stored.registries,
            upstreams: stored.upstreams,
            sign_in: stored.sign_in.map(|sign_in| SignIn {
                providers: sign_in.identity_providers,
                sign_in_rules: sign_in.sign_in_rules,
                gitlab: sign_in.gitlab.map(|instance| instance.settings),
            }),
            ..Self::default()
        };

        for GroupSettings { group_id, rules, teams, cleanup_policy, webhooks } in stored.group_settings {
            state.rules.insert(group_id, rules);
            state.teams.insert(group_id, teams);
            state.cleanup_policies.extend(cleanup_policy.map(|policy| (group_id, CleanupPolicySpec::from(&policy))));
            if let Some(webhooks) = webhooks {
                state.webhooks.get_or_insert_default().insert(group_id, webhooks);
            }
        }
        for RegistryWarmUp { registry_id, warm_up } in stored.warm_ups {
            if !warm_up.is_empty() {
                state.warm_ups.insert(registry_id, warm_up.into());
            }
        }
        Ok(state)
    }

    fn index(&self) -> &Index {
        self.index.get_or_init(|| Index::of(self))
    }

    /// Returns the ID of a group, given as an ID or as a path such as `team-a`. `None` if no group has that path yet.
    pub fn group(&self, name: &str) -> Option<u64> {
        // A name that consists of digits is an ID, as it is in the management API.
        if let Ok(number) = name.parse() {
            return Some(number);
        }
        self.index().groups_by_path.get(name).map(|position| self.groups[*position].id)
    }

    /// Returns the path of a group that is given by ID or path, so that both forms can be compared.
    pub(super) fn normalized(&self, group: &str) -> String {
        self.group(group).map_or_else(|| group.to_owned(), |group| self.path(group))
    }

    /// Names an object in messages, such as `upstream hub`, or `upstream default/hub` with several groups.
    pub(super) fn object(&self, kind: &str, group: &str, name: &str) -> String {
        if self.is_only_group {
            return format!("{kind} {}", shown(name));
        }
        format!("{kind} {}/{}", shown(&self.normalized(group)), shown(name))
    }

    /// Names the subject of a change to a `[[group]]` table: the group, or `topic` if there is only one.
    pub(super) fn group_or(&self, topic: &str, group: &str) -> String {
        if self.is_only_group { topic.to_owned() } else { format!("group {}", shown(&self.normalized(group))) }
    }

    pub(super) fn current_registry(&self, group: &str, name: &str) -> Option<&FullRegistry> {
        let position = self.index().registries_by_name.get(&(self.group(group)?, name.to_owned()))?;
        Some(&self.registries[*position])
    }

    pub(super) fn upstream(&self, id: u64) -> Option<&FullUpstream> {
        self.index().upstreams_by_id.get(&id).map(|position| &self.upstreams[*position])
    }

    pub(super) fn upstreams_named(&self, group: u64, name: &str) -> impl Iterator<Item = &FullUpstream> + use<'_> {
        let positions = self.index().upstreams_by_name.get(&(group, name.to_owned()));
        positions.into_iter().flatten().map(|position| &self.upstreams[*position])
    }

    pub(super) fn upstreams_at(&self, group: u64, url: &str) -> impl Iterator<Item = &FullUpstream> + use<'_> {
        let positions = self.index().upstreams_by_url.get(&(group, url.to_owned()));
        positions.into_iter().flatten().map(|position| &self.upstreams[*position])
    }

    pub(super) fn path(&self, group: u64) -> String {
        let position = self.index().groups_by_id.get(&group);
        position.map_or_else(|| group.to_string(), |position| self.groups[*position].path.clone())
    }

    /// The rules of a group; none if it does not exist yet.
    pub(super) fn rules_of(&self, group: &str) -> &[Rule] {
        self.group(group).and_then(|id| self.rules.get(&id)).map_or(&[], Vec::as_slice)
    }
}

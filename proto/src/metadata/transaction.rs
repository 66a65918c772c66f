//! The commands of a [transaction](Command::Transaction).
//!
//! They are applied in order, but only the configuration after the last one has to be valid. A gateway builds them
//! before the new objects have their IDs, so they refer to those by the IDs of a dry run: see [`DRY_RUN_IDS`].

use std::time::Duration;

use super::command::{Command, CreateRegistry, UpdateCleanupPolicy};
use super::outcome::Outcome;
use super::query::DRY_RUN_IDS;
use crate::configuration::gitlab_project_rules::{ProjectRule, ProjectRules};
use crate::configuration::registry::{GroupId, GroupRef, IdentityProviderId, RegistryId, SignInRuleId, UpstreamId};

/// The time that a node may need for each command of a transaction. It is generous, because a caller that gives up
/// cannot know whether the transaction was applied.
const TIME_PER_COMMAND: Duration = Duration::from_micros(250);

impl Command {
    /// How much longer than usual it may take to replicate and apply this command.
    pub fn extra_time(&self) -> Duration {
        match self {
            Self::Within { command, .. } => command.extra_time(),
            Self::Transaction(commands) => TIME_PER_COMMAND * u32::try_from(commands.len()).unwrap_or(u32::MAX),
            _ => Duration::ZERO,
        }
    }
}

/// The IDs of the objects that a transaction has created so far, in the order of their creation.
#[derive(Debug, Default)]
pub struct NewIds {
    groups: Vec<GroupId>,
    registries: Vec<RegistryId>,
    upstreams: Vec<UpstreamId>,
    providers: Vec<IdentityProviderId>,
    sign_in_rules: Vec<SignInRuleId>,
}

impl NewIds {
    /// Remembers the object that a command has created, if any.
    pub fn note(&mut self, command: &Command, outcome: &Outcome) {
        match (command, outcome) {
            (_, Outcome::GroupCreated(id)) => self.groups.push(*id),
            (_, Outcome::RegistryCreated { registry, .. }) => self.registries.push(*registry),
            (_, Outcome::UnlinkedUpstreamCreated(id)) => self.upstreams.push(*id),
            (Command::PutIdentityProvider { id: None, .. }, Outcome::IdentityProviderPut(id)) => {
                self.providers.push(*id)
            }
            (Command::PutSignInRule { id: None, .. }, Outcome::SignInRulePut(id)) => self.sign_in_rules.push(*id),
            _ => {}
        }
    }

    pub fn group(&self, id: GroupId) -> GroupId {
        created(&self.groups, id.0).unwrap_or(id)
    }

    fn registry(&self, id: RegistryId) -> RegistryId {
        created(&self.registries, id.0).unwrap_or(id)
    }

    fn upstream(&self, id: UpstreamId) -> UpstreamId {
        created(&self.upstreams, id.0).unwrap_or(id)
    }

    fn provider(&self, id: IdentityProviderId) -> IdentityProviderId {
        created(&self.providers, id.0).unwrap_or(id)
    }

    fn sign_in_rule(&self, id: SignInRuleId) -> SignInRuleId {
        created(&self.sign_in_rules, id.0).unwrap_or(id)
    }

    /// The command with the real IDs of the new objects that it refers to.
    pub fn resolve(&self, mut command: Command) -> Command {
        match &mut command {
            Command::ChangeRules { group, .. }
            | Command::ChangeTeams { group, .. }
            | Command::ChangeWebhook { group, .. }
            | Command::CreateCleanupPolicy { group, .. }
            | Command::UpdateCleanupPolicy(UpdateCleanupPolicy { group, .. })
            | Command::CreateRegistry(CreateRegistry { group: GroupRef::Id(group), .. })
            | Command::CreateUnlinkedUpstream { group, .. } => *group = self.group(*group),

            Command::UpdateRegistry(update) => update.id = self.registry(update.id),
            Command::DeleteRegistry(id) => *id = self.registry(*id),
            Command::ReplaceLinks { registry, upstreams, .. } => {
                *registry = self.registry(*registry);
                for id in upstreams {
                    *id = self.upstream(*id);
                }
            }

            Command::UpdateUpstream { id, if_updated_at, .. } => {
                *id = self.upstream(*id);
                // The times of a dry run are not the real ones. The whole transaction has a condition instead.
                *if_updated_at = None;
            }
            Command::DeleteUpstream(id) => *id = self.upstream(*id),

            Command::PutIdentityProvider { id: Some(id), .. } | Command::DeleteIdentityProvider(id) => {
                *id = self.provider(*id);
            }
            Command::PutSignInRule { id, settings, .. } => {
                *id = id.map(|id| self.sign_in_rule(id));
                settings.provider = self.provider(settings.provider);
                settings.group = self.group(settings.group);
            }
            Command::DeleteSignInRule(id) => *id = self.sign_in_rule(*id),
            Command::PutGitLab { rules, .. } => {
                let resolved = |rule: &ProjectRule| ProjectRule { group: self.group(rule.group), ..rule.clone() };
                *rules = ProjectRules::new(rules.as_slice().iter().map(resolved).collect())
                    .expect("the number of rules is unchanged");
            }
            _ => {}
        }
        command
    }
}

/// The real ID of the new object that has `id` in a dry run.
fn created<Id: Copy>(ids: &[Id], id: u64) -> Option<Id> {
    let index = id.checked_sub(DRY_RUN_IDS + 1)?;
    ids.get(usize::try_from(index).ok()?).copied()
}

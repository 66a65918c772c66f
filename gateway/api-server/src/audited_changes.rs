//! Describes a configuration change for the audit log: its action and the object that it affects. Does no I/O.

use roadstead_api::{FieldChange, ObjectLine, RuleChanges};
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::decision::DecisionKind;
use roadstead_proto::configuration::registry::{GroupId, LinkId, RegionId, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::{Effect, Rule};
use roadstead_proto::configuration::token::ADMIN_TOKEN_NAME;
use roadstead_proto::configuration::upstream::Origin;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::image_reference::with_reference;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;

/// A change as the audit log records it.
pub(super) struct AuditedChange {
    /// The name of the action, such as `upstream.test`.
    pub(super) action: &'static str,
    pub(super) object: ObjectLine,
    /// The group that the object belongs to.
    pub(super) group: Option<GroupId>,
    pub(super) related: Vec<ObjectLine>,
    /// The old and new value of each changed field. `None` if they were not compared, for example because the change
    /// was refused.
    pub(super) values: Option<Vec<FieldChange>>,
    pub(super) rules: Option<RuleChanges>,
    /// Whether the change may affect which clients get which images. Such a change always gets its own audit record,
    /// and is never merged with others into a summary record.
    pub(super) changes_access: bool,
}

/// Creates the description of a change. The object's kind is taken from `action`: `upstream` for `upstream.test`.
fn change(action: &'static str, id: Option<u64>, name: Option<&str>, group: Option<GroupId>) -> AuditedChange {
    let kind = action.split_once('.').map_or(action, |(kind, _)| kind);
    let object = ObjectLine { kind: kind.to_owned(), id, name: name.map(str::to_owned) };
    AuditedChange { action, object, group, related: Vec::new(), values: None, rules: None, changes_access: false }
}

/// Describes a connection test, of a stored upstream or of a new one. The target is recorded, because connection tests
/// can be misused to explore a network.
pub(super) fn tried(group: GroupId, stored: Option<(UpstreamId, &str)>, at: &Origin) -> AuditedChange {
    let Some((id, name)) = stored else { return change("upstream.test", None, Some(at.as_str()), Some(group)) };
    let target = FieldChange { field: "url".to_owned(), old: None, new: Some(at.as_str().to_owned()) };
    AuditedChange { values: Some(vec![target]), ..change("upstream.test", Some(id.0), Some(name), Some(group)) }
}

/// Lists the rules that a change adds and removes, as text for the audit log. Each text includes the message that the
/// rule shows to clients, because a change may alter only that message.
pub(super) fn rule_changes(before: &[Rule], after: &[Rule]) -> Option<RuleChanges> {
    let only_warns = |rule: &Rule| rule.effect == Effect::Warn;
    RuleChanges::between(before, after, only_warns, |rule| {
        let advice = if rule.effect == Effect::Replace {
            None
        } else {
            rule.instead.as_ref().map(|image| format!("use {image}"))
        };
        let message: Vec<String> = rule.reason.iter().map(ToString::to_string).chain(advice).collect();
        if message.is_empty() { rule.to_string() } else { format!("{rule} ({})", message.join("; ")) }
    })
}

pub(super) fn link_changed(action: &'static str, link: LinkId) -> AuditedChange {
    change(action, Some(link.0), None, None)
}

pub(super) fn taken_over(region: &RegionId) -> AuditedChange {
    change("storage.take_over", None, Some(&region.to_string()), None)
}

pub(super) fn backed_up(name: &str) -> AuditedChange {
    change("backup.create", None, Some(name), None)
}

/// The ID of the object that a command has created.
pub(super) fn created_id(outcome: &Outcome) -> Option<u64> {
    match outcome {
        Outcome::GroupCreated(id) => Some(id.0),
        Outcome::UpstreamCreated { upstream, .. } | Outcome::UnlinkedUpstreamCreated(upstream) => Some(upstream.0),
        Outcome::RegistryCreated { registry, .. } => Some(registry.0),
        Outcome::Linked { link, .. } => Some(link.0),
        Outcome::SigningKeyAdded(id) => Some(id.0),
        Outcome::TokenCreated(id) => Some(id.0),
        Outcome::IdentityProviderPut(id) => Some(id.0),
        Outcome::SignInRulePut(id) => Some(id.0),
        _ => None,
    }
}

/// A repository that is held because of the first digest that `command` has recalled. Those that may be private to other
/// groups are left out.
pub(super) fn recalled_repository(command: &Command, after: &Configuration) -> Option<ObjectLine> {
    let Command::ChangeDecisions { group: Some(group), add, .. } = command else { return None };
    let recall = add.first().filter(|decision| decision.kind == DecisionKind::Recalled)?;
    let mut own = after.holds.iter().filter(|hold| hold.group == Some(*group) && hold.only_in.is_none());
    let hold = own.find(|hold| hold.recalls.contains(&recall.digest))?;
    Some(ObjectLine { kind: "repository".to_owned(), id: None, name: Some(hold.name.to_string()) })
}

/// Describes a command for the audit log. `snapshot` is the configuration before the change, so it still has the names
/// of deleted objects.
pub(super) fn described(command: &Command, outcome: Option<&Outcome>, snapshot: &Snapshot) -> AuditedChange {
    let registry = |action, id: RegistryId| {
        let row = snapshot.registries.get(&id).map(|view| &view.registry);
        change(action, Some(id.0), row.map(|row| row.name.as_str()), row.map(|row| row.group))
    };
    let find_upstream = |id: UpstreamId| snapshot.owned_upstream(id).map(|view| &view.upstream);
    let upstream = |action, id: UpstreamId| {
        let row = find_upstream(id);
        change(action, Some(id.0), row.map(|row| row.settings.name.as_str()), row.map(|row| row.group))
    };
    let of_registry = |id: &RegistryId| snapshot.registries.get(id).map(|view| view.registry.group);
    let created = outcome.and_then(created_id);

    match command {
        Command::CreateGroup(path) => change("group.create", created, Some(path.as_str()), created.map(GroupId)),
        Command::ChangeRules { group, .. } | Command::ChangeTeams { group, .. } => {
            change("group.update", Some(group.0), None, Some(*group))
        }
        Command::AcceptRepository { group, name, .. } => {
            // The company also accepts repositories whose names only another group may learn.
            let is_held_in =
                |id: &GroupId| snapshot.policies.of(*id).decisions().holds().any(|hold| hold.name == *name);
            let other = || snapshot.groups.keys().copied().filter(is_held_in).min();
            let owner = Some(*group).filter(is_held_in).or_else(other);
            change("repository.accept", None, Some(name), owner)
        }
        Command::ChangeDecisions { group, add, remove, .. } => {
            let action = match add.first().map(|decision| decision.kind) {
                Some(DecisionKind::Recalled) => "digest.recall",
                Some(DecisionKind::Released) => "digest.release",
                None => "digest.undo",
            };
            let digests: Vec<_> = add.iter().map(|decision| &decision.digest).chain(remove).collect();
            let more = if digests.len() > 1 { format!(" and {} more", digests.len() - 1) } else { String::new() };
            let reason = add.first().and_then(|decision| decision.reason.as_ref());
            let reason =
                reason.map(|text| FieldChange { field: "reason".to_owned(), old: None, new: Some(text.to_string()) });
            let has_no_hold =
                add.iter().any(|decision| decision.kind == DecisionKind::Recalled && !decision.starts_holds);
            let no_hold = has_no_hold.then(|| FieldChange {
                field: "no_hold".to_owned(),
                old: None,
                new: Some("true".to_owned()),
            });

            let name = digests.first().map(|first| format!("{first}{more}"));
            let values = reason.into_iter().chain(no_hold).collect();
            AuditedChange { values: Some(values), ..change(action, None, name.as_deref(), *group) }
        }
        Command::VoidResults(void) => {
            let named = [("check", &void.check), ("worker", &void.worker)];
            let named = named.iter().filter_map(|(kind, name)| name.as_ref().map(|name| format!("{kind} {name}")));
            change("check.void", None, Some(&named.collect::<Vec<_>>().join(", ")), Some(void.group))
        }
        Command::ChangeWebhook { group, name, webhook } => {
            let action = if webhook.is_some() { "webhook.put" } else { "webhook.delete" };
            change(action, None, Some(name), Some(*group))
        }
        Command::DeleteGroup(id) => change("group.delete", Some(id.0), None, Some(*id)),
        Command::ReleasePrefix(prefix) => change("prefix.release", None, Some(prefix.as_str()), None),
        Command::CreateRegistry(create) => {
            let group = if let Some(Outcome::RegistryCreated { group, .. }) = outcome { Some(*group) } else { None };
            change("registry.create", created, Some(create.name.as_str()), group)
        }
        Command::UpdateRegistry(update) => registry("registry.update", update.id),
        Command::ReplaceLinks { registry: id, .. } => registry("registry.update", *id),
        Command::DeleteRegistry(id) => registry("registry.delete", *id),
        Command::PurgeRegistry(id) => registry("registry.purge", *id),
        Command::CreateUpstream { registry, settings, .. } => {
            change("upstream.create", created, Some(&settings.name), of_registry(registry))
        }
        Command::CreateUnlinkedUpstream { group, settings } => {
            change("upstream.create", created, Some(&settings.name), Some(*group))
        }
        Command::UpdateUpstream { id, .. } => upstream("upstream.update", *id),
        Command::ResealCredentials { upstream: id, .. } => upstream("upstream.reseal", *id),
        Command::DeleteUpstream(id) => upstream("upstream.delete", *id),
        Command::PurgeUpstream(id) => upstream("upstream.purge", *id),
        Command::Link { registry, .. } => change("link.create", created, None, of_registry(registry)),
        Command::MoveLink { id, .. } => link_changed("link.move", *id),
        Command::Unlink(id) => link_changed("link.delete", *id),
        Command::PurgeEntry(entry) => {
            let row = find_upstream(entry.upstream);
            let name = match row {
                Some(row) => row.full_name(row.group, &entry.repository).into(),
                None => entry.repository.to_string(),
            };
            let name = with_reference(&name, &entry.reference.to_string());
            change("cache_entry.delete", None, Some(&name), row.map(|row| row.group))
        }
        Command::ForgetSources { registry: id, repositories } => {
            let AuditedChange { object, group, .. } = registry("registry.update", *id);
            let more =
                if repositories.len() > 1 { format!(" and {} more", repositories.len() - 1) } else { String::new() };
            let name = repositories.first().map(|first| format!("{first}{more}"));

            let names: Vec<&str> = repositories.iter().map(RepositoryName::as_str).collect();
            let names = FieldChange { field: "names".to_owned(), old: None, new: Some(names.join(", ")) };
            let forgotten = change("repository.forget_source", None, name.as_deref(), group);
            AuditedChange { related: vec![object], values: Some(vec![names]), ..forgotten }
        }
        Command::CreateToken(create) => change("token.create", created, Some(create.name.as_str()), Some(create.group)),
        Command::SetAdminToken(_) => change("token.rotate", None, Some(ADMIN_TOKEN_NAME), None),
        Command::RotateToken { id, .. } => change("token.rotate", Some(id.0), None, None),
        Command::RevokeToken(id) => change("token.revoke", Some(id.0), None, None),
        Command::AddSigningKey { .. } => change("signing_key.add", None, None, None),
        Command::RetireSigningKey(id) => change("signing_key.retire", Some(id.0), None, None),
        Command::ResealSigningKey { id, .. } => change("signing_key.reseal", Some(id.0), None, None),
        Command::PutIdentityProvider { id, settings, .. } => {
            change("identity_provider.put", id.map(|id| id.0).or(created), Some(settings.name.as_str()), None)
        }
        Command::DeleteIdentityProvider(id) => change("identity_provider.delete", Some(id.0), None, None),
        Command::PutSignInRule { id, settings, .. } => {
            change("sign_in_rule.put", id.map(|id| id.0).or(created), None, Some(settings.group))
        }
        Command::DeleteSignInRule(id) => change("sign_in_rule.delete", Some(id.0), None, None),
        Command::PutGitLab { .. } => change("gitlab.put", None, None, None),
        Command::DeleteGitLab => change("gitlab.delete", None, None, None),
        Command::CreateCleanupPolicy { group, .. } => change("cleanup_policy.create", None, None, Some(*group)),
        Command::UpdateCleanupPolicy(update) => change("cleanup_policy.update", None, None, Some(update.group)),
        Command::DeleteCleanupPolicy(group) => change("cleanup_policy.delete", None, None, Some(*group)),
        // The management API never proposes these commands.
        _ => change("other", None, None, None),
    }
}

//! What the plan of `roadstead apply` deletes or grants, in sentences for the confirmation. Its hazards come from
//! the server.

use std::collections::BTreeMap;

use roadstead_api::{GitLabSpec, IdentityProviderKind, deleted_rules, unexpected_access};
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::text::counted;

use super::file::DesiredState;
use super::server_state::ServerState;
use super::steps::{Action, ObjectRef, Plan};

pub(super) fn deletions(actual: &ServerState, plan: &Plan) -> Vec<String> {
    let mut all = Vec::new();
    for step in &plan.0 {
        if let Action::ChangeRules { group, change } = &step.action {
            let declared = change.declared.rules.as_deref().unwrap_or_default();
            let mut managed = actual.rules_of(group).to_vec();
            managed.retain(|rule| !rule.is_manual_beside(declared));
            all.extend(deleted_rules(&managed, declared));
            all.extend(change.remove.iter().map(|pin| format!("The pin `{pin}` will be removed.")));
        }
        if let Action::DeleteWebhook { name, .. } = &step.action {
            all.push(format!(
                "The webhook `{}` will be deleted, along with its address and signing secret.",
                shown(name)
            ));
        }
    }
    if plan.deletions() > 0 {
        let number = counted(plan.deletions() as u64, "object");
        all.push(format!("This plan deletes {number} (marked with -), along with their passwords and cached images."));
    }
    all
}

/// Which clients can no longer sign in, and what new sign-in rules allow that their author may not expect.
pub(super) fn of_sign_in(desired: &DesiredState, actual: &ServerState, plan: &Plan) -> Vec<String> {
    let Some(stored) = &actual.sign_in else { return Vec::new() };
    let kind_of = |provider: ObjectRef| -> Option<IdentityProviderKind> {
        match provider {
            ObjectRef::Known(id) => Some(stored.providers.iter().find(|current| current.id == id)?.settings.kind),
            ObjectRef::New(index) => Some(desired.providers.as_ref()?.get(index)?.settings.kind),
        }
    };

    let mut all = Vec::new();
    let mut ends_access = false;
    for step in &plan.0 {
        let (provider, rule) = match &step.action {
            Action::CreateClaimRule { provider, rule } => (*provider, rule.spec(0)),
            Action::ReplaceClaimRule { fields, .. } => (ObjectRef::Known(fields.provider_id), fields.clone()),
            Action::DeleteClaimRule { .. } | Action::DeleteIdentityProvider { .. } => {
                ends_access = true;
                continue;
            }
            Action::ReplaceGitLab { settings } => {
                all.extend(of_gitlab(stored.gitlab.as_ref(), settings));
                continue;
            }
            _ => continue,
        };
        if let Some(kind) = kind_of(provider) {
            all.extend(unexpected_access(kind, &rule.claims, &rule.group_id, rule.role));
        }
    }

    if ends_access {
        all.push("Clients that rely on the deleted sign-in rules will no longer be able to sign in.".to_owned());
    }
    all
}

fn of_gitlab(stored: Option<&GitLabSpec>, declared: &GitLabSpec) -> Vec<String> {
    let former = stored.map(|stored| stored.rules.as_slice()).unwrap_or_default();

    let mut all = Vec::new();
    for rule in &declared.rules {
        if !former.iter().any(|old| old.project == rule.project && old.role == rule.role) {
            let claims = BTreeMap::from([("project".to_owned(), rule.project.clone())]);
            all.extend(unexpected_access(IdentityProviderKind::GitLab, &claims, &rule.group_id, rule.role));
        }
    }
    for old in former {
        if declared.rules.iter().all(|rule| rule.project != old.project) {
            all.push(format!("The sign-in rule for the GitLab jobs of `{}` will be deleted.", shown(&old.project)));
        }
    }
    all
}

//! What the plan of `roadstead apply` deletes, in sentences for the confirmation. Its hazards come from the server.

use roadstead_api::deleted_rules;
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::text::counted;

use super::server_state::ServerState;
use super::steps::{Action, Plan, Step};

pub(super) fn of_plan(actual: &ServerState, plan: &Plan) -> Vec<String> {
    let mut all = Vec::new();
    for step in &plan.0 {
        if let Action::ChangeRules { group, change } = &step.action {
            let declared = change.declared.rules.as_deref().unwrap_or_default();
            let mut managed = actual.rules_of(group).to_vec();
            managed.retain(|rule| !rule.is_manual_beside(declared));
            all.extend(deleted_rules(&managed, declared));
            all.extend(change.remove.iter().map(|pin| format!("The pin `{pin}` will be removed.")));
        }
        if let Action::ReplaceGitLab { settings } = &step.action {
            let stored = actual.sign_in.iter().flat_map(|sign_in| &sign_in.gitlab).flat_map(|gitlab| &gitlab.rules);
            for old in stored.filter(|old| settings.rules.iter().all(|rule| rule.project != old.project)) {
                all.push(format!("The sign-in rule for the GitLab jobs of `{}` will be deleted.", shown(&old.project)));
            }
        }
        if let Action::DeleteWebhook { name, .. } = &step.action {
            all.push(format!(
                "The webhook `{}` will be deleted, along with its address and signing secret.",
                shown(name)
            ));
        }
    }

    let ends_sign_ins =
        |step: &Step| matches!(step.action, Action::DeleteSignInRule { .. } | Action::DeleteIdentityProvider { .. });
    if plan.0.iter().any(ends_sign_ins) {
        all.push(
            "People and CI jobs that rely on the deleted sign-in rules will no longer be able to sign in.".to_owned(),
        );
    }
    if plan.deletions() > 0 {
        let number = counted(plan.deletions() as u64, "object");
        all.push(format!("This plan deletes {number} (marked with -), along with their passwords and cached images."));
    }
    all
}

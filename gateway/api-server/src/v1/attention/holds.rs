//! Items about held repositories: one for each, however many of its tags wait.

use std::collections::BTreeMap;

use roadstead_api::{AttentionItem, AttentionKind, AttentionSeverity};
use roadstead_metadata::snapshot::RegistryView;
use roadstead_proto::configuration::hold::Hold;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::text::{shell_word, short_id};

use super::Findings;
use super::item::{Scope, ago, item, subject};
use crate::call::Call;
use crate::error::ApiError;
use crate::v1::policy::holds::HoldVisibility;

/// Adds the company's holds of the repositories that the caller's group has in use to the scope.
pub(super) async fn widen(call: &Call, scope: &mut Scope<'_>) -> Result<Findings, ApiError> {
    let policy = scope.snapshot.policies.of(call.caller.group);
    let open: Vec<_> = policy.decisions().open_holds().collect();
    scope.holds = HoldVisibility::read(call, call.caller.group, &open).await?;
    Ok(Findings::default())
}

pub(super) fn items(scope: &Scope<'_>) -> Vec<AttentionItem> {
    let mut holds = BTreeMap::new();
    for (group, hold) in visible(scope) {
        holds.entry((&hold.name, hold.group)).or_insert((group, hold));
    }
    holds.into_values().map(|(group, hold)| describe(scope, group, hold)).collect()
}

/// The open holds that the caller may see, each with a group that it covers.
pub(super) fn visible<'a>(scope: &Scope<'a>) -> Vec<(GroupId, &'a Hold)> {
    // All registries of a group have the same holds.
    let by_group: BTreeMap<_, _> = scope.registries.iter().map(|view| (view.registry.group, *view)).collect();
    let open = |(group, view): (GroupId, &'a RegistryView)| {
        view.policy.decisions().open_holds().map(move |hold| (group, hold))
    };
    by_group.into_iter().flat_map(open).filter(|(group, hold)| scope.holds.includes(hold, *group)).collect()
}

fn describe(scope: &Scope<'_>, group: GroupId, hold: &Hold) -> AttentionItem {
    let name = &hold.name;
    let needs_admin = hold.group.is_none_or(|author| author == GroupId::COMPANY && !scope.snapshot.has_one_group());
    let place = if needs_admin && hold.only_in.is_none() { " in all groups".to_owned() } else { scope.in_group(group) };
    let summary = format!("Repository `{name}` is held{place} after a recall.");

    let recalled = hold.recalls.first().map(|digest| short_id(&digest.to_string())).unwrap_or_default();
    let may_accept = scope.is_admin || (scope.is_maintainer && !needs_admin);
    let who = match (may_accept, needs_admin) {
        (true, _) => "Accept it",
        (false, false) => "A maintainer can accept it",
        (false, true) => "An admin can accept it",
    };
    let advice = format!(
        "The recall of `{recalled}` started the hold {}. Since then, its tags get no new images, not even security \
         updates, and new tags are refused. {who} once its publisher can be trusted again.",
        ago(scope.now.since(hold.since))
    );

    let all_groups = if hold.group.is_none() { " --all-groups" } else { "" };
    let group = hold.group.filter(|author| scope.can_see(*author)).unwrap_or(group);
    let command = format!("roadstead image accept {}{}{all_groups}", shell_word(name), scope.group_flag(group));
    AttentionItem {
        subject: subject(Some(group), None, name.as_str()),
        command: may_accept.then_some(command),
        ..item(AttentionKind::RepositoryHeld, AttentionSeverity::Warning, summary, advice)
    }
}

//! Gives each change of a transaction its own audit record. The values are those before and after the whole transaction,
//! reduced to the fields that the change is about.

use std::collections::HashSet;

use roadstead_api::FieldChange;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Link, RegistryId, UpstreamId};
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::transaction::NewIds;
use roadstead_records::audit::record::ChangeRecord;

use super::{Change, Drafted};
use crate::audited_changes::{AuditedChange, described, link_changed};
use crate::audited_values::{self, Settings, may_change_access, only_blocks};
use crate::call::{Call, NO_ROOM_FOR_RECORDS};
use crate::error::ApiError;
use crate::steps::Staged;

/// Refuses a transaction whose records would exceed the daily quota of the caller's group, unless it only blocks images.
pub(super) fn check_room(call: &Call, Drafted { before, after, changes, .. }: &Drafted) -> Result<(), ApiError> {
    let Some(group) = call.limited_group() else { return Ok(()) };
    let snapshot = call.snapshot();
    let is_exempt = |command: &Command| !may_change_access(command) || only_blocks(command, &snapshot);
    if changes.iter().all(|change| is_exempt(&change.staged.command)) {
        return Ok(());
    }

    let [records, _] = records(call, changes, before, Some(after), "ok");
    if call.common.audit.has_room_for_changes(group, &records) {
        return Ok(());
    }
    Err(ApiError::field("base", NO_ROOM_FOR_RECORDS))
}

/// `after` is `None` if the new configuration could not be read.
pub(super) async fn write_committed(
    call: &Call,
    drafted: Drafted,
    outcomes: Vec<Outcome>,
    after: Option<&Configuration>,
) {
    let mut ids = NewIds::default();
    let mut changes = Vec::new();
    for (Change { step, staged, .. }, outcome) in drafted.changes.into_iter().zip(outcomes) {
        let about = staged.about.map(|group| ids.group(group));
        let staged = Staged { command: ids.resolve(staged.command), about, ..staged };
        ids.note(&staged.command, &outcome);
        changes.push(Change { step, staged, outcome });
    }
    write(call, records(call, &changes, &drafted.before, after, "ok")).await;
}

/// Records a transaction that may or may not have been applied. Its new objects have the IDs of a dry run.
pub(super) async fn write_uncertain(call: &Call, drafted: &Drafted, error: &MetaError) {
    write(call, records(call, &drafted.changes, &drafted.before, None, &error.without_addresses())).await;
}

async fn write(call: &Call, [of_access, others]: [Vec<ChangeRecord>; 2]) {
    let audit = &call.common.audit;
    // A group without room can still block images. Repeats of that are merged, so that they cannot fill the log.
    let has_room = call.limited_group().is_none_or(|group| audit.has_room_for_change(group, false));
    let (of_access, merged) = if has_room { (of_access, Vec::new()) } else { (Vec::new(), of_access) };

    audit.access_changes(of_access, call.limited_group()).await;
    for record in merged.into_iter().chain(others) {
        audit.change(record).await;
    }
}

/// The records of the changes that affect access, and those of the others.
fn records(
    call: &Call,
    changes: &[Change],
    before: &Configuration,
    after: Option<&Configuration>,
    outcome: &str,
) -> [Vec<ChangeRecord>; 2] {
    // The parameters of the transaction say nothing about one of its changes.
    let call = Call { fields: Vec::new(), ..call.clone() };
    let snapshot = call.snapshot();
    let (before, after) = (Settings::of(before), after.map(Settings::of));

    let (mut of_access, mut others) = (Vec::new(), Vec::new());
    for change in changes {
        for mut audited in audited(change, &snapshot, &before, after.as_ref()) {
            audited.group = audited.group.or(change.staged.about);
            let list = if audited.changes_access { &mut of_access } else { &mut others };
            list.push(call.change_record(audited, outcome, None));
        }
    }
    [of_access, others]
}

fn audited(
    change: &Change,
    snapshot: &Snapshot,
    before: &Settings<'_>,
    after: Option<&Settings<'_>>,
) -> Vec<AuditedChange> {
    let command = &change.staged.command;
    let mut audited = AuditedChange {
        rules: change.staged.options.rules.clone(),
        changes_access: may_change_access(command),
        ..described(command, Some(&change.outcome), snapshot)
    };
    if let Command::ForgetSources { .. } = command {
        return vec![audited];
    }

    audited_values::complete(&mut audited, command, before, after);
    if let Some(values) = &mut audited.values {
        values.retain(|value| is_about(command, &value.field));
    }
    if let Command::ChangeTeams { .. } = command {
        audited.rules = None;
    }

    match (command, after) {
        (Command::ReplaceLinks { registry, .. }, Some(after)) => of_links(*registry, audited, before, after),
        _ => vec![audited],
    }
}

/// Whether a field of its object is one that a command sets. Other commands may have set the rest.
fn is_about(command: &Command, field: &str) -> bool {
    match command {
        Command::CreateGroup(_) => false,
        Command::ChangeRules { .. } => field == "rules",
        Command::ChangeTeams { .. } => field == "teams",
        Command::CreateRegistry(_) => ["group", "description", "prefix"].contains(&field),
        Command::ReplaceLinks { .. } => field == "upstreams",
        Command::UpdateRegistry(update) => match field {
            "name" => update.name.is_some(),
            "description" => update.description.is_some(),
            "prefix" => update.prefix.is_some() || update.name.is_some(),
            "anonymous_pull" => update.anonymous_pull.is_some(),
            "official_images" => update.official_images.is_some(),
            "auto_upstreams" => update.auto_upstreams.is_some(),
            _ => field.starts_with("warm_up") && update.warm_up.is_some(),
        },
        _ => true,
    }
}

/// A record for each upstream that a registry gains or loses, because one record has no room for a long list. `of_list`
/// is added if the other upstreams change their order.
fn of_links(
    registry: RegistryId,
    of_list: AuditedChange,
    before: &Settings<'_>,
    after: &Settings<'_>,
) -> Vec<AuditedChange> {
    let [old, new] = [before, after].map(|all| all.configured_links_of(registry).collect::<Vec<&Link>>());
    let [old_ids, new_ids] =
        [&old, &new].map(|links| links.iter().map(|link| link.upstream).collect::<HashSet<UpstreamId>>());
    let (kept_before, removed): (Vec<&Link>, Vec<&Link>) =
        old.into_iter().partition(|link| new_ids.contains(&link.upstream));
    let (kept_after, added): (Vec<&Link>, Vec<&Link>) =
        new.into_iter().partition(|link| old_ids.contains(&link.upstream));

    let of_link = |action, link: &Link, all: &Settings<'_>, old, new| AuditedChange {
        related: audited_values::linked_objects(all, link.registry, Some(link.upstream)).unwrap_or_default(),
        values: Some(vec![FieldChange { field: "position".to_owned(), old, new }]),
        changes_access: true,
        ..link_changed(action, link.id)
    };
    let position = |link: &Link| Some(link.position.to_string());

    let mut all = Vec::new();
    all.extend(removed.into_iter().map(|link| of_link("link.delete", link, before, position(link), None)));
    all.extend(added.into_iter().map(|link| of_link("link.create", link, after, None, position(link))));
    if !kept_before.iter().map(|link| link.upstream).eq(kept_after.iter().map(|link| link.upstream)) {
        all.push(of_list);
    }
    all
}

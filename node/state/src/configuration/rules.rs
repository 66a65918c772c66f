//! Stores the rules of a group in the group's row, and each of its pins in a row of its own.

use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::configuration::rule::{Effect, GroupRules};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;

use super::{holds, size_limit};
use crate::records::checks::baseline;
use crate::table::{PINS, PinKey};
use crate::{ApplyError, Context};

pub(crate) fn change(
    context: &mut Context<'_>,
    id: GroupId,
    rules: &GroupRules,
    unpinned: &GroupRules,
    if_rules: &GroupRules,
) -> Result<Outcome, ApplyError> {
    let before = context.group(id)?;
    if before.rules != *if_rules {
        return Err(Refusal::Changed.into());
    }

    // A changed pin counts as a new one, so that a full configuration refuses it too.
    size_limit::check(context, Some(id), Some(&before), &Group { rules: rules.clone(), ..before.clone() })?;

    let unpinned = unpinned.to_vec();
    if context.remembers_removals {
        holds::remember_pins(context, id, &unpinned)?;
    }
    for pin in &unpinned {
        PINS.delete(context.rows, PinKey::of(id, pin))?;
    }
    for pin in rules.to_vec().iter().filter(|rule| rule.effect == Effect::Pin) {
        PINS.put(context.rows, PinKey::of(id, pin), pin)?;
    }

    baseline::rules_changed(context, id, &before.rules, rules)?;

    let group = Group { rules: rules.filtered(|rule| rule.effect != Effect::Pin), ..before };
    context.store_change(&group)?;
    Ok(Outcome::Done)
}

/// Lets the rules that are narrowed to a registry follow its new name. Deletes them if `new` is `None`.
pub(super) fn rename_registry(
    context: &mut Context<'_>,
    group: GroupId,
    old: &str,
    new: Option<&str>,
) -> Result<(), ApplyError> {
    let mut group = context.group(group)?;
    group.rules = group.rules.filtered(|rule| {
        if rule.registry.as_deref() != Some(old) {
            return true;
        }
        rule.registry = new.map(str::to_owned);
        new.is_some()
    });
    context.store(&group)
}

//! Starts and ends the holds of repositories. Recalls start them, and only a person's command ends them.

use std::collections::{BTreeMap, BTreeSet};

use roadstead_proto::configuration::hold::{FormerPin, Hold, HoldRequest};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::Rule;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::facts::IN_USE;
use roadstead_proto::time::Timestamp;

use super::size_limit;
use crate::policy::StoredPolicies;
use crate::rows::{Rows, RowsError};
use crate::table::HOLDS;
use crate::{ApplyError, Context};

/// The most former pins that a hold remembers for one group. A pin must be removable in a full configuration, so they
/// are limited by number and not by size.
const FORMER_PINS_MAX: usize = 100;

/// The rows that some [`HoldRequest`]s add or change.
#[derive(Default)]
pub(super) struct NewHolds {
    holds: Vec<Hold>,
    /// The bytes that they add to the configuration.
    pub growth: u64,
}

impl NewHolds {
    /// `group` has made the recalls. A repository that is already held keeps its hold, and with it the time.
    pub(super) fn plan(
        context: &Context<'_>,
        group: Option<GroupId>,
        requests: &BTreeSet<HoldRequest>,
    ) -> Result<Self, RowsError> {
        let mut changed = BTreeMap::<(FullName, Option<GroupId>), Hold>::new();
        let mut growth = 0;

        for request @ HoldRequest { name, only_in, recall } in requests {
            // A name's request for all groups is sorted before those for single groups, which then share its hold.
            let mut planned = [None, *only_in].into_iter().filter_map(|only_in| changed.get(&(name.clone(), only_in)));
            let open = match planned.next() {
                Some(hold) => Some(hold.clone()),
                None => answering(context.rows, group, request)?.into_iter().find(Hold::is_open),
            };
            if open.as_ref().is_some_and(|hold| hold.recalls.contains(recall)) {
                continue;
            }

            let length_before = open.as_ref().map_or(0, size_limit::length);
            let since = context.counters.now;
            let new = || Hold {
                name: name.clone(),
                group,
                only_in: *only_in,
                recalls: Vec::new(),
                since,
                ended_at: None,
                former_pins: Vec::new(),
            };
            let mut hold = open.unwrap_or_else(new);
            hold.recalls.push(*recall);

            growth += size_limit::length(&hold) - length_before;
            changed.insert((name.clone(), hold.only_in), hold);
        }
        Ok(Self { holds: changed.into_values().collect(), growth })
    }

    pub(super) fn store(&self, context: &mut Context<'_>) -> Result<(), RowsError> {
        self.holds.iter().try_for_each(|hold| put(context, hold))
    }
}

/// Whether the request's recall has held the repository before. A person who has accepted it since is not overruled.
pub(super) fn has_been_held(rows: &dyn Rows, group: Option<GroupId>, request: &HoldRequest) -> Result<bool, RowsError> {
    Ok(answering(rows, group, request)?.iter().any(|hold| hold.recalls.contains(&request.recall)))
}

/// The open and ended holds that cover at least the groups that `request` asks for.
fn answering(rows: &dyn Rows, group: Option<GroupId>, request: &HoldRequest) -> Result<Vec<Hold>, RowsError> {
    let mut holds = HOLDS.values(rows, (group, &request.name))?;
    holds.retain(|hold| hold.only_in.is_none() || hold.only_in == request.only_in);
    Ok(holds)
}

/// Ends the hold that `group` has on a repository. With `all_groups`, also ends those of recalls in all groups.
pub(crate) fn accept(
    context: &mut Context<'_>,
    group: GroupId,
    name: &FullName,
    all_groups: bool,
) -> Result<Outcome, ApplyError> {
    context.ensure_group(group)?;

    let mut holds = HOLDS.values(context.rows, (Some(group), name))?;
    if all_groups {
        holds.extend(HOLDS.values(context.rows, (None::<GroupId>, name))?);
    }
    for hold in holds.into_iter().filter(Hold::is_open) {
        let ended_at = Some(context.counters.now);
        put(context, &Hold { ended_at, ..hold })?;
    }
    Ok(Outcome::Done)
}

/// Adds the pins that `group` removes or changes to the open holds of their repositories.
pub(super) fn remember_pins(context: &mut Context<'_>, group: GroupId, pins: &[Rule]) -> Result<(), RowsError> {
    let mut holds = if pins.is_empty() { Vec::new() } else { HOLDS.values(context.rows, ())? };
    holds.retain(Hold::is_open);
    if holds.is_empty() {
        return Ok(());
    }

    let policies = StoredPolicies::load(context.rows)?;
    let company_binds_groups = context.counters.company_binds_groups;
    let policy = policies.of(group);
    let names: Vec<_> = pins.iter().map(|pin| policy.names_of(&FullName::from_stored(pin.image.as_str()))).collect();

    for mut hold in holds {
        let held_names = match hold.only_group() {
            None if company_binds_groups || hold.group.is_none_or(|author| author == group) => {
                [hold.name.clone()].into()
            }
            Some(only) if only == group => [hold.name.clone()].into(),
            Some(other) if company_binds_groups && group == GroupId::COMPANY => policies.of(other).names_of(&hold.name),
            _ => continue,
        };

        let before = hold.former_pins.len();
        for (pin, names) in pins.iter().zip(&names) {
            if !names.is_disjoint(&held_names) && !pin.has_ended(hold.since) {
                add_former_pin(&mut hold, group, pin);
            }
        }
        if hold.former_pins.len() > before {
            put(context, &hold)?;
        }
    }
    Ok(())
}

fn add_former_pin(hold: &mut Hold, group: GroupId, pin: &Rule) {
    let tag = pin.tag.as_ref().and_then(|tag| tag.as_str().parse().ok());
    let (Some(tag), Some(digest)) = (tag, pin.digest) else { return };
    let former = FormerPin { group, tag, digest };

    let count = hold.former_pins.iter().filter(|other| other.group == group).count();
    if count < FORMER_PINS_MAX && !hold.former_pins.contains(&former) {
        hold.former_pins.push(former);
    }
}

/// Takes recalls that `group` has undone out of its holds, and ends those that have none left. Such a hold is deleted once
/// no image that it has kept waiting counts as in use.
pub(super) fn undo(
    context: &mut Context<'_>,
    group: Option<GroupId>,
    undone: &BTreeSet<&Digest>,
) -> Result<(), RowsError> {
    let now = context.counters.now;
    for before in HOLDS.values(context.rows, (group,))? {
        let mut hold = before.clone();
        hold.recalls.retain(|digest| !undone.contains(digest));

        if hold.recalls.is_empty() && now.since(*hold.ended_at.get_or_insert(now)) > IN_USE {
            HOLDS.delete(context.rows, key(&hold))?;
        } else if hold != before {
            put(context, &hold)?;
        }
    }
    Ok(())
}

pub(super) fn remove_of_group(context: &mut Context<'_>, group: GroupId) -> Result<(), RowsError> {
    let holds = HOLDS.values(context.rows, ())?;
    let mut own = holds.iter().filter(|hold| hold.only_group() == Some(group));
    own.try_for_each(|hold| HOLDS.delete(context.rows, key(hold)))
}

fn put(context: &mut Context<'_>, hold: &Hold) -> Result<(), RowsError> {
    context.configuration_changed();
    HOLDS.put(context.rows, key(hold), hold)
}

pub(crate) fn key(hold: &Hold) -> (Option<GroupId>, &FullName, Option<GroupId>, Timestamp) {
    (hold.group, &hold.name, hold.only_in, hold.since)
}

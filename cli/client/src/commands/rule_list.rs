//! The text of `roadstead rule list`. A rule has a line of its own, so that it can be copied into a command.

use std::fmt::Write as _;

use roadstead_api::{Caller, Effect, GroupName, InheritedRule, Role, Rule};
use roadstead_cli_common::text_forms::UNKNOWN;

use crate::output::cell;

const NO_RULES: &str = "There are no rules. To add one, see `roadstead rule create --help`.\n";
pub(super) const NEEDS_ADMIN: &str =
    "Only an admin can change the rules for all groups. `in REGISTRY` keeps a rule local.";

/// How the rules of a group relate to those of the other groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    OnlyGroup,
    /// The group is `default`, and its rules bind the others.
    Company {
        is_admin: bool,
    },
    /// The rules of `default` bind the group.
    Inheriting,
}

impl Standing {
    pub(super) fn of(group: &GroupName, caller: &Caller) -> Self {
        if !group.is_company() {
            Self::Inheriting
        } else if caller.is_only_group {
            Self::OnlyGroup
        } else {
            Self::Company { is_admin: caller.role == Role::Admin }
        }
    }
}

/// `own` and `inherited` are the rules to list. A search may have left out some of `all_inherited`.
pub(super) fn list(standing: Standing, own: &[&Rule], inherited: &[&Rule], all_inherited: &[InheritedRule]) -> String {
    let section = |heading: &str, rules: &[&Rule]| section(heading, rules, all_inherited);
    let mut parts = match standing {
        Standing::OnlyGroup => vec![section("RULE", own)],
        Standing::Company { is_admin } => {
            let (for_all, local): (Vec<&Rule>, Vec<&Rule>) = own.iter().partition(|rule| rule.is_inheritable());
            vec![
                section("RULE FOR ALL GROUPS", &for_all),
                section("LOCAL RULE", &local),
                if is_admin { String::new() } else { format!("{NEEDS_ADMIN}\n") },
            ]
        }
        Standing::Inheriting => vec![
            section("RULE", own),
            section("RULE OF GROUP default (READ-ONLY)", inherited),
            "The rules of group `default` also bind this group. Those that name a private host are not listed.\n"
                .to_owned(),
        ],
    };
    if own.is_empty() && inherited.is_empty() {
        parts.insert(0, NO_RULES.to_owned());
    }

    parts.retain(|part| !part.is_empty());
    parts.join("\n")
}

/// Empty if there are no rules.
fn section(heading: &str, rules: &[&Rule], inherited: &[InheritedRule]) -> String {
    if rules.is_empty() {
        return String::new();
    }

    let mut text = format!("{heading}\n");
    for rule in rules {
        let _ = writeln!(text, "{}", cell(rule));
        let message = message(rule);
        if message != UNKNOWN {
            let _ = writeln!(text, "  {message}");
        }
        if let Some(by) = InheritedRule::overruling(inherited, rule) {
            let _ = writeln!(text, "  Overruled: no effect where `{}` applies.", cell(by));
        }
    }
    text
}

/// What a rule tells clients.
fn message(rule: &Rule) -> String {
    let instead = match &rule.instead {
        Some(image) if rule.effect != Effect::Replace => Some(format!("use {image}")),
        _ => None,
    };
    let parts: Vec<_> = rule.reason.clone().into_iter().chain(instead).collect();
    cell(parts.join("; "))
}

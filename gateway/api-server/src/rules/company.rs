//! Says how a new rule fits together with the company's: whom a rule of `default` binds, and where one of them
//! overrules the rule of another group.

use std::collections::BTreeSet;

use roadstead_api::{self as api, DeniedImage};
use roadstead_metadata::snapshot::RegistryView;
use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::configuration::rule::{CheckName, Effect, GroupRule, ImagePattern, Rule};
use roadstead_proto::configuration::team::{ANONYMOUS, GROUP_PREFIX, TeamPattern};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::Tag;
use roadstead_proto::policy::ImageRules;
use roadstead_proto::time::Timestamp;

use super::completion::RuleCheck;
use super::group_names;
use super::lint::serves;
use crate::v1::policy::inherited_rules;

/// Whether a rule of `group` binds other groups too.
pub(crate) fn binds_other_groups(configuration: &Configuration, group: &Group, rule: &Rule) -> bool {
    group.id == GroupId::COMPANY && rule.is_inheritable() && configuration.groups.len() > 1
}

/// Remarks about a rule that [binds other groups](binds_other_groups). `affected` are the pulls that it would have
/// applied to.
pub(crate) fn notes(
    configuration: &Configuration,
    rule: &Rule,
    affected: &[DeniedImage],
    is_admin: bool,
) -> Vec<String> {
    let mut notes = Vec::new();

    let is_local = |pattern: &&TeamPattern| {
        !(pattern.names_groups() || (rule.only_restricts() && pattern.selects(ANONYMOUS, &[])))
    };
    if let Some(team) = rule.teams.iter().find(is_local) {
        notes.push(format!(
            "`for {}` applies only to the clients of the group `{DEFAULT_GROUP}`. To select those of another group, write \
             `for {GROUP_PREFIX}NAME`.",
            team.as_str()
        ));
    }

    let ids: BTreeSet<_> = affected.iter().map(|denied| GroupId(denied.group_id)).collect();
    if ids.iter().any(|id| *id != GroupId::COMPANY) {
        let groups = configuration.groups.iter().filter(|group| ids.contains(&group.id));
        let paths: Vec<_> = groups.map(|group| group.path.as_str()).collect();
        notes.push(format!("These pulls are from {}.", group_names(&paths)));
    } else if !is_admin && notes.is_empty() {
        notes.push("The rule would also bind the other groups, but only an admin can see their pulls.".to_owned());
    }
    notes
}

impl RuleCheck<'_> {
    /// The doubts that come from a rule's effect on other groups, or from the company's effect on the rule.
    pub(crate) fn company_doubts(&self, configuration: &Configuration, group: &Group, rule: &Rule) -> Vec<String> {
        if group.id != GroupId::COMPANY {
            return Vec::from_iter(self.overruled(configuration, group, rule));
        }
        // Only admins may learn which groups exist.
        if !self.call.is_admin() {
            return Vec::new();
        }

        let labels: Vec<_> = configuration.groups.iter().map(|group| format!("{GROUP_PREFIX}{}", group.path)).collect();
        let is_unknown =
            |pattern: &&TeamPattern| pattern.names_groups() && !labels.iter().any(|label| pattern.selects_group(label));
        let unknown = rule.teams.iter().filter(is_unknown);
        let unknown = unknown.map(|pattern| format!("No group matches `{}`.", pattern.as_str()));
        unknown.chain(self.unfetchable_replacement(rule)).collect()
    }

    /// Names the other groups that have an upstream for a replaced image, but none for its replacement.
    fn unfetchable_replacement(&self, rule: &Rule) -> Option<String> {
        let target: ImagePattern = rule.replacement_name()?.parse().ok()?;
        let lacking = self.inheriting.iter().filter(|view| serves(view, &rule.image) && !serves(view, &target));
        let groups = lacking.filter_map(|view| self.snapshot.groups.get(&view.registry.group));
        let paths: BTreeSet<_> = groups.map(|group| group.path.as_str()).collect();

        (!paths.is_empty()).then(|| {
            format!(
                "In {}, a registry has no upstream for {}, so it would refuse these pulls. Add or link the upstream \
                 there, or limit the rule with `for {GROUP_PREFIX}NAME`.",
                group_names(&Vec::from_iter(paths)),
                target.as_str()
            )
        })
    }

    /// Names the company's rule that overrules a rule of `group`, if the group may see it.
    fn overruled(&self, configuration: &Configuration, group: &Group, rule: &Rule) -> Option<String> {
        let shown = overruled_by(configuration, self.registries.first()?, group, rule, self.call.now())?;
        Some(format!(
            "This rule has no effect where the rule `{shown}`{} applies. Only an admin can make an exception to that \
             one.",
            shown.source()
        ))
    }
}

/// The company's rule that overrules a rule of `group` in one of its registries, if the group may see it.
pub(crate) fn overruled_by(
    configuration: &Configuration,
    registry: &RegistryView,
    group: &Group,
    rule: &Rule,
    now: Timestamp,
) -> Option<api::Rule> {
    let at = rule.from.map_or(now, |from| from.max(now));
    // No other rule is likely to single out this name or tag.
    let name = FullName::from_stored(rule.image.as_str().replace("**", "x/x").replace('*', "x"));
    let tag: Tag = rule.tag.as_ref().map_or("x", |tag| tag.as_str()).replace('*', "x").parse().ok()?;

    let rules = registry.rules_for(String::new, at).of_image(&name);
    let company = configuration.group(GroupId::COMPANY)?;
    inherited_rules::shown(&overruling(&rules, rule, &tag)?.rule, company, group)
}

/// The inherited one of `rules` that keeps the group's own `rule` from changing what `tag` gets.
fn overruling<'a>(rules: &'a ImageRules, rule: &Rule, tag: &Tag) -> Option<&'a GroupRule> {
    let inherited = |effect| rules.deciding(effect, Some(tag), rules.now()).filter(|entry| entry.is_inherited);
    let of_name = || inherited(Effect::Deny).find(|entry| entry.rule.effect != Effect::Allow);
    let pin = || rules.pin(tag).map(|pin| pin.rule).filter(|pin| pin.is_inherited && pin.rule.digest != rule.digest);

    match rule.effect {
        Effect::Allow => of_name(),
        Effect::Pin | Effect::Replace => of_name().or_else(pin),
        Effect::Cooldown => {
            inherited(Effect::Cooldown).find(|entry| entry.rule.delay > rule.delay && entry.rule.strict >= rule.strict)
        }
        Effect::Require if rule.check.as_ref().is_some_and(CheckName::is_nothing) => {
            rules.required(Some(tag), rules.now()).map(|(entry, _)| entry).find(|entry| entry.is_inherited)
        }
        Effect::Require | Effect::Deny | Effect::Warn => None,
    }
}

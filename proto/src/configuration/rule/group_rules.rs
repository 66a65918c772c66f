//! The rules and pins of a group, validated and prepared so that a pull does little work: rules are sorted, and pins
//! are indexed by name. The index of the rules and each warning text are built once, when a pull first needs them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::sync::{Arc, OnceLock};

use super::definition::{Effect, Rule, RuleError, RulesError};
use super::index::{RuleIndex, SelectedTeams};
use super::patterns::Replacement;
use super::precedence::precedence;
use crate::cache::object::DEFAULT_GROUP;
use crate::configuration::check_name::CheckName;
use crate::configuration::team::{ANONYMOUS, TeamPattern};
use crate::image::name::{Tag, split_host};
use crate::image::namespace::{HUB, Namespace};
use crate::limits;

/// The start of a `Warning` header (distribution specification, "Warnings").
const WARNING_START: &str = "299 - \"";

/// The rules of a group, at most [`limits::GROUP_RULES_MAX`], and any number of pins. Clones share them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GroupRules(Option<Arc<Prepared>>);

#[derive(Debug)]
struct Prepared {
    /// The most specific rule first.
    rules: Vec<GroupRule>,
    /// By full name, and sorted by tag.
    pins: BTreeMap<String, Arc<[GroupRule]>>,
    index: OnceLock<RuleIndex>,
}

impl PartialEq for Prepared {
    fn eq(&self, other: &Self) -> bool {
        (&self.rules, &self.pins) == (&other.rules, &other.pins)
    }
}

impl Eq for Prepared {}

/// A rule or pin, with its place in the list of its group.
#[derive(Debug, Clone)]
pub struct GroupRule {
    pub rule: Rule,
    /// The position in [`GroupRules::to_vec`], from 1.
    pub number: usize,
    /// Whether it is a rule of the company, as it binds another group.
    pub is_inherited: bool,
    /// The check that the rule requires, under the name that it has in the group where the rule applies.
    pub check: Option<CheckName>,
    replacement: Option<Replacement>,
    /// [`Self::notice`] and [`Self::announcement`].
    notices: OnceLock<[Notice; 2]>,
}

impl PartialEq for GroupRule {
    fn eq(&self, other: &Self) -> bool {
        (&self.rule, self.number, self.is_inherited) == (&other.rule, other.number, other.is_inherited)
    }
}

impl Eq for GroupRule {}

/// A `Warning` header that tells a client how a rule affects its successful pull.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Notice(Arc<str>);

impl Notice {
    /// `what` ends with the preposition that leads to the rule, as in "this image is pinned by".
    fn new(entry @ GroupRule { rule, .. }: &GroupRule, what: &str) -> Self {
        let mut text = format!("{what} {entry}");
        if let Some(reason) = &rule.reason {
            let _ = write!(text, ": {reason}");
        }
        if rule.effect != Effect::Replace
            && let Some(instead) = &rule.instead
        {
            let _ = write!(text, "; use {instead} instead");
        }

        // The distribution specification allows 4,096 bytes of warnings, and a character takes up to four bytes.
        let text: String = text.chars().take(1000).collect();
        Self(format!("{WARNING_START}{}\"", text.replace(['"', '\\'], "'")).into())
    }

    /// The value of the `Warning` header.
    pub fn header(&self) -> &str {
        &self.0
    }

    pub fn text(&self) -> &str {
        &self.0[WARNING_START.len()..self.0.len() - 1]
    }
}

impl GroupRule {
    fn new(number: usize, rule: Rule, replacement: Option<Replacement>, is_inherited: bool) -> Self {
        let check = rule.check.as_ref().map(|check| if is_inherited { check.inherited() } else { check.clone() });
        Self { rule, number, is_inherited, check, replacement, notices: OnceLock::new() }
    }

    /// The rule as the clients that it applies to may see it. The `for` clause of an inherited rule can name the company's
    /// teams and other groups, so only what has to mean the reader's own clients is kept.
    pub fn shown(&self) -> Rule {
        let mut rule = self.rule.clone();
        let names_groups = rule.teams.iter().any(TeamPattern::names_groups);
        if self.is_inherited && !(names_groups && rule.teams.len() == 1) {
            rule.teams.retain(|pattern| !names_groups && pattern.as_str() == ANONYMOUS);
        }
        rule
    }

    /// The warning that a client gets when this rule affects its pull. For a `cooldown` rule, which requires a minimum
    /// age of images, it is sent only if a younger image has to be served.
    pub fn notice(&self) -> &Notice {
        &self.notices()[0]
    }

    /// The warning that clients get before the rule's start date, to announce the rule.
    pub(crate) fn announcement(&self) -> &Notice {
        &self.notices()[1]
    }

    fn notices(&self) -> &[Notice; 2] {
        let (now, later) = match self.rule.effect {
            Effect::Deny => ("is refused by", "will be refused by"),
            Effect::Replace => ("is replaced by", "will be replaced by"),
            Effect::Pin => ("is pinned by", "will be pinned by"),
            Effect::Require => ("needs a check under", "will need a check under"),
            Effect::Cooldown => (
                "was served during its cooldown because no older image is known; see",
                "will be held for a cooldown by",
            ),
            Effect::Warn | Effect::Allow => ("is discouraged by", "will be discouraged by"),
        };

        self.notices.get_or_init(|| [now, later].map(|what| Notice::new(self, &format!("this image {what}"))))
    }

    /// The full name that a `replace` rule serves instead of `name`, which must match the rule. `None` for other
    /// effects.
    pub(crate) fn replacement(&self, name: &str) -> Option<String> {
        self.replacement.as_ref().map(|replacement| replacement.name_for(name))
    }

    /// The tag that a `replace` rule serves. `None` if the rule keeps the requested tag, or has another effect.
    pub fn replacement_tag(&self) -> Option<&Tag> {
        self.replacement.as_ref()?.tag.as_ref()
    }
}

/// Names the rule by its text, which is also how commands select it.
impl fmt::Display for GroupRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rule `{}`", self.shown())?;
        if self.is_inherited { write!(f, " of group `{DEFAULT_GROUP}`") } else { Ok(()) }
    }
}

impl GroupRules {
    /// # Errors
    /// If there are too many rules or replacements, if a name is not a full name, or if a rule is invalid.
    pub fn new(all: Vec<Rule>) -> Result<Self, RulesError> {
        Self::prepare(all, false)
    }

    /// These rules of the company, as they bind the other groups.
    #[must_use]
    pub fn inherited(&self) -> Self {
        let mut all = self.to_vec();
        all.retain(Rule::is_inheritable);
        Self::prepare(all, true).expect("any part of a valid list is valid")
    }

    fn prepare(all: Vec<Rule>, is_inherited: bool) -> Result<Self, RulesError> {
        if all.iter().filter(|rule| rule.effect != Effect::Pin).count() > limits::GROUP_RULES_MAX {
            return Err(RulesError::TooMany(limits::GROUP_RULES_MAX));
        }

        let mut replacing = BTreeMap::<String, Vec<Rule>>::new();
        for rule in all.iter().filter(|rule| rule.effect == Effect::Replace) {
            replacing.entry(rule.image.literal_start().to_owned()).or_default().push(rule.clone());
        }

        let mut rules = Vec::new();
        let mut pins_by_tag = BTreeMap::new();
        for (number, rule) in (1..).zip(all) {
            let replacement = validate(&rule, &replacing).map_err(|reason| RulesError::Rule(number, reason))?;
            if rule.effect == Effect::Pin
                && let Some(tag) = &rule.tag
            {
                pins_by_tag.insert((rule.image.as_str().to_owned(), tag.as_str().to_owned()), rule);
            } else {
                rules.push(GroupRule::new(rules.len() + 1, rule, replacement, is_inherited));
            }
        }

        let mut pins = BTreeMap::<String, Vec<GroupRule>>::new();
        for (number, ((name, _), pin)) in (rules.len() + 1..).zip(pins_by_tag) {
            pins.entry(name).or_default().push(GroupRule::new(number, pin, None, is_inherited));
        }

        rules.sort_by_key(|entry| Reverse(precedence(&entry.rule)));
        if rules.is_empty() && pins.is_empty() {
            return Ok(Self(None));
        }

        let pins = pins.into_iter().map(|(name, pins)| (name, pins.into())).collect();
        Ok(Self(Some(Arc::new(Prepared { rules, pins, index: OnceLock::new() }))))
    }

    /// The rules in the given order, followed by the pins in the order of their names.
    pub fn to_vec(&self) -> Vec<Rule> {
        let mut all: Vec<_> = self.by_precedence().iter().chain(self.pins()).collect();
        all.sort_by_key(|entry| entry.number);
        all.into_iter().map(|entry| entry.rule.clone()).collect()
    }

    /// The rules and pins that `keeps` accepts. It may rename the registry of a rule.
    #[must_use]
    pub fn filtered(&self, keeps: impl FnMut(&mut Rule) -> bool) -> Self {
        let mut all = self.to_vec();
        all.retain_mut(keeps);
        Self::new(all).expect("any part of a valid list is valid")
    }

    /// The number of rules that count towards [`limits::GROUP_RULES_MAX`].
    pub fn count_without_pins(&self) -> usize {
        self.by_precedence().len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The rules without the pins, the most specific first.
    pub fn by_precedence(&self) -> &[GroupRule] {
        self.0.as_ref().map_or(&[], |prepared| &prepared.rules)
    }

    /// The pins, in the order of their names.
    pub fn pins(&self) -> impl Iterator<Item = &GroupRule> {
        self.0.iter().flat_map(|prepared| prepared.pins.values()).flat_map(|pins| pins.iter())
    }

    fn index(&self) -> Option<&RuleIndex> {
        let prepared = self.0.as_ref()?;
        Some(prepared.index.get_or_init(|| RuleIndex::new(&prepared.rules)))
    }

    /// Whether any rule has a `for` clause.
    pub(crate) fn names_teams(&self) -> bool {
        self.index().is_some_and(RuleIndex::names_teams)
    }

    /// See [`RuleIndex::select`].
    pub(crate) fn select(&self, account: &str, teams: &[&str], group: &str) -> SelectedTeams {
        self.index().map(|index| index.select(account, teams, group)).unwrap_or_default()
    }

    /// The positions in [`Self::by_precedence`] of the rules for a full name. See [`RuleIndex::matching`].
    pub(crate) fn matching(&self, name: &str, teams: Option<&SelectedTeams>) -> Vec<usize> {
        self.index().map(|index| index.matching(name, teams)).unwrap_or_default()
    }

    pub(crate) fn pins_of(&self, name: &str) -> Option<Arc<[GroupRule]>> {
        self.0.as_ref()?.pins.get(name).cloned()
    }
}

/// Validates one rule of a group. `replacing` are all `replace` rules of the group, by the literal start of their image.
fn validate(rule: &Rule, replacing: &BTreeMap<String, Vec<Rule>>) -> Result<Option<Replacement>, RuleError> {
    let replacement = rule.validate()?;
    let image = rule.image.as_str();
    if !image.starts_with("**") {
        check_full_name("image", image)?;
    }

    let Some(target) = rule.replacement_name() else { return Ok(replacement) };
    check_full_name("instead", target)?;

    // If several patterns match a name, the longest of their literal starts begins with all the others.
    let starts = (0..=image.len()).filter_map(|length| replacing.get(&image[..length]));
    let may_overlap = |other: &&Rule| other.image == rule.image || other.image.as_str().contains('*');
    let targets: BTreeSet<_> = starts.flatten().filter(may_overlap).map(Rule::replacement_name).collect();
    if targets.len() > limits::REPLACEMENTS_MAX {
        return Err(RuleError::new(
            "image",
            format!("would have more than {} different replacements", limits::REPLACEMENTS_MAX),
        ));
    }

    Ok(replacement)
}

/// Checks that a name or pattern has a host, and that an image of Docker Hub has the one spelling that pulls have.
fn check_full_name(field: &'static str, name: &str) -> Result<(), RuleError> {
    let Some((host, path)) = split_host(name) else {
        return Err(RuleError::new(field, format!("must be a full name with a host, such as {}", at_hub(name))));
    };
    if Namespace::host(host).is_ok_and(|host| host.is_docker_hub()) && name != at_hub(path) {
        return Err(RuleError::new(field, format!("must be written as {}", at_hub(path))));
    }
    Ok(())
}

/// The full name of a repository or pattern at Docker Hub, where a name of one word is below `library/`.
pub fn at_hub(path: &str) -> String {
    let is_one_word = !path.contains('/') && !path.contains("**");
    let library = if is_one_word { "library/" } else { "" };
    format!("{HUB}/{library}{path}")
}

#[cfg(test)]
#[path = "group_rules_tests.rs"]
mod tests;

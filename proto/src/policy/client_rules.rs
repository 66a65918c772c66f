//! Selects the rules of a [`GroupPolicy`] that apply to a client, and then those for one of its images.
//!
//! The company's exceptions are written in terms that another group's maintainer cannot choose. Its `for` clauses select by
//! the registry's group, and by the accounts and teams of its own principals. Any other client is an *outsider*, whose name
//! counts for nothing. A maintainer can let clients be anonymous, so that only ever restricts an outsider.

use std::collections::BTreeSet;
use std::iter::repeat_with;
use std::sync::Arc;

use super::group_policy::{GroupPolicy, TeamRules};
use super::image_rules::ImageRules;
use super::rulebook::{Purpose, Rulebook};
use crate::configuration::rule::{CheckName, Effect, GroupRule, GroupRules, SelectedTeams};
use crate::configuration::team::{ANONYMOUS, account_named};
use crate::image::full_name::FullName;
use crate::time::Timestamp;

/// Who pulls from a group's registry.
#[derive(Debug, Clone, Default)]
pub struct Client {
    /// The client's identity in that group, such as `job:shop/checkout`. Empty for one that no team has.
    pub account: String,
    /// Its identity in the company, if it is one of the company's principals.
    pub company_account: Option<String>,
}

/// The rules that apply to one client in one registry, or to several, at one time.
#[derive(Debug, Clone, Default)]
pub struct ClientRules {
    policy: GroupPolicy,
    now: Timestamp,
    /// `None` for all of the group's registries.
    registry: Option<Box<str>>,
    own: Selection,
    inherited: Selection,
    /// The checks of a worker.
    checks: Vec<CheckName>,
    omits_exemptions_of_teams: bool,
}

/// Which rules of one list apply.
#[derive(Debug, Clone, Default)]
struct Selection {
    /// `None` for all teams.
    teams: Option<SelectedTeams>,
    is_outsider: bool,
    omits_replacements: bool,
    purpose: Purpose,
}

/// Some clients of a registry that all have the same rules for an image.
#[derive(Debug, Clone)]
pub struct Audience {
    /// The team or pattern as a rule names it. `None` for the clients that no rule names.
    pub team: Option<String>,
    pub rules: ClientRules,
    pub of_image: ImageRules,
}

impl From<String> for Client {
    /// A client of the registry's own group.
    fn from(account: String) -> Self {
        Self { account, company_account: None }
    }
}

impl TeamRules {
    fn selection(&self, account: &str, group: &str) -> Selection {
        let teams = self.rules.names_teams().then(|| self.rules.select(account, &self.teams.all_of(account), group));
        Selection { teams, ..Selection::default() }
    }
}

impl GroupPolicy {
    /// The rules for a client of the registry with this name. `client` is called only if some rule has a `for` clause.
    pub fn for_client(&self, registry: &str, client: impl FnOnce() -> Client, now: Timestamp) -> ClientRules {
        let all = ClientRules { policy: self.clone(), now, ..ClientRules::default() };
        if !self.has_rules() {
            return all;
        }

        let names_teams = self.own_rules().names_teams() || self.inherited_rules().is_some_and(GroupRules::names_teams);
        let Client { account, company_account } = if names_teams { client() } else { Client::default() };
        let inherited = match (&self.0.inherited, company_account) {
            (Some(company), Some(account)) => company.selection(&account, &self.0.label),
            _ => self.of_outsider(if account.starts_with(ANONYMOUS) { ANONYMOUS } else { "" }),
        };
        ClientRules {
            registry: Some(registry.into()),
            own: self.0.own.selection(&account, &self.0.label),
            inherited,
            ..all
        }
    }

    fn of_outsider(&self, account: &str) -> Selection {
        let selection = self.0.inherited.as_ref().map(|company| company.selection(account, &self.0.label));
        Selection { is_outsider: true, ..selection.unwrap_or_default() }
    }

    /// The rules for all of the group's clients, whichever teams and registries they name.
    pub fn for_all_clients(&self, now: Timestamp) -> ClientRules {
        ClientRules { policy: self.clone(), now, inherited: self.of_outsider(ANONYMOUS), ..ClientRules::default() }
    }

    /// The rules that apply to any team in a registry, without the exemptions from checks that only some teams have. An
    /// image then needs every check that it needs for some team.
    pub fn for_any_team(&self, registry: &str, now: Timestamp) -> ClientRules {
        ClientRules { registry: Some(registry.into()), omits_exemptions_of_teams: true, ..self.for_all_clients(now) }
    }

    /// The rules for a worker that runs `checks` for all teams, in one registry or in any. Of the lists that require those
    /// checks, nothing replaces or holds an image, and only what no team may pull is denied. Their `require` rules say which
    /// images the worker may pull: see [`ImageRules::is_uncovered`].
    ///
    /// A worker that runs only the group's own checks is a client like any other to the company.
    pub fn for_worker(&self, checks: Vec<CheckName>, registry: Option<&str>, now: Timestamp) -> ClientRules {
        let of_worker = || Selection { purpose: Purpose::Check, ..Selection::default() };
        let inherited = if checks.iter().any(CheckName::is_inherited) { of_worker() } else { self.of_outsider("") };
        ClientRules {
            registry: registry.map(Box::from),
            own: of_worker(),
            inherited,
            checks,
            ..self.for_all_clients(now)
        }
    }

    /// The different rules that the clients of a registry have for an image: first those of a client that no rule names,
    /// and then those of each team that a rule for the image names.
    pub fn audiences(&self, registry: &str, name: &FullName, now: Timestamp) -> Vec<Audience> {
        let of_all = ClientRules { registry: Some(registry.into()), ..self.for_all_clients(now) }.of_image(name);
        let named = of_all.matching().filter(|entry| self.is_for_some(&entry.rule)).flat_map(|entry| {
            let patterns = entry.rule.teams.iter().filter(|pattern| !pattern.names_groups());
            patterns.map(|pattern| if entry.is_inherited { ANONYMOUS } else { pattern.as_str() })
        });

        let mut audiences = Vec::new();
        for team in [None].into_iter().chain(BTreeSet::from_iter(named).into_iter().map(Some)) {
            let is_named = |team: &&str| self.0.own.teams.as_slice().iter().any(|named| named.name == *team);
            let mut rules = self.for_client(registry, || team.map(account_named).unwrap_or_default().into(), now);
            if let Some(team) = team.filter(is_named) {
                rules.own.teams = Some(self.own_rules().select("", &[team], &self.0.label));
            }
            audiences.push(Audience { team: team.map(str::to_owned), of_image: rules.of_image(name), rules });
        }
        audiences
    }
}

impl ClientRules {
    /// Limits a worker to the images that its group's rules exempt from checks. See [`ImageRules::is_uncovered`].
    #[must_use]
    pub fn for_exempt_images(mut self) -> Self {
        self.own.purpose = Purpose::ExemptImages;
        self
    }

    /// The rules for the image that `rule` puts in the place of another one. Only the company can replace a group's
    /// replacement, so that replacements cannot form a loop.
    #[must_use]
    pub fn after_replacement(&self, rule: &GroupRule) -> Self {
        let mut rules = self.clone();
        rules.own.omits_replacements = true;
        rules.inherited.omits_replacements |= rule.is_inherited;
        rules
    }

    /// The rules for `count` images, if they do not depend on the names: there are at most recalls. The list is empty if
    /// there is nothing at all. This keeps pulls fast in such groups.
    pub fn of_any_images(&self, count: usize) -> Option<Vec<ImageRules>> {
        let decisions = self.policy.decisions();
        if self.policy.has_rules() || decisions.has_names() || self.own.purpose != Purpose::Pull {
            return None;
        }

        let count = if decisions.is_empty() { 0 } else { count };
        Some(repeat_with(|| self.image_rules(Vec::new())).take(count).collect())
    }

    /// The rules for a full name, such as `docker.io/library/python`.
    pub fn of_image(&self, name: &FullName) -> ImageRules {
        let mut books = Vec::new();
        let mut named = self.policy.decisions().of_name(name);

        if let Some(rules) = self.policy.inherited_rules() {
            let names = self.policy.0.company_names(name);
            // A restriction such as `deny **` is judged only under the trusted name, where its exceptions are.
            let trusted = || names.iter().filter(|(_, is_trusted)| *is_trusted);
            for (other, is_trusted) in &names {
                let is_judged = |entry: &GroupRule| {
                    *is_trusted
                        || entry.rule.is_exception()
                        || !trusted().any(|(trusted, _)| entry.rule.image.matches_name(trusted))
                };
                books.extend(self.book(rules, true, other, is_judged));

                if let Some(more) = self.policy.decisions().of_name(other).filter(|_| other != name) {
                    named = Some(named.map_or_else(|| Arc::clone(&more), |named| Arc::new(named.joined(&more))));
                }
            }
        }

        books.extend(self.book(self.policy.own_rules(), false, name, |_| true));
        ImageRules { named, ..self.image_rules(books) }
    }

    /// The rules of the group's clients, whichever images they name. It is for questions such as how long any cooldown
    /// can last.
    pub fn of_any_name(&self) -> ImageRules {
        let lists = self.policy.inherited_rules().map(|rules| (rules, true)).into_iter();
        let books = lists.chain([(self.policy.own_rules(), false)]).map(|(rules, is_inherited)| {
            let applies = |&at: &usize| self.applies(&rules.by_precedence()[at]);
            let matching = (0..rules.count_without_pins()).filter(applies).collect();
            Rulebook { matching, ..self.empty_book(rules, is_inherited, &FullName::from_stored("")) }
        });
        self.image_rules(books.collect())
    }

    fn image_rules(&self, books: Vec<Rulebook>) -> ImageRules {
        ImageRules { policy: self.policy.clone(), books, named: None, now: self.now }
    }

    fn selection(&self, is_inherited: bool) -> &Selection {
        if is_inherited { &self.inherited } else { &self.own }
    }

    fn empty_book(&self, rules: &GroupRules, is_inherited: bool, name: &FullName) -> Rulebook {
        let (rules, name, purpose) = (rules.clone(), name.clone(), self.selection(is_inherited).purpose);
        Rulebook { rules, matching: Vec::new(), pins: None, name, is_inherited, purpose, now: self.now }
    }

    /// `None` if the list demands nothing of the image.
    fn book(
        &self,
        rules: &GroupRules,
        is_inherited: bool,
        name: &FullName,
        is_judged: impl Fn(&GroupRule) -> bool,
    ) -> Option<Rulebook> {
        let selection = self.selection(is_inherited);
        let mut matching = rules.matching(name, selection.teams.as_ref());
        matching.retain(|&at| is_judged(&rules.by_precedence()[at]) && self.applies(&rules.by_precedence()[at]));

        let pins = rules.pins_of(name);
        let is_needed = !matching.is_empty() || pins.is_some() || selection.purpose != Purpose::Pull;
        is_needed.then(|| Rulebook { matching, pins, ..self.empty_book(rules, is_inherited, name) })
    }

    /// Whether a rule applies, given that it matches the image and one of the selected teams.
    fn applies(&self, entry @ GroupRule { rule, .. }: &GroupRule) -> bool {
        let selection = self.selection(entry.is_inherited);
        let is_for_some = self.policy.is_for_some(rule);
        let is_exemption = rule.effect == Effect::Require && rule.is_exception();
        let is_left_out = (selection.is_outsider && !rule.only_restricts())
            || (self.omits_exemptions_of_teams && is_exemption)
            || self.policy.is_for_other_groups(rule);
        if (is_for_some && is_left_out) || (selection.omits_replacements && rule.effect == Effect::Replace) {
            return false;
        }

        let holds_here = rule.registry.as_deref().is_none_or(|only| Some(only) == self.registry.as_deref());
        let may_hold_here = holds_here || self.registry.is_none();
        if selection.purpose != Purpose::Check {
            return may_hold_here;
        }

        let is_for_all = holds_here && !is_for_some && rule.tag.is_none() && rule.is_in_force(self.now);
        match &entry.check {
            Some(check) if self.checks.contains(check) => may_hold_here && !rule.has_ended(self.now),
            Some(_) => is_exemption && is_for_all,
            None => (rule.effect == Effect::Allow && holds_here) || (rule.effect == Effect::Deny && is_for_all),
        }
    }
}

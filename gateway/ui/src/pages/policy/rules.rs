//! The tab that lists the rules and pins of a group, and those that it inherits from the company.

use askama::Template;
use roadstead_api::{Effect, InheritedRule, RefusedPulls, Rule, TrafficFilter, v1};
use roadstead_proto::time::{DAY, Timestamp};

use super::scope::{RULES, Scope};
use crate::components::{Badge, Pager, Sign};
use crate::error::Result;
use crate::fields::Fields;
use crate::format;
use crate::pages::company::COMPANY;
use crate::pages::rule_form;
use crate::pages::upstreams::RuleText;
use crate::visit::Visit;

/// The tab has a search field if it lists more rules and pins than this.
const UNSEARCHED_MAX: usize = 10;

#[derive(Template)]
#[template(path = "policy/rules.html")]
struct RulesTab<'a> {
    scope: &'a Scope,
    /// The text of the search field. `None` if the tab has no such field.
    search: Option<&'a str>,
    rules: RuleTable,
    pins: RuleTable,
    inherited: RuleTable,
    /// The company's own tab, if the visitor may change the rules there.
    company: Option<String>,
}

/// One page of rules or pins.
#[derive(Template)]
#[template(path = "policy/rule_table.html")]
struct RuleTable {
    heading: &'static str,
    rows: Vec<RuleRow>,
    pager: Pager,
    has_refusals: bool,
    has_actions: bool,
    delete: String,
}

html_safe!(RuleTable);

struct RuleRow {
    /// The rule as one line, which identifies it.
    line: String,
    text: RuleText,
    /// `None` while the rule is in force.
    status: Option<Badge>,
    /// The number of pulls that the rule refused in the last week, or a dash if that is unknown.
    refused: String,
    /// Which groups the rule binds. Only the company's rules say so, and only while other groups exist.
    reach: Option<&'static str>,
    /// The company's rule that takes precedence over this one.
    overruled_by: Option<String>,
    /// `None` if the visitor may not change the rule.
    edit: Option<String>,
    /// The URL of the form that turns a warning into a replacement, if the rule suggests another image.
    replace: Option<String>,
}

pub async fn show(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    let mut all = visit.api.call(v1::LIST_GROUP_RULES.id(scope.id())).await?;
    let of_company = visit.api.call(v1::LIST_INHERITED_RULES.id(scope.id())).await?;
    all.extend(of_company.iter().map(|inherited| inherited.rule.clone()));

    let search = Some(visit.query.text("q")).filter(|text| !text.is_empty() || all.len() > UNSEARCHED_MAX);
    all.retain(|rule| search.is_none_or(|text| rule.mentions(text)));
    let inherited: Vec<Rule> = all.extract_if(.., |rule| rule.group.is_some()).collect();
    let (pins, rules): (Vec<Rule>, Vec<Rule>) = all.into_iter().partition(|rule| rule.effect == Effect::Pin);

    let filter = TrafficFilter { group_id: Some(scope.id()), ..TrafficFilter::since(visit.clock.before(7 * DAY)) };
    let refusals = if rules.is_empty() { None } else { visit.api.call(v1::SHOW_REFUSALS.fields(&filter)).await.ok() };
    let refusals = refusals.as_ref().map(|refusals| refusals.rules.as_slice());

    let table = |heading: &'static str, name: &str, rules: &[Rule], has_refusals: bool| {
        let pager = Pager::page(RULES, &visit.query, name, rules.len());
        let rows: Vec<_> = pager
            .of(rules)
            .iter()
            .map(|rule| RuleRow::new(&scope, rule, &of_company, refusals, visit.clock.now))
            .collect();
        let has_actions = rows.iter().any(|row| row.edit.is_some());
        RuleTable { heading, rows, pager, has_refusals, has_actions, delete: scope.link(rule_form::DELETE) }
    };
    let tab = RulesTab {
        scope: &scope,
        search,
        rules: table("Rule", "rules", &rules, true),
        pins: table("Pin", "pins", &pins, false),
        inherited: table("Rule or pin", "inherited", &inherited, false),
        company: visit.is_admin().then(|| Fields::of("group", COMPANY).link(RULES)),
    };
    scope.tab(&visit, RULES, &tab)
}

impl RulesTab<'_> {
    fn is_filtered(&self) -> bool {
        self.search.is_some_and(|text| !text.is_empty())
    }
}

impl RuleRow {
    fn new(
        scope: &Scope,
        rule: &Rule,
        inherited: &[InheritedRule],
        refusals: Option<&[RefusedPulls]>,
        now: Timestamp,
    ) -> Self {
        let line = rule.to_string();
        let status = match rule.to_domain() {
            Ok(rule) if rule.has_ended(now) => Some(Badge::new(Sign::Dot, "Expired")),
            Ok(rule) if !rule.is_in_force(now) => Some(Badge::new(Sign::Waiting, "Scheduled")),
            _ => None,
        };
        let refused = refusals.map(|refusals| {
            let own = refusals.iter().filter(|row| row.group_rule.as_ref() == Some(&line));
            own.map(|row| row.refused_pulls).sum::<u64>()
        });

        let can_replace = rule.effect == Effect::Warn && rule.instead.is_some();
        Self {
            line,
            text: RuleText::of(rule),
            status,
            refused: refused.map_or_else(|| "–".to_owned(), format::count),
            reach: scope.binds_others.then(|| reach(rule)),
            overruled_by: InheritedRule::overruling(inherited, rule).map(|by| rule_form::short(&by.to_string())),
            edit: scope.may_change_rule(rule).then(|| rule_form::edit_address(scope, rule, rule.effect)),
            replace: can_replace.then(|| rule_form::edit_address(scope, rule, Effect::Replace)),
        }
    }
}

/// Whom a rule of the company binds.
fn reach(rule: &Rule) -> &'static str {
    match (rule.is_inheritable(), &rule.teams) {
        (false, _) => "Only this group",
        (true, None) => "All groups",
        (true, Some(_)) => "Company rule for these clients",
    }
}

//! The tab that lists the rules and pins of a group.

use askama::Template;
use roadstead_api::{Effect, RefusedPulls, Rule, TrafficFilter, v1};
use roadstead_proto::time::{DAY, Timestamp};

use super::scope::{RULES, Scope};
use crate::components::{Badge, Pager, Sign};
use crate::error::Result;
use crate::format;
use crate::pages::rule_form;
use crate::pages::upstreams::RuleText;
use crate::visit::Visit;

#[derive(Template)]
#[template(path = "policy/rules.html")]
struct RulesTab<'a> {
    scope: &'a Scope,
    rules: RuleTable,
    pins: RuleTable,
}

/// One page of rules or pins.
#[derive(Template)]
#[template(path = "policy/rule_table.html")]
struct RuleTable {
    heading: &'static str,
    rows: Vec<RuleRow>,
    pager: Pager,
    has_refusals: bool,
    may_change: bool,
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
    edit: String,
    /// The URL of the form that turns a warning into a replacement, if the rule suggests another image.
    replace: Option<String>,
}

pub async fn show(visit: Visit) -> Result {
    let scope = Scope::of(&visit).await?;
    let all = visit.api.call(v1::LIST_GROUP_RULES.id(scope.id())).await?;
    let (pins, rules): (Vec<Rule>, Vec<Rule>) = all.into_iter().partition(|rule| rule.effect == Effect::Pin);

    let filter = TrafficFilter { group_id: Some(scope.id()), ..TrafficFilter::since(visit.clock.before(7 * DAY)) };
    let refusals = if rules.is_empty() { None } else { visit.api.call(v1::SHOW_REFUSALS.fields(&filter)).await.ok() };
    let refusals = refusals.as_ref().map(|refusals| refusals.rules.as_slice());

    let table = |heading: &'static str, name: &str, rules: &[Rule], has_refusals: bool| {
        let pager = Pager::page(RULES, &visit.query, name, rules.len());
        let rows = pager.of(rules).iter().map(|rule| RuleRow::new(&scope, rule, refusals, visit.clock.now)).collect();
        let delete = scope.link(rule_form::DELETE);
        RuleTable { heading, rows, pager, has_refusals, may_change: scope.may_change, delete }
    };
    let tab = RulesTab {
        scope: &scope,
        rules: table("Rule", "rules", &rules, true),
        pins: table("Pin", "pins", &pins, false),
    };
    scope.tab(&visit, RULES, &tab)
}

impl RuleRow {
    fn new(scope: &Scope, rule: &Rule, refusals: Option<&[RefusedPulls]>, now: Timestamp) -> Self {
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
            edit: rule_form::edit_address(scope, rule, rule.effect),
            replace: can_replace.then(|| rule_form::edit_address(scope, rule, Effect::Replace)),
        }
    }
}

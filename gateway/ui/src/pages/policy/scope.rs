//! The group whose policy a page shows, and the frame that all tabs of the Policy page share.

use askama::{DynTemplate, Template};
use roadstead_api::{Group, GroupName, Rule};
use roadstead_proto::day::Day;

use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::visit::Visit;

pub const RULES: &str = "/ui/policy";
pub const WITHHELD: &str = "/ui/policy/withheld";
pub const CHECKS: &str = "/ui/policy/checks";
pub const RECALLS: &str = "/ui/policy/recalls";
pub const RULE_FORM: &str = "/ui/policy/rule";

const TABS: [(&str, &str); 4] =
    [(RULES, "Rules"), (WITHHELD, "Withheld images"), (CHECKS, "Checks"), (RECALLS, "Recalls")];
/// The form suggests that a new check applies after this many days, so that a worker can check the images in use first.
const CHECK_LEAD_DAYS: u32 = 7;

/// The group that a request is about. The query names it with `group`, by ID or path, or with `in`, the ID of one of its registries.
/// The default is the visitor's own group.
pub struct Scope {
    pub group: Group,
    /// The groups that the visitor can switch to. Empty unless the visitor is an admin and there are several.
    pub choices: Vec<Group>,
    is_own: bool,
    /// Whether the group is the company, and other groups exist.
    pub binds_others: bool,
    pub may_change: bool,
    /// Whether the visitor may also change the pins, and the rules that name no registry.
    pub may_change_all: bool,
}

/// A link in a row of tabs or filters.
pub struct Tab {
    pub label: &'static str,
    pub link: String,
    pub is_current: bool,
}

#[derive(Template)]
#[template(path = "policy/frame.html")]
struct Frame<'a> {
    scope: &'a Scope,
    path: &'a str,
    tabs: Vec<Tab>,
    require_check: String,
    content: String,
}

impl Scope {
    pub async fn of(visit: &Visit) -> Result<Self> {
        let id: u64 = match visit.query.parsed("in") {
            Some(registry) => visit.registry(registry).await?.common.group_id,
            None => visit.chosen_group().await?,
        };

        let groups = visit.groups().await?;
        let group = groups.iter().find(|group| group.id == id).cloned().ok_or_else(PageError::not_found)?;
        let choices = if visit.is_admin() && groups.len() > 1 { groups } else { Vec::new() };
        Ok(Self {
            group,
            choices,
            is_own: id == visit.caller.group_id,
            binds_others: visit.binds_others(id),
            may_change: visit.may_change(id),
            may_change_all: visit.may_change_all(id),
        })
    }

    /// Whether the company's policy binds the group.
    pub fn inherits(&self) -> bool {
        !self.id().is_company()
    }

    /// Whether the visitor may change rules, but only those that name a registry.
    pub fn is_limited_to_local(&self) -> bool {
        self.may_change && !self.may_change_all
    }

    pub fn may_change_rule(&self, rule: &Rule) -> bool {
        rule.group.is_none() && if rule.is_inheritable() { self.may_change_all } else { self.may_change }
    }

    /// The title of a form. It names the group if the visitor could have chosen another one.
    pub fn title(&self, title: String) -> String {
        if self.choices.is_empty() { title } else { format!("{title} in “{}”", self.group.path) }
    }

    /// The group, as API requests name it.
    pub fn id(&self) -> GroupName {
        GroupName::Id(self.group.id)
    }

    /// The URL of a policy page for this group.
    pub fn link(&self, path: &str) -> String {
        self.link_with(path, Fields::default())
    }

    pub fn link_with(&self, path: &str, query: Fields) -> String {
        if self.is_own { query.link(path) } else { query.with("group", self.group.id).link(path) }
    }

    /// The URL of the rule form for a new rule with this effect.
    pub fn new_rule(&self, effect: &str) -> String {
        self.link_with(RULE_FORM, Fields::of("effect", effect))
    }

    /// The URL of the rule form, prefilled to require a check.
    pub fn require_check(&self, visit: &Visit) -> String {
        let from = Day(Day::of(visit.clock.now).0 + CHECK_LEAD_DAYS);
        self.link_with(RULE_FORM, Fields::of("effect", "require").with("check", "signed").with("from", from))
    }

    /// Renders `content` as the tab with this path.
    pub fn tab(&self, visit: &Visit, path: &str, content: &dyn DynTemplate) -> Result {
        let tabs = TABS.iter().map(|&(tab, label)| Tab { label, link: self.link(tab), is_current: tab == path });
        let frame = Frame {
            scope: self,
            path,
            tabs: tabs.collect(),
            require_check: self.require_check(visit),
            content: content.dyn_render()?,
        };
        visit.page("Policy", &frame)
    }
}

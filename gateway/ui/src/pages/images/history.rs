//! The history of a tag: the digests that it has pointed to. The visitor can pin the tag to one of them. If a rule
//! delays updates of the tag, the visitor can also release a new digest before the delay ends.

use askama::Template;
use roadstead_api::{Explanation, FullRegistry, Rule, TagDigest};

use crate::components::Pager;
use crate::fields::Fields;
use crate::format::short_id;
use crate::pages::rule_form;
use crate::visit::Visit;

#[derive(Template)]
#[template(path = "images/history.html")]
pub struct History<'a> {
    visit: &'a Visit,
    registry: u64,
    group: u64,
    /// The name of the image whose page shows this history. The history's forms redirect to that page after a change.
    page: &'a str,
    explained: &'a Explanation,
    rows: Pager,
    may_change: bool,
}

html_safe!(History<'_>);

impl<'a> History<'a> {
    /// The history of the page's tag. `None` if the page is for a digest, or if the tag has never been pulled.
    pub fn of(visit: &'a Visit, registry: &FullRegistry, page: &'a str, explained: &'a Explanation) -> Option<Self> {
        let count = explained.by_rules.history.len();
        if count == 0 {
            return None;
        }

        Some(Self {
            visit,
            registry: registry.common.id,
            group: registry.common.group_id,
            page,
            explained,
            rows: Pager::first(5, visit.uri.path(), &visit.query, "history", count),
            may_change: visit.may_change(registry.common.group_id),
        })
    }

    fn is_served(&self, seen: &TagDigest) -> bool {
        self.explained.refused.is_none() && self.explained.digest.as_ref() == Some(&seen.digest)
    }

    fn rule(&self) -> Option<&Rule> {
        self.explained.by_rules.selected_by.as_ref().map(|deciding| &deciding.rule)
    }

    fn who(&self, seen: &TagDigest) -> String {
        super::pullers::address(self.group, &format!("{}@{}", self.explained.name, seen.digest))
    }

    /// The button next to a digest in the tag's history, such as "Pin": its label, and the URL of the form that it
    /// opens.
    fn action(&self, seen: &TagDigest) -> Option<(&'static str, String)> {
        if !self.may_change || seen.is_recalled() {
            return None;
        }

        let is_held = seen.held_until.is_some() || seen.missing_check.is_some();
        if is_held {
            return Some(("Release", self.who(seen) + "&release=yes"));
        }

        let is_served = self.is_served(seen);
        let is_pinned = self.explained.pin().is_some();
        let is_newest = seen == &self.explained.by_rules.history[0];
        let label = if is_served && !is_pinned {
            "Pin"
        } else if !is_served && !is_newest {
            "Roll back"
        } else {
            return None;
        };

        let Explanation { name, reference, .. } = self.explained;
        let values =
            Fields::of("effect", "pin").with("image", format!("{name}:{reference}")).with("digest", &seen.digest);
        Some((label, rule_form::address(self.registry, &values.with("page", self.page))))
    }
}

//! The digests that a tag has pointed to, with the buttons that pin and release them.

use askama::Template;
use roadstead_api::{Effect, Explanation, FullRegistry, Rule, TagDigest};

use crate::components::Excerpt;
use crate::fields::Fields;
use crate::format::short_id;
use crate::pages::rule_form;
use crate::visit::Visit;

#[derive(Template)]
#[template(path = "images/history.html")]
pub struct History<'a> {
    visit: &'a Visit,
    registry: u64,
    /// The image of the page.
    page: &'a str,
    explained: &'a Explanation,
    rows: Excerpt,
    may_change: bool,
}

impl askama::filters::HtmlSafe for History<'_> {}

impl<'a> History<'a> {
    /// `None` for a digest, and for a tag that has not been pulled.
    pub fn of(visit: &'a Visit, registry: &FullRegistry, page: &'a str, explained: &'a Explanation) -> Option<Self> {
        let count = explained.by_rules.history.len();
        let rows = Excerpt::first(5, visit.uri.path(), &visit.query, "history", count);
        let may_change = visit.may_change(registry.common.group_id);
        (count > 0).then_some(Self { visit, registry: registry.common.id, page, explained, rows, may_change })
    }

    fn is_served(&self, seen: &TagDigest) -> bool {
        self.explained.refused.is_none() && self.explained.digest.as_ref() == Some(&seen.digest)
    }

    fn rule(&self) -> Option<&Rule> {
        self.explained.by_rules.selected_by.as_ref().map(|deciding| &deciding.rule)
    }

    fn pin(&self) -> Option<&Rule> {
        self.rule().filter(|rule| rule.effect == Effect::Pin)
    }

    /// The label of the action for a digest, and the address of its form.
    fn action(&self, seen: &TagDigest) -> Option<(&'static str, String)> {
        let Explanation { repository, reference, .. } = self.explained;
        let (label, effect, image) = match seen.held_until {
            Some(_) => ("Release", "release", repository.clone()),
            None if self.is_served(seen) && self.pin().is_some() => return None,
            None if self.is_served(seen) => ("Pin", "pin", format!("{repository}:{reference}")),
            None if seen == &self.explained.by_rules.history[0] => return None,
            None => ("Roll back", "pin", format!("{repository}:{reference}")),
        };
        let values = Fields::default().with("effect", effect).with("image", image).with("digest", &seen.digest);
        self.may_change.then(|| (label, rule_form::address(self.registry, &values.with("page", self.page))))
    }
}

//! The page that tells one team which images to replace with hardened ones. Its link is meant to be sent to that team.

use askama::Template;
use roadstead_api::{AppliedRule, Effect, FullRegistry, PullerCounts, ReplaceableImage, Time, UsageFormat};

use super::{TEAM_PATH, chosen_weeks, gaps, new_rule, period, periods, report, requested, rule_text};
use crate::components::{Badge, ImageName, Pager, Sign, State};
use crate::error::Result;
use crate::fields::Fields;
use crate::format::{self, counted, percent, timestamp};
use crate::pages::audit;
use crate::visit::Visit;

/// Maximum number of projects that are named in one row.
const PROJECTS_MAX: usize = 5;

#[derive(Template)]
#[template(path = "adoption/team.html")]
struct TeamPage<'a> {
    visit: &'a Visit,
    name: &'a str,
    group: u64,
    weeks: u64,
    /// The first day of the report, in UTC.
    first_day: &'a str,
    title: String,
    badge: Badge,
    detail: String,
    gaps: Vec<State>,
    replacements: Vec<Replacement<'a>>,
    rows: Pager,
    registries: Vec<FullRegistry>,
}

/// A table row for an image that the team should replace with a hardened one. It counts only this team's pulls.
struct Replacement<'a> {
    image: &'a ReplaceableImage,
    projects: String,
    pulls: u64,
    refused: u64,
    last: &'a Time,
    /// The rule to show in the row. Of the rules that warn about the image, deny it or will replace it later, this is
    /// the most urgent. Without such a rule, it is the rule that already replaces the image, provided that all of the
    /// team's projects are covered.
    rule: Option<&'a AppliedRule>,
}

impl<'a> Replacement<'a> {
    fn of(image: &'a ReplaceableImage, team: &str) -> Option<Self> {
        let own: Vec<&PullerCounts> = image.pullers.iter().filter(|pulls| pulls.team == team).collect();
        let last = own.iter().map(|pulls| &pulls.last_pulled_at).max_by_key(|at| timestamp(at))?;

        let mut projects: Vec<String> =
            own.iter().take(PROJECTS_MAX).map(|pulls| format::account(pulls.who.trim_start_matches("job:"))).collect();
        if own.len() > PROJECTS_MAX {
            projects.push(format!("and {} more", own.len() - PROJECTS_MAX));
        }

        let rules = || own.iter().filter_map(|pulls| pulls.rule.as_ref());
        let open = rules().filter(|rule| !replaces_now(rule));
        let urgent = open.min_by_key(|rule| (rule.effect == Effect::Warn, rule.from.as_ref().map(timestamp)));
        let common_rule = if rules().count() == own.len() { rules().next() } else { None };

        Some(Self {
            rule: urgent.or(common_rule),
            image,
            projects: projects.join(", "),
            pulls: own.iter().map(|entry| entry.pulls).sum(),
            refused: own.iter().map(|entry| entry.refused).sum(),
            last,
        })
    }

    fn is_done(&self) -> bool {
        self.rule.is_some_and(replaces_now)
    }
}

fn replaces_now(rule: &AppliedRule) -> bool {
    rule.effect == Effect::Replace && rule.from.is_none()
}

pub async fn show(visit: Visit) -> Result {
    let name = visit.query.text("name");
    let group = visit.chosen_group().await?;
    let weeks = chosen_weeks(&visit);
    let adoption = visit.api.call(report(weeks, UsageFormat::Json)).await?;

    let of_group = adoption.images.iter().filter(|image| image.group_id == group);
    let mut replacements: Vec<_> = of_group.filter_map(|image| Replacement::of(image, name)).collect();
    replacements.sort_by_key(|row| (row.is_done(), std::cmp::Reverse(row.pulls + row.refused)));

    let dates =
        replacements.iter().filter_map(|row| row.rule.filter(|rule| rule.effect != Effect::Warn)?.from.as_ref());
    let first_date = dates.min_by_key(|at| timestamp(at)).map(|at| visit.clock.text(at));

    let team = adoption.teams.iter().find(|team| team.group_id == group && team.name == name);

    let registries = visit.registries().await?;
    let mut links = registries
        .iter()
        .filter(|registry| registry.common.group_id == group)
        .flat_map(|registry| &registry.registry_upstreams);
    let has_hardened =
        links.any(|link| adoption.hardened_upstreams.iter().any(|upstream| upstream.id == link.upstream_id));

    let to_replace = replacements.iter().filter(|row| !row.is_done()).count() as u64;
    let badge = match (team, to_replace) {
        (None, _) => Badge::new(Sign::Dot, "No pulls"),
        (_, 0) if !has_hardened => Badge::new(Sign::Dot, "No hardened upstream"),
        (_, 0) if !adoption.is_conclusive() => Badge::new(Sign::Warn, "Not fully checked"),
        (_, images) if !adoption.is_conclusive() => {
            Badge::new(Sign::Warn, format!("At least {} to replace", counted(images, "image")))
        }
        (_, 0) => Badge::new(Sign::Well, "Nothing to replace"),
        (_, images) => Badge::new(Sign::Warn, format!("{} to replace", counted(images, "image"))),
    };

    let mut detail = match team {
        Some(team) => {
            let share = percent(team.total.hardened_pulls, team.total.pulls);
            format!("{share} of this team’s pulls in the last {} used hardened images.", period(weeks))
        }
        None => format!("No pulls were recorded in the last {}. New pulls appear within a minute.", period(weeks)),
    };
    if let Some(date) = first_date {
        detail += &format!(" The next deadline is {date}.");
    }

    let page = TeamPage {
        visit: &visit,
        name,
        group,
        weeks,
        first_day: adoption.weeks.first().map_or("", |week| &week.from),
        title: format::account(name),
        badge,
        detail,
        gaps: gaps(&adoption, &visit.clock),
        rows: Pager::first(Pager::ROWS, TEAM_PATH, &visit.query, "images", replacements.len()),
        replacements,
        registries,
    };
    visit.page("Adoption", &page)
}

impl TeamPage<'_> {
    fn may_change(&self, image: &ReplaceableImage) -> bool {
        self.visit.may_change(image.group_id)
    }

    fn audit_address(&self) -> String {
        let query = Fields::of("kind", "pull").with("who", audit::of_team(self.name));
        let group = if self.visit.has_groups() { self.group.to_string() } else { String::new() };
        query.with("from", format!("{}T00:00:00Z", self.first_day)).with("group", group).link("/ui/audit")
    }

    /// Finds a registry through which the hardened replacement of `image` can be pulled. The registry that the team
    /// already uses is preferred.
    fn registry_of_counterpart(&self, image: &ReplaceableImage) -> Option<&FullRegistry> {
        let has_counterpart = |registry: &&FullRegistry| {
            registry.common.group_id == image.group_id && registry.link_to(image.counterpart.upstream_id).is_some()
        };
        self.registries.iter().filter(has_counterpart).min_by_key(|registry| registry.common.id != image.registry_id)
    }

    /// The image that the team should switch to. A rule's recommendation comes first. Otherwise it is the hardened
    /// equivalent found by the adoption report.
    fn counterpart(&self, row: &Replacement<'_>) -> ImageName {
        let image = row.image;
        if self.is_other_than_counterpart(row)
            && let Some(instead) = row.rule.and_then(|rule| rule.instead.as_ref())
        {
            return ImageName::new(instead);
        }

        let name = ImageName::new(image.counterpart.tagged());
        name.linked(self.registry_of_counterpart(image).map(|registry| registry.common.id))
    }

    fn is_other_than_counterpart(&self, row: &Replacement<'_>) -> bool {
        let instead = row.rule.and_then(|rule| rule.instead.as_ref());
        instead.is_some_and(|instead| *instead != row.image.counterpart.tagged())
    }

    /// The path prefix of another registry that serves the hardened image. `None` if the team's own registry serves it,
    /// or if no registry does.
    fn other_prefix(&self, image: &ReplaceableImage) -> Option<&str> {
        let other = self.registry_of_counterpart(image).filter(|registry| registry.common.id != image.registry_id)?;
        Some(&other.pull_prefix)
    }
}

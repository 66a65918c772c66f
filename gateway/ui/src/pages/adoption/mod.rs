//! The adoption page: how many pulls use hardened images, and which teams and images could still switch to them.

mod team;
mod trend;

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use axum::Router;
use axum::routing::get;
use roadstead_api::{
    Adoption, AdoptionCounts, AdoptionQuery, AppliedRule, Effect, FullRegistry, FullUpstream, Group, ReplaceableImage,
    Request, TeamAdoption, UsageFormat, v1,
};

use super::rule_form;
use crate::components::{Badge, Bar, Chart, ImageName, Pager, Sign, State};
use crate::error::Result;
use crate::fields::Fields;
use crate::format::{self, counted, percent};
use crate::visit::Visit;

const PATH: &str = "/ui/adoption";
const TEAM_PATH: &str = "/ui/adoption/team";
/// The periods that the visitor can choose, in weeks.
const PERIODS: [u64; 4] = [1, 4, 13, 26];
const WEEKS_DEFAULT: u64 = 4;

pub fn routes() -> Router {
    Router::new().route(PATH, get(show)).route(TEAM_PATH, get(team::show)).route("/ui/adoption/csv", get(download))
}

#[derive(Template)]
#[template(path = "adoption/page.html")]
struct AdoptionPage<'a> {
    visit: &'a Visit,
    weeks: u64,
    badge: Badge,
    detail: String,
    gaps: Vec<State>,
    adoption: &'a Adoption,
    trend: Option<Chart>,
    teams: Pager,
    images: Pager,
    /// The groups, for showing their names. Empty unless the report covers several groups.
    groups: Vec<Group>,
    /// The registries, for showing their names. Empty unless the images were pulled through several registries.
    registries: Vec<FullRegistry>,
    /// The upstreams of the visitor's group. For an admin, the upstreams of all groups.
    upstreams: &'a [FullUpstream],
}

fn report(weeks: u64, format: UsageFormat) -> Request<Adoption> {
    v1::SHOW_ADOPTION.fields(&AdoptionQuery { weeks: Some(weeks), format: Some(format), ..AdoptionQuery::default() })
}

fn chosen_weeks(visit: &Visit) -> u64 {
    visit.query.parsed("weeks").filter(|weeks| PERIODS.contains(weeks)).unwrap_or(WEEKS_DEFAULT)
}

/// The text that completes "in the last …": `7 days` or `4 weeks`.
fn period(weeks: u64) -> String {
    if weeks == 1 { "7 days".to_owned() } else { format!("{weeks} weeks") }
}

/// The links that select the period of the report. Each has a label, a URL, and whether it is the current choice.
fn periods(visit: &Visit) -> [(String, String, bool); 4] {
    let link = |weeks| visit.query.clone().with("weeks", weeks).link(visit.uri.path());
    PERIODS.map(|weeks| (period(weeks), link(weeks), weeks == chosen_weeks(visit)))
}

async fn download(visit: Visit) -> Result {
    visit.download(report(chosen_weeks(&visit), UsageFormat::Csv), "adoption").await
}

async fn show(visit: Visit) -> Result {
    let weeks = chosen_weeks(&visit);
    let adoption = visit.api.call(report(weeks, UsageFormat::Json)).await?;
    let mut upstreams = visit.upstreams().await?;
    upstreams.retain(|upstream| visit.is_admin() || upstream.common.group_id == visit.caller.group_id);

    let has_groups = adoption.teams.windows(2).any(|pair| pair[0].group_id != pair[1].group_id);
    let groups = if has_groups { visit.groups().await? } else { Vec::new() };
    let has_registries = adoption.images.windows(2).any(|pair| pair[0].registry_id != pair[1].registry_id);
    let registries = if has_registries { visit.registries().await? } else { Vec::new() };

    let (badge, detail) = summarise(&adoption, weeks);
    let page = AdoptionPage {
        visit: &visit,
        weeks,
        badge,
        detail,
        gaps: gaps(&adoption, &visit.clock),
        adoption: &adoption,
        trend: trend::chart(&adoption),
        teams: Pager::first(8, PATH, &visit.query, "teams", adoption.teams.len()),
        images: Pager::first(5, PATH, &visit.query, "images", adoption.images.len()),
        groups,
        registries,
        upstreams: &upstreams,
    };
    visit.page("Adoption", &page)
}

impl AdoptionPage<'_> {
    fn group(&self, id: &u64) -> Option<&str> {
        self.groups.iter().find(|group| group.id == *id).map(|group| group.path.as_str())
    }

    fn registry(&self, id: &u64) -> Option<&str> {
        self.registries.iter().find(|registry| registry.common.id == *id).map(|registry| registry.common.name.as_str())
    }

    fn page_of(&self, team: &TeamAdoption) -> String {
        Fields::of("name", &team.name).with("group", team.group_id).with("weeks", self.weeks).link(TEAM_PATH)
    }

    /// Describes the rules that apply to an image, such as "denied for 2 teams". `None` if no rule applies.
    fn rules_of(&self, image: &ReplaceableImage) -> Option<String> {
        let mut teams = BTreeMap::<String, BTreeSet<&str>>::new();
        for pulls in &image.pullers {
            if let Some(rule) = &pulls.rule {
                teams.entry(rule_text(self.visit, rule)).or_default().insert(&pulls.team);
            }
        }

        let parts = teams.iter().map(|(rule, teams)| format!("{rule} for {}", counted(teams.len() as u64, "team")));
        parts.reduce(|first, next| format!("{first}, {next}"))
    }

    fn rule_action(&self, image: &ReplaceableImage) -> &'static str {
        if self.visit.may_change(image.group_id) { "Add a rule" } else { "Preview a rule" }
    }

    fn own_hardened_upstream(&self) -> Option<&FullUpstream> {
        self.upstreams.iter().find(|upstream| upstream.hardened)
    }
}

fn has_shares(adoption: &Adoption) -> bool {
    !adoption.hardened_upstreams.is_empty() && adoption.total.pulls > 0
}

fn shares(counts: &AdoptionCounts) -> Bar {
    Bar::of_total(counts.pulls, &[(counts.hardened_pulls, "f-accent"), (counts.replaceable_pulls, "f-warn-soft")])
}

/// The full name with the tag, or without one for a pull by digest.
fn tagged(image: &ReplaceableImage) -> String {
    match &image.tag {
        Some(tag) => format!("{}:{tag}", image.name),
        None => image.name.clone(),
    }
}

/// The name of the original image, as a link to its page in the registry that clients requested it from.
fn requested(image: &ReplaceableImage) -> ImageName {
    ImageName::new(tagged(image)).linked(Some(image.registry_id))
}

/// The URL of the form for a rule that replaces `image`, prefilled for `team`. An empty `team` means all teams.
fn new_rule(image: &ReplaceableImage, team: &str) -> String {
    let values = Fields::of("effect", "replace")
        .with("image", tagged(image))
        .with("instead", image.counterpart.tagged())
        .with("teams", team);
    rule_form::address(image.registry_id, &values)
}

/// Describes the effect of a rule on an image and when it begins, such as "replaced from 15 January".
fn rule_text(visit: &Visit, rule: &AppliedRule) -> String {
    let what = match rule.effect {
        Effect::Deny => "denied",
        Effect::Replace => "replaced",
        _ => "warning",
    };
    match &rule.from {
        Some(from) => format!("{what} from {}", visit.clock.text(from)),
        None => what.to_owned(),
    }
}

/// The badge and the sentence at the top of the page.
fn summarise(adoption: &Adoption, weeks: u64) -> (Badge, String) {
    let period = period(weeks);
    let AdoptionCounts { pulls, hardened_pulls, replaceable_pulls } = adoption.total;
    if adoption.hardened_upstreams.is_empty() {
        let detail = "See how many pulls use hardened images, and which teams could switch to them.";
        return (Badge::new(Sign::Dot, "Not set up"), detail.to_owned());
    }
    if pulls == 0 {
        return (Badge::new(Sign::Dot, "No pulls"), format!("No pulls were recorded in the last {period}."));
    }

    let badge = match hardened_pulls {
        0 => Badge::new(Sign::Dot, "No hardened pulls"),
        _ => Badge::new(Sign::Well, format!("{} hardened", percent(hardened_pulls, pulls))),
    };
    if replaceable_pulls == 0 && !adoption.is_conclusive() {
        let pulls = counted(pulls, "pull");
        return (
            badge,
            format!("Based on {pulls} in the last {period}. Which images could be replaced is not known yet."),
        );
    }
    if replaceable_pulls == 0 {
        return (badge, format!("Based on {} in the last {period}.", counted(pulls, "pull")));
    }

    let teams = adoption.teams.iter().filter(|team| team.total.replaceable_pulls > 0).count() as u64;
    let detail = format!(
        "{} of pulls in the last {period} could have used a hardened image instead. Switching would affect {} and {} \
         of {}.",
        percent(replaceable_pulls, pulls),
        counted(adoption.image_count(), "image"),
        format::count(teams),
        counted(adoption.teams.len() as u64, "team")
    );
    (badge, detail)
}

/// Warnings that explain why the numbers of the report may be too low.
fn gaps(adoption: &Adoption, clock: &format::LocalClock) -> Vec<State> {
    let mut gaps = Vec::new();
    if adoption.failed_images > 0 {
        let images = counted(adoption.failed_images, "image");
        gaps.push(State::new(
            Sign::Warn,
            format!("{images} could not be checked, because a hardened upstream did not list its tags."),
        ));
    }
    if !adoption.is_complete {
        gaps.push(State::new(Sign::Warn, "The usage data is incomplete, so the actual numbers are higher."));
    }
    gaps.extend(adoption.coverage.gap_sentences().iter().map(|gap| State::new(Sign::Warn, clock.localised(gap))));
    if adoption.unchecked_images > 0 {
        let images = counted(adoption.unchecked_images, "image");
        let text = format!("Still looking for hardened counterparts of {images}. Reload the page in a minute.");
        gaps.push(State::new(Sign::Waiting, text));
    }

    gaps
}

#[cfg(test)]
mod tests {
    use roadstead_api::HardenedUpstream;

    use super::*;

    #[test]
    fn the_badge_shows_the_share_of_hardened_pulls() {
        let hardened = HardenedUpstream { id: 1, name: "dhi".to_owned() };
        for (upstreams, pulls, hardened_pulls, replaceable_pulls, expected) in [
            (0, 100, 0, 0, "Not set up"),
            (1, 0, 0, 0, "No pulls"),
            (1, 100, 0, 13, "No hardened pulls"),
            (1, 100, 58, 13, "58 % hardened"),
        ] {
            let adoption = Adoption {
                hardened_upstreams: vec![hardened.clone(); upstreams],
                total: AdoptionCounts { pulls, hardened_pulls, replaceable_pulls },
                ..Adoption::default()
            };
            assert_eq!(summarise(&adoption, 4).0.text.replace('\u{a0}', " "), expected);
        }
    }
}

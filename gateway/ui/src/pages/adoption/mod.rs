//! How many pulls use hardened images, and which teams and images are left.

mod trend;
mod trial;

use askama::Template;
use axum::Router;
use axum::routing::get;
use roadstead_api::{
    Adoption, AdoptionCounts, AdoptionQuery, Counterpart, FullUpstream, Group, Request, TeamAdoption, UsageFormat, v1,
};

use self::trial::Trial;
use crate::components::{Bar, Chart, Excerpt, ImageName, Sign, State, Unavailable};
use crate::error::Result;
use crate::fields::Fields;
use crate::format::{self, counted, percent};
use crate::visit::Visit;

const PATH: &str = "/ui/adoption";
/// The headline and the tables describe the present, so they cover less time than the chart.
const WEEKS: u64 = 4;
const TREND_WEEKS: u64 = 26;

pub fn routes() -> Router {
    Router::new().route(PATH, get(show)).route("/ui/adoption/csv", get(download))
}

#[derive(Template)]
#[template(path = "adoption/page.html")]
struct AdoptionPage<'a> {
    visit: &'a Visit,
    headline: String,
    detail: String,
    gaps: Vec<State>,
    adoption: &'a Adoption,
    trend: Result<Option<Chart>>,
    teams: Excerpt,
    images: Excerpt,
    /// Empty unless the report covers several groups.
    groups: Vec<Group>,
    /// The upstreams of the visitor's group, or all for an admin.
    upstreams: &'a [FullUpstream],
    trial: Trial<'a>,
}

fn report(weeks: u64, format: UsageFormat) -> Request<Adoption> {
    v1::SHOW_ADOPTION.fields(&AdoptionQuery { weeks: Some(weeks), format: Some(format), ..AdoptionQuery::default() })
}

async fn download(visit: Visit) -> Result {
    visit.download(report(WEEKS, UsageFormat::Csv), "adoption.csv").await
}

async fn show(visit: Visit) -> Result {
    let adoption = visit.api.call(report(WEEKS, UsageFormat::Json)).await?;
    let mut upstreams = visit.upstreams().await?;
    upstreams.retain(|upstream| visit.is_admin() || upstream.common.group_id == visit.caller.group_id);
    let trend = if has_shares(&adoption) {
        visit.api.call(report(TREND_WEEKS, UsageFormat::Json)).await.map(|long| trend::chart(&long))
    } else {
        Ok(None)
    };
    let has_groups = adoption.teams.windows(2).any(|pair| pair[0].group_id != pair[1].group_id);
    let groups = if has_groups { visit.groups().await? } else { Vec::new() };
    let trial = Trial::run(&visit, &adoption, &upstreams).await?;
    let (headline, detail) = headline(&adoption);
    let page = AdoptionPage {
        visit: &visit,
        headline,
        detail,
        gaps: gaps(&adoption),
        adoption: &adoption,
        trend,
        teams: Excerpt::first(8, PATH, &visit.query, "teams", adoption.teams.len()),
        images: Excerpt::first(5, PATH, &visit.query, "images", adoption.images.len()),
        groups,
        upstreams: &upstreams,
        trial,
    };
    visit.page("Adoption", &page)
}

impl AdoptionPage<'_> {
    fn group(&self, id: &u64) -> Option<&str> {
        self.groups.iter().find(|group| group.id == *id).map(|group| group.path.as_str())
    }

    fn pulls_of(&self, team: &TeamAdoption) -> String {
        let query = Fields::default().with("kind", "pull").with("principal", &team.name);
        query.with("days", WEEKS * 7).link("/ui/audit")
    }

    fn own_hardened_upstream(&self) -> Option<&FullUpstream> {
        self.upstreams.iter().find(|upstream| upstream.hardened)
    }

    fn upstream_of(&self, counterpart: &Counterpart) -> &str {
        let mut hardened = self.adoption.hardened_upstreams.iter();
        hardened.find(|upstream| upstream.id == counterpart.upstream_id).map_or("", |upstream| &upstream.name)
    }
}

fn has_shares(adoption: &Adoption) -> bool {
    !adoption.hardened_upstreams.is_empty() && adoption.total.pulls > 0
}

fn shares(counts: &AdoptionCounts) -> Bar {
    Bar::of_total(counts.pulls, &[(counts.hardened_pulls, "f-accent"), (counts.replaceable_pulls, "f-warn-soft")])
}

/// Pulls by digest have no tag.
fn tagged(image: &str, tag: Option<&String>) -> ImageName {
    ImageName::new(tag.map_or_else(|| image.to_owned(), |tag| format!("{image}:{tag}")))
}

fn headline(adoption: &Adoption) -> (String, String) {
    let AdoptionCounts { pulls, hardened_pulls, replaceable_pulls } = adoption.total;
    if adoption.hardened_upstreams.is_empty() {
        let detail =
            "With one, this page shows how many pulls use hardened images, and which teams could change to them.";
        return ("No upstream of a registry is marked as hardened.".to_owned(), detail.to_owned());
    }
    if pulls == 0 {
        let detail = "The shares appear with the first pull.";
        return (format!("Nothing was pulled in the last {WEEKS} weeks."), detail.to_owned());
    }
    let could = percent(replaceable_pulls, pulls);
    let headline = match (hardened_pulls, replaceable_pulls) {
        (0, 0) => "No pull uses a hardened image.".to_owned(),
        (0, _) => format!("No pull uses a hardened image. {could} could."),
        (_, 0) => format!("{} of pulls use hardened images.", percent(hardened_pulls, pulls)),
        _ => format!("{} of pulls use hardened images. Another {could} could.", percent(hardened_pulls, pulls)),
    };
    let teams = adoption.teams.iter().filter(|team| team.total.replaceable_pulls > 0).count() as u64;
    let by = format!(
        "in the last {WEEKS} weeks, by {} of {}",
        format::count(teams),
        counted(adoption.teams.len() as u64, "team")
    );
    let detail = match adoption.images.len() as u64 {
        0 => format!("Of {} in the last {WEEKS} weeks.", counted(pulls, "pull")),
        1 => format!("1 image has a hardened counterpart and was still pulled {by}."),
        images => format!("{} have a hardened counterpart and were still pulled {by}.", counted(images, "image")),
    };
    (headline, detail)
}

/// Why the numbers may be too low.
fn gaps(adoption: &Adoption) -> Vec<State> {
    let mut gaps = Vec::new();
    if adoption.failed_images > 0 {
        let images = counted(adoption.failed_images, "image");
        gaps.push(State::new(
            Sign::Warn,
            format!("{images} could not be checked: a hardened upstream did not list its tags."),
        ));
    }
    if !adoption.is_complete {
        gaps.push(State::new(Sign::Warn, "A limit has cut the usage data, so the numbers are too low."));
    }
    if adoption.unchecked_images > 0 {
        let images = counted(adoption.unchecked_images, "image");
        let text =
            format!("The search for counterparts of {images} is still running. Load the page again in a minute.");
        gaps.push(State::new(Sign::Waiting, text));
    }
    gaps
}

#[cfg(test)]
mod tests {
    use roadstead_api::{HardenedUpstream, Time};

    use super::*;

    #[test]
    fn the_headline_has_both_shares_and_no_zero() {
        let hardened = HardenedUpstream { id: 1, name: "dhi".to_owned(), created_at: Time::default() };
        for (upstreams, pulls, hardened_pulls, replaceable_pulls, expected) in [
            (0, 100, 0, 0, "No upstream of a registry is marked as hardened."),
            (1, 0, 0, 0, "Nothing was pulled in the last 4 weeks."),
            (1, 100, 0, 0, "No pull uses a hardened image."),
            (1, 100, 0, 13, "No pull uses a hardened image. 13 % could."),
            (1, 100, 58, 0, "58 % of pulls use hardened images."),
            (1, 100, 58, 13, "58 % of pulls use hardened images. Another 13 % could."),
        ] {
            let adoption = Adoption {
                hardened_upstreams: vec![hardened.clone(); upstreams],
                total: AdoptionCounts { pulls, hardened_pulls, replaceable_pulls },
                ..Adoption::default()
            };
            assert_eq!(headline(&adoption).0.replace('\u{a0}', " "), expected);
        }
    }
}

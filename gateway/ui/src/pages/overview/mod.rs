//! The overview page: what needs attention, what the cache has saved, and the health of the upstreams.

mod savings;

use askama::Template;
use axum::Router;
use axum::response::{Html, IntoResponse as _};
use axum::routing::{get, post};
use http::StatusCode;
use roadstead_api::{AttentionQuery, CoverageQuery, FullRegistry, RecentPulls, v1};

use self::savings::SavingsSection;
use super::attention::AttentionList;
use super::registries::install_command;
use super::upstream_health::{UpstreamHealth, UpstreamTable};
use crate::components::{Badge, Command, Form, Prose, Sign, State, Unavailable};
use crate::error::Result;
use crate::visit::Visit;

const UPSTREAMS_SHOWN: usize = 20;

pub fn routes() -> Router {
    Router::new().route("/ui/", get(show)).route("/ui/status", get(show_status)).route("/ui/price", post(set_price))
}

#[derive(Template)]
#[template(path = "overview/page.html")]
struct Overview<'a> {
    visit: &'a Visit,
    status: Status,
    /// The section on what the cache has saved. `None` if nothing was pulled in the last 30 days.
    savings: Result<Option<SavingsSection>>,
    /// What the statistics of those 30 days lack.
    gaps: Vec<State>,
    /// The registry that the getting-started instructions use. It is set only while there are no pulls to show.
    registry: Option<FullRegistry>,
    /// The table of upstreams, with the failing ones first.
    upstreams: UpstreamTable,
    upstream_count: usize,
}

impl Overview<'_> {
    /// The sentence above the getting-started instructions.
    fn introduction(&self) -> &'static str {
        if self.registry.as_ref().is_none_or(|registry| registry.registry_upstreams.is_empty()) {
            return "Nothing can be pulled yet. Clients pull from a registry, which fetches images from its upstreams.";
        }
        self.visit.plain_http_advice().unwrap_or("One command configures a runner, and its images keep their names.")
    }
}

/// The title and the list of what needs attention. The browser refreshes this part by itself.
#[derive(Template)]
#[template(path = "overview/status.html")]
struct Status {
    badge: Badge,
    /// Whether pulls succeed. `None` if the status could not be read.
    pulls: Option<Prose>,
    has_failed_pulls: bool,
    /// What could not be checked. `None` if the list is complete.
    gaps: Option<Prose>,
    /// Shown so that a page whose refreshes fail is recognisably out of date.
    updated_at: String,
    list: AttentionList,
}

html_safe!(Status);

impl Status {
    async fn read(visit: &Visit) -> Self {
        let attention = visit.api.call(v1::SHOW_ATTENTION.fields(&AttentionQuery::default())).await;
        let pulls = attention.as_ref().ok().map(|attention| attention.pulls.clone());
        let (items, is_complete, summary) = match attention {
            Ok(attention) => {
                let summary = attention.summary();
                (attention.items, attention.is_complete, summary)
            }
            Err(error) => (Vec::new(), false, format!("The status could not be checked. {}", error.sentence())),
        };

        let list = AttentionList::new(visit, &items);
        let badge = match list.badge() {
            _ if pulls.as_ref().is_some_and(|pulls| pulls.is_failing) => Badge::new(Sign::Bad, "Pulls are failing"),
            Some(badge) => badge,
            None if pulls.as_ref().is_some_and(RecentPulls::have_mostly_failed) => {
                Badge::new(Sign::Warn, "Most pulls failed")
            }
            None if is_complete => Badge::new(Sign::Well, "Nothing needs attention"),
            None => Badge::new(Sign::Waiting, "Status incomplete"),
        };
        let updated_at = visit.clock.format(visit.clock.now, "%H:%M");
        let has_failed_pulls = pulls.as_ref().is_some_and(|pulls| pulls.failed > 0);
        let pulls = pulls.map(|pulls| Prose::verbatim(pulls.summary()));
        let gaps = (!is_complete).then(|| Prose::verbatim(summary));
        Self { badge, pulls, has_failed_pulls, gaps, updated_at, list }
    }
}

async fn show_status(visit: Visit) -> Result {
    if !visit.is_partial() {
        return show(visit).await;
    }
    let status = Status::read(&visit).await;
    Ok(Html(status.render()?).into_response())
}

async fn show(visit: Visit) -> Result {
    render(&visit, None).await
}

async fn set_price(visit: Visit) -> Result {
    let refused = match savings::set_price(&visit) {
        Ok(response) => return Ok(response),
        Err(error) => Form::refused(&visit.form, error)?,
    };
    Ok((StatusCode::BAD_REQUEST, render(&visit, Some(refused)).await?).into_response())
}

async fn render(visit: &Visit, price: Option<Form>) -> Result {
    // The status is shown even if the rest cannot be read, as in an outage of the metadata.
    let (status, gaps, savings, upstreams, registries) = tokio::join!(
        Status::read(visit),
        gaps_in_statistics(visit),
        SavingsSection::read(visit, price),
        upstream_health(visit),
        visit.registries()
    );

    let (savings, registry) = match (savings, registries) {
        (Ok(None), Ok(all)) => {
            (Ok(None), all.into_iter().min_by_key(|registry| registry.registry_upstreams.is_empty()))
        }
        (Ok(None), Err(error)) => (Err(error), None),
        (savings, _) => (savings, None),
    };

    let mut upstreams = upstreams.unwrap_or_default();
    upstreams.sort_by_key(|health| health.state.sign.min(Sign::Well));
    let upstream_count = upstreams.len();
    upstreams.truncate(UPSTREAMS_SHOWN);
    let upstreams = UpstreamTable { rows: upstreams };

    visit.page("Overview", &Overview { visit, status, savings, gaps, registry, upstreams, upstream_count })
}

async fn gaps_in_statistics(visit: &Visit) -> Vec<State> {
    let gaps = match visit.api.call(v1::SHOW_COVERAGE.fields(&CoverageQuery::default())).await {
        Ok(coverage) => coverage.gap_sentences(),
        Err(error) => vec![format!("The statistics could not be checked for gaps. {}", error.sentence())],
    };
    gaps.iter().map(|gap| State::new(Sign::Warn, visit.clock.localised(gap))).collect()
}

async fn upstream_health(visit: &Visit) -> Result<Vec<UpstreamHealth>> {
    let upstreams = visit.upstreams().await?;
    Ok(UpstreamHealth::of(visit, upstreams).await)
}

//! The overview: does it work, and what has to be done now?

mod problems;
mod savings;

use askama::Template;
use axum::Router;
use axum::routing::{get, post};
use roadstead_api::{FullRegistry, v1};

use self::problems::Problem;
use self::savings::SavingsSection;
use super::cluster;
use super::upstream_health::{UpstreamHealth, UpstreamTable};
use crate::components::{Command, Sign, Unavailable};
use crate::error::Result;
use crate::format::counted;
use crate::visit::Visit;

const PROBLEMS_SHOWN: usize = 5;
const UPSTREAMS_SHOWN: usize = 20;

pub fn routes() -> Router {
    Router::new().route("/ui/", get(show)).route("/ui/price", post(savings::set_price))
}

#[derive(Template)]
#[template(path = "overview/page.html")]
struct Overview<'a> {
    visit: &'a Visit,
    headline: String,
    remark: String,
    problems: Vec<Problem>,
    /// The sentences about what has no problem.
    well: String,
    /// `None` before the first pull.
    savings: Result<Option<SavingsSection>>,
    /// The registry of the first steps.
    registry: Option<FullRegistry>,
    /// Those with problems first.
    upstreams: UpstreamTable,
    upstream_count: usize,
}

async fn show(visit: Visit) -> Result {
    let mut upstreams = UpstreamHealth::of(&visit, visit.upstreams().await?).await;
    upstreams.sort_by_key(|health| health.state.sign.min(Sign::Well));
    let mut problems = problems::find(&visit, &upstreams).await;
    let healthy = upstreams.iter().filter(|health| health.state.sign >= Sign::Well).count() as u64;
    let mut answering = String::new();
    if visit.is_admin()
        && let Ok(cluster) = visit.api.call(v1::SHOW_CLUSTER).await
    {
        let summary = cluster::summary(&cluster);
        answering = format!("{}. ", summary.sentence);
        problems.extend(summary.problems.into_iter().map(Problem::from));
    }
    problems.sort_by_key(|problem| problem.sign);
    let well = match healthy {
        0 => answering,
        _ => format!("{answering}No problem is known with {}.", counted(healthy, "upstream")),
    };

    let savings = SavingsSection::read(&visit).await;
    let mut registry = None;
    if matches!(savings, Ok(None)) {
        registry = visit.registries().await?.into_iter().min_by_key(|registry| registry.registry_upstreams.is_empty());
    }
    let (headline, remark) = match (problems.first(), &savings, &registry) {
        (Some(worst), ..) => (worst.headline.clone(), visit.clock.format(visit.clock.now, "%A %-d %B, %H:%M.")),
        (None, Ok(Some(savings)), _) => (savings.headline(), well.clone()),
        (None, Err(_), _) => {
            ("The statistics cannot be read now.".to_owned(), "Cached images are served as usual.".to_owned())
        }
        (None, Ok(None), Some(registry)) if !registry.registry_upstreams.is_empty() => (
            format!(
                "Ready. The first pull takes {}.",
                if registry.needs_token { "two commands" } else { "one command" }
            ),
            "The commands work with docker and podman.".to_owned(),
        ),
        (None, Ok(None), _) => (
            "Nothing can be pulled yet.".to_owned(),
            "A registry gives clients one address, and asks its upstreams for images.".to_owned(),
        ),
    };
    let upstream_count = upstreams.len();
    upstreams.truncate(UPSTREAMS_SHOWN);
    let upstreams = UpstreamTable { rows: upstreams };
    let page =
        Overview { visit: &visit, headline, remark, problems, well, savings, registry, upstreams, upstream_count };
    visit.page("Overview", &page)
}

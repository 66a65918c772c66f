//! The overview page. It shows whether pulls work, and which problems need attention now.

mod problems;
mod savings;

use askama::Template;
use axum::Router;
use axum::routing::{get, post};
use roadstead_api::{FullRegistry, v1};

use self::problems::Problem;
use self::savings::SavingsSection;
use super::cluster;
use super::registries::example_advice;
use super::upstream_health::{UpstreamHealth, UpstreamTable};
use crate::components::{Command, Prose, Sign, Unavailable};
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
    /// The sentences about the parts of the system that have no problem.
    well: String,
    /// The section on what the cache has saved. `None` if nothing was pulled in the last 30 days.
    savings: Result<Option<SavingsSection>>,
    /// The registry that the getting-started instructions use. It is set only while there are no pulls to show.
    registry: Option<FullRegistry>,
    /// The table of upstreams, with the failing ones first.
    upstreams: UpstreamTable,
    upstream_count: usize,
}

async fn show(visit: Visit) -> Result {
    let upstreams = visit.upstreams().await?;
    let mut upstreams = UpstreamHealth::of(&visit, upstreams).await;
    upstreams.sort_by_key(|health| health.state.sign.min(Sign::Well));
    let registries = visit.registries().await?;
    let mut problems = problems::find(&visit, &upstreams).await;
    problems.extend(registries.iter().filter_map(problems::of_warm_up));

    let with_sign = |sign| upstreams.iter().filter(|health| health.state.sign == sign).count() as u64;
    let healthy = with_sign(Sign::Well);
    let unproven = with_sign(Sign::Waiting);
    let mut well = String::new();
    if visit.is_admin()
        && let Ok(cluster) = visit.api.call(v1::SHOW_CLUSTER).await
    {
        let summary = cluster::summary(&cluster);
        well = format!("{}. ", summary.sentence);
        problems.extend(summary.problems.into_iter().map(Problem::from));
    }
    problems.sort_by_key(|problem| problem.sign);

    if healthy > 0 {
        well += &format!("{} answered without a problem in the last 24 hours. ", counted(healthy, "upstream"));
    }
    if unproven > 0 {
        well += &format!("No recent request shows the state of {}.", counted(unproven, "upstream"));
    }
    let well = well.trim_end().to_owned();

    let savings = SavingsSection::read(&visit).await;
    let mut registry = None;
    if matches!(savings, Ok(None)) {
        registry = registries.into_iter().min_by_key(|registry| registry.registry_upstreams.is_empty());
    }

    let (headline, remark) = match (problems.first(), &savings) {
        (Some(worst), _) => (worst.headline.clone(), visit.clock.format(visit.clock.now, "%A %-d %B, %H:%M.")),
        (None, Ok(Some(savings))) if healthy > 0 && unproven == 0 => {
            (format!("Everything works. {}", savings.headline()), well.clone())
        }
        (None, Ok(Some(savings))) => (savings.headline(), well.clone()),
        (None, Err(_)) => {
            ("The statistics cannot be read now.".to_owned(), "Cached images are served as usual.".to_owned())
        }
        (None, Ok(None)) => getting_started_headline(&visit, registry.as_ref()),
    };

    let upstream_count = upstreams.len();
    upstreams.truncate(UPSTREAMS_SHOWN);
    let upstreams = UpstreamTable { rows: upstreams };
    let page =
        Overview { visit: &visit, headline, remark, problems, well, savings, registry, upstreams, upstream_count };
    visit.page("Overview", &page)
}

/// The headline and the remark below it while there are no pulls to show.
fn getting_started_headline(visit: &Visit, registry: Option<&FullRegistry>) -> (String, String) {
    let Some(registry) = registry.filter(|registry| !registry.registry_upstreams.is_empty()) else {
        return (
            "Nothing can be pulled yet.".to_owned(),
            "A registry gives clients one address, and asks its upstreams for images.".to_owned(),
        );
    };

    let commands = if registry.needs_token { "two commands" } else { "one command" };
    let advice = visit.plain_http_advice().unwrap_or("The commands work with docker and podman.");
    (format!("Ready. The first pull takes {commands}."), advice.to_owned())
}

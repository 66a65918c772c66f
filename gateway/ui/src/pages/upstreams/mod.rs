//! The page of an upstream. It shows whether the connection works, and has the form for the upstream's settings.

mod add;
mod connection_test;
mod filters;
mod pull_limit;
mod remove;
mod settings;

use askama::Template;
use axum::Router;
use axum::extract::Path;
use axum::response::IntoResponse as _;
use axum::routing::{get, post};
use http::StatusCode;
use roadstead_api::error::ApiErrorCode;
use roadstead_api::{FullRegistry, FullUpstream, PullPath, v1};

use self::connection_test::{TestResult, test_saved};
pub use self::filters::RuleText;
use self::pull_limit::PullLimitSection;
use super::pull_paths;
use super::upstream_health::{UpstreamHealth, UpstreamTable};
use crate::api::List;
use crate::components::{Badge, Command, Form, Pager, Prose, Sign, State};
use crate::error::{PageError, Result};
use crate::format;
use crate::visit::Visit;

pub fn routes() -> Router {
    Router::new()
        .route("/ui/upstreams", get(list))
        .route("/ui/upstreams/{id}", get(show).post(submit))
        .route("/ui/registries/{id}/add", get(add::show).post(add::submit))
        .route("/ui/registries/{id}/share", post(add::share))
        .route("/ui/upstreams/{id}/filters", post(add_filter))
        .route("/ui/upstreams/{id}/filters/delete", post(filters::delete))
        .route("/ui/upstreams/{id}/remove", post(remove::remove))
        .route("/ui/upstreams/{id}/purge", post(remove::purge))
        .route("/ui/upstreams/{id}/delete", post(remove::delete))
}

fn address(id: u64) -> String {
    format!("/ui/upstreams/{id}")
}

#[derive(Template)]
#[template(path = "upstreams/list.html")]
struct UpstreamList {
    total: usize,
    /// Whether all upstreams were read. If not, the number in `failing` may be too low.
    is_complete: bool,
    failing: usize,
    rows: Pager,
    upstreams: UpstreamTable,
    may_add: bool,
}

impl UpstreamList {
    fn failing_badge(&self) -> Badge {
        let at_least = if self.is_complete { "" } else { "At least " };
        Badge::new(Sign::Bad, format!("{at_least}{} failing", self.failing))
    }
}

async fn list(visit: Visit) -> Result {
    let mut all = List::read(&visit.api, v1::LIST_UPSTREAMS.unfiltered()).await?;
    all.entries.sort_by_key(|upstream| upstream.failure.is_none());
    let failing = all.entries.iter().filter(|upstream| upstream.failure.is_some()).count();

    let rows = Pager::page("/ui/upstreams", &visit.query, "page", all.total);
    let shown = all.rows(&visit.api, rows.range()).await?;
    let upstreams = UpstreamTable { rows: UpstreamHealth::of(&visit, shown).await };
    let may_add = visit.is_maintainer();
    let page = UpstreamList { total: all.total, is_complete: all.is_complete(), failing, rows, upstreams, may_add };
    visit.page("Upstreams", &page)
}

#[derive(Template)]
#[template(path = "upstreams/page.html")]
struct UpstreamPage<'a> {
    visit: &'a Visit,
    upstream: &'a FullUpstream,
    /// The registries that use the upstream, and whether the visitor may change each.
    registries: Vec<(FullRegistry, bool)>,
    may_change: bool,
    status: Badge,
    remark: String,
    form: Form,
    test: TestResult,
    filter_form: Form,
    pull_limit: Option<PullLimitSection>,
    /// How clients pull from the upstream through the first of `registries`.
    pull_path: Option<PullPath>,
}

async fn show(visit: Visit, Path(id): Path<u64>) -> Result {
    let upstream = visit.upstream(id).await?;
    let mut form = Form::editing(settings::values(&upstream));
    if upstream.failure.as_ref().is_some_and(|failure| failure.refuses_credentials) {
        form.error = Some(PageError::field("password", "the upstream rejects the stored password"));
    }
    render(&visit, &upstream, form, TestResult::default()).await
}

async fn render(visit: &Visit, upstream: &FullUpstream, form: Form, test: TestResult) -> Result {
    visit.page(&upstream.common.name, &UpstreamPage::read(visit, upstream, form, test).await?)
}

impl<'a> UpstreamPage<'a> {
    async fn read(visit: &'a Visit, upstream: &'a FullUpstream, form: Form, test: TestResult) -> Result<Self> {
        let may_change = visit.may_change(upstream.common.group_id);
        let (status, remark) = status(visit, upstream, &test);

        let mut registries = Vec::new();
        for registry in visit.registries().await? {
            if upstream.registry_ids().any(|id| id == registry.common.id) {
                let may_remove = visit.may_change(registry.common.group_id) && upstream.automatic.is_none();
                registries.push((registry, may_remove));
            }
        }

        let mut pull_path = None;
        if let Some((registry, _)) = registries.first() {
            let paths = pull_paths::read(visit, registry.common.id).await?.upstreams;
            pull_path = paths.into_iter().find(|path| path.upstream_id == upstream.common.id);
        }

        let pull_limit = PullLimitSection::read(visit, upstream).await;
        let filter_form = Form::default();
        Ok(Self {
            visit,
            upstream,
            registries,
            may_change,
            status,
            remark,
            form,
            test,
            filter_form,
            pull_limit,
            pull_path,
        })
    }
}

/// The badge beside the upstream's name, and the sentence below it. They report the connection test if one was run, and
/// otherwise the upstream's current problem.
fn status(visit: &Visit, upstream: &FullUpstream, test: &TestResult) -> (Badge, String) {
    if let Some(badge) = test.badge() {
        return (badge, "Your changes have not been saved yet.".to_owned());
    }

    match &upstream.failure {
        Some(failure) if failure.refuses_credentials => (
            Badge::new(Sign::Bad, "Credentials rejected"),
            format!(
                "The upstream rejected the stored credentials ({}). Pulls resume as soon as you save valid ones.",
                visit.clock.text(&failure.at)
            ),
        ),
        Some(failure) => (
            Badge::new(Sign::Bad, "Failing"),
            format!("The last request failed ({}): {}", visit.clock.text(&failure.at), failure.cause),
        ),
        None if upstream.pull_limit.as_ref().is_some_and(|limit| limit.is_low) => (
            Badge::new(Sign::Warn, "Pull limit low"),
            "Cached images are still served. Using an account at the upstream may raise the limit.".to_owned(),
        ),
        None if let Some(automatic) = &upstream.automatic => (
            Badge::new(Sign::Well, "No known problems"),
            format!(
                "A pull by {} created this upstream. If you save a change, it becomes an ordinary one.",
                automatic.created_for
            ),
        ),
        None => (
            Badge::new(Sign::Well, "No known problems"),
            "These settings apply to every registry that uses this upstream.".to_owned(),
        ),
    }
}

/// Handles the form of an upstream, which either tests the connection or saves the settings. A new URL or new
/// credentials are tested before they are saved, unless the visitor has already seen that test fail. Otherwise the test
/// comes afterwards, so that an outage does not prevent a change of other settings.
async fn submit(visit: Visit, Path(id): Path<u64>) -> Result {
    let upstream = visit.upstream(id).await?;
    let form = &visit.form;
    let connection = settings::connection(form, Some(&upstream));
    let action = form.text("action");

    let is_tested_first = action == "save" && connection != Default::default();
    if action == "test" || visit.is_partial() || is_tested_first {
        let test = TestResult::run(&visit, v1::TEST_UPSTREAM.id(id), &connection, settings::auth(&visit.form)).await?;
        if visit.is_partial() {
            return test.update();
        }
        if action == "test" || !test.has_passed() {
            return render(&visit, &upstream, test.form(form), test).await;
        }
    }

    if let Err(error) = save(&visit, &upstream).await {
        return render(&visit, &upstream, Form::refused(form, error)?, TestResult::default()).await;
    }

    let problem = if is_tested_first { String::new() } else { test_saved(&visit, id).await };
    visit.done(&address(id), format!("Saved “{}”.{problem}", form.text("name")))
}

async fn save(visit: &Visit, upstream: &FullUpstream) -> Result<()> {
    Form::check_current(&visit.form, &settings::values(upstream))?;
    let fields = settings::fields(&visit.form, Some(upstream))?;
    match visit.api.call(v1::UPDATE_UPSTREAM.id(upstream.common.id).fields(&fields)).await {
        Err(error) if error.has_code(ApiErrorCode::DuplicateUpstream) => {
            Err(PageError::new(error.status, fields.duplicate_advice(upstream, &visit.upstreams().await?)))
        }
        saved => saved.map(drop),
    }
}

async fn add_filter(visit: Visit, Path(id): Path<u64>) -> Result {
    let upstream = visit.upstream(id).await?;
    let filter_form = match filters::add(&visit, &upstream).await {
        Ok(response) => return Ok(response),
        Err(error) => Form::refused(&visit.form, error)?,
    };

    let form = Form::editing(settings::values(&upstream));
    let page =
        UpstreamPage { filter_form, ..UpstreamPage::read(&visit, &upstream, form, TestResult::default()).await? };
    Ok((StatusCode::BAD_REQUEST, visit.page(&upstream.common.name, &page)?).into_response())
}

//! The page of a registry. It shows the registry's upstreams, and whether they respond.

mod clients;
mod create;
mod edit;
mod warm_up;

use askama::Template;
use axum::Router;
use axum::extract::Path;
use axum::response::{IntoResponse as _, Redirect};
use axum::routing::{get, post};
use roadstead_api::{
    FullRegistry, FullUpstream, GroupName, GroupQuery, LinkPosition, RegistryUpstream, SavingsQuery, ScheduledWarmUp,
    TrafficFilter, v1,
};
use roadstead_proto::time::DAY;

use self::clients::Clients;
pub(super) use self::clients::install_command;
use super::upstream_health::UpstreamHealth;
use super::upstreams::RuleText;
use super::{pull_paths, rule_form};
use crate::components::{Badge, ImageName, Prose, Sign};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, counted};
use crate::visit::Visit;

/// Up to this many registries are shown as links. With more, the page has a selection list instead.
const LINKS_MAX: usize = 7;

pub fn routes() -> Router {
    Router::new()
        .route("/ui/registries", get(choose))
        .route("/ui/registries/{id}", get(show))
        .route("/ui/registries/{id}/move", post(move_upstream))
        .route("/ui/registries/new", get(create::show).post(create::create))
        .route("/ui/registries/{id}/edit", get(edit::show).post(edit::save))
        .route("/ui/registries/{id}/purge", post(edit::purge))
        .route("/ui/registries/{id}/delete", post(edit::delete))
        .route("/ui/registries/{id}/warm-up", get(warm_up::show).post(warm_up::submit))
}

fn address(id: u64) -> String {
    format!("/ui/registries/{id}")
}

/// Redirects to the page of the registry that the query's `id` names, or else to that of the first registry.
async fn choose(visit: Visit) -> Result {
    let id = match visit.query.parsed("id") {
        Some(id) => Some(id),
        None => visit.registries().await?.first().map(|registry| registry.common.id),
    };
    Ok(Redirect::to(&id.map_or("/ui/".to_owned(), address)).into_response())
}

#[derive(Template)]
#[template(path = "registries/page.html")]
struct RegistryPage<'a> {
    visit: &'a Visit,
    registry: &'a FullRegistry,
    all: &'a [FullRegistry],
    may_change: bool,
    status: Badge,
    remark: String,
    order: Vec<RankedUpstream>,
    automatic: Vec<FullUpstream>,
    /// The number of the group's rules and pins that apply in this registry.
    rule_count: u64,
    /// Whether the company's rules apply too. `rule_count` leaves them out.
    inherits: bool,
    filters: Vec<FilterRow>,
    warm_up: Option<ScheduledWarmUp>,
    clients: Clients,
}

impl RegistryPage<'_> {
    /// The name of a registry, followed by its path prefix if the name is ambiguous. Registries of different groups can
    /// have the same name, but not the same prefix.
    fn label(&self, registry: &FullRegistry) -> String {
        let name = &registry.common.name;
        let is_unique = self.all.iter().filter(|other| other.common.name == *name).count() == 1;
        if is_unique { name.clone() } else { format!("{name} ({}/)", registry.pull_prefix) }
    }
}

/// An upstream of a registry, with its health and its position in the registry's lookup order.
struct RankedUpstream {
    link: RegistryUpstream,
    health: UpstreamHealth,
    /// The upstream's previous position in the registry's list, if the visitor has just moved it.
    moved_from: Option<u32>,
}

impl RankedUpstream {
    /// Whether the "up" button (`true`) or the "down" button (`false`) gets the keyboard focus after this upstream was
    /// moved. The button that was just pressed keeps the focus, unless the upstream cannot move further that way.
    /// `None` if the upstream was not moved.
    fn focuses_up(&self, count: usize) -> Option<bool> {
        let position = self.link.position;
        self.moved_from.map(|from| position as usize == count || (position > 1 && position < from))
    }
}

/// A filter of one of the registry's upstreams.
struct FilterRow {
    text: RuleText,
    upstream_id: u64,
    upstream_name: String,
    refused: u64,
}

async fn show(visit: Visit, Path(id): Path<u64>) -> Result {
    let all = visit.registries().await?;
    let registry = all.iter().find(|registry| registry.common.id == id).ok_or_else(PageError::not_found)?;
    let of_its_group = GroupQuery { group_id: Some(GroupName::Id(registry.common.group_id)) };
    let upstreams = visit.list(v1::LIST_UPSTREAMS.fields(&of_its_group)).await?;
    let is_automatic = |upstream: &FullUpstream| upstream.automatic.as_ref().is_some_and(|own| own.registry_id == id);
    let (automatic, others) = upstreams.into_iter().partition(is_automatic);
    let order = ranked_upstreams(&visit, registry, others).await;
    let filter = TrafficFilter { registry_id: Some(id), ..TrafficFilter::default() };
    let query = SavingsQuery { filter, ..SavingsQuery::default() };
    let pulls = visit.api.call(v1::SHOW_SAVINGS.fields(&query)).await.map_or(0, |saved| saved.total.pulls);

    let mut remark = registry.common.description.as_deref().map(format::sentence).into_iter().collect::<Vec<_>>();
    if pulls > 0 {
        remark.push(format!("{} in the last 30 days.", counted(pulls, "pull")));
    }
    let paths = pull_paths::read(&visit, id).await?;
    remark.push(pull_paths::access(&paths));

    let rule_count = rule_form::rules_in(&visit, registry).await?.len() as u64;
    let filters = filter_rows(&visit, registry, &order).await;
    let warm_up = warm_up::scheduled(&visit, id).await?;

    let page = RegistryPage {
        visit: &visit,
        registry,
        all: &all,
        may_change: visit.may_change(registry.common.group_id),
        status: status(registry, &order),
        remark: remark.join(" "),
        rule_count,
        inherits: !GroupName::Id(registry.common.group_id).is_company(),
        filters,
        order,
        automatic,
        warm_up,
        clients: Clients::of(&visit, registry, &paths),
    };
    visit.page(&registry.common.name, &page)
}

async fn ranked_upstreams(
    visit: &Visit,
    registry: &FullRegistry,
    mut upstreams: Vec<FullUpstream>,
) -> Vec<RankedUpstream> {
    upstreams.retain(|upstream| registry.link_to(upstream.common.id).is_some());

    let mut order = Vec::new();
    for health in UpstreamHealth::of(visit, upstreams).await {
        let Some(link) = registry.link_to(health.upstream.common.id).cloned() else { continue };
        let was_moved = visit.query.parsed("moved") == Some(link.id);
        let moved_from = if was_moved { visit.query.parsed("from") } else { None };
        order.push(RankedUpstream { link, health, moved_from });
    }

    order.sort_by_key(|place| place.link.position);
    order
}

fn status(registry: &FullRegistry, order: &[RankedUpstream]) -> Badge {
    let failing = order.iter().filter(|place| place.health.state.sign == Sign::Bad).count() as u64;
    if order.is_empty() {
        Badge::new(Sign::Warn, "No upstreams")
    } else if failing > 0 {
        Badge::new(Sign::Bad, format!("{} failing", counted(failing, "upstream")))
    } else if registry.warm_up_failures > 0 {
        Badge::new(Sign::Warn, "Warm-up failed")
    } else {
        Badge::new(Sign::Dot, counted(order.len() as u64, "upstream"))
    }
}

async fn filter_rows(visit: &Visit, registry: &FullRegistry, order: &[RankedUpstream]) -> Vec<FilterRow> {
    if order.iter().all(|place| place.health.upstream.filters.is_empty()) {
        return Vec::new();
    }

    let filter =
        TrafficFilter { registry_id: Some(registry.common.id), ..TrafficFilter::since(visit.clock.before(7 * DAY)) };
    let refusals =
        visit.api.call(v1::SHOW_REFUSALS.fields(&filter)).await.map(|refusals| refusals.rules).unwrap_or_default();

    let mut rows = Vec::new();
    for upstream in order.iter().map(|place| &place.health.upstream) {
        for rule in &upstream.filters {
            let text = Some(rule.to_string());
            let own =
                refusals.iter().filter(|row| row.owner.upstream_id == Some(upstream.common.id) && row.rule == text);
            rows.push(FilterRow {
                text: RuleText::of(rule),
                upstream_id: upstream.common.id,
                upstream_name: upstream.common.name.clone(),
                refused: own.map(|row| row.refused_pulls).sum(),
            });
        }
    }
    rows
}

/// Moves an upstream within the registry's lookup order. If the form has the previous position (`from`), the next page
/// offers to undo the move.
async fn move_upstream(visit: Visit, Path(id): Path<u64>) -> Result {
    let link: u64 = visit.form.parsed("link").ok_or_else(PageError::not_found)?;
    let position = LinkPosition { position: visit.form.parsed("position").unwrap_or_default() };
    visit.api.call(v1::MOVE_LINK.id(link).fields(&position)).await?;

    let next = match visit.form.parsed::<u32>("from") {
        Some(from) => Fields::of("moved", link).with("from", from),
        None => Fields::default(),
    };
    Ok(Redirect::to(&next.link(&address(id))).into_response())
}

//! All pages with a session. Each file reads from the API, decides what its headline says, and renders its template.

mod adoption;
mod audit;
mod cluster;
mod help;
mod images;
mod live;
mod overview;
mod registries;
mod rule_form;
mod search;
mod settings;
mod upstream_health;
mod upstreams;
mod why;

use axum::Router;
use roadstead_gateway::Backend;

pub fn routes(backend: &Backend) -> Router {
    Router::new()
        .merge(overview::routes())
        .merge(registries::routes())
        .merge(rule_form::routes())
        .merge(upstreams::routes())
        .merge(why::routes())
        .merge(audit::routes())
        .merge(images::routes())
        .merge(search::routes())
        .merge(live::routes(backend))
        .merge(cluster::routes())
        .merge(adoption::routes())
        .merge(settings::routes())
        .merge(help::routes())
}

//! The pages that require a signed-in visitor. Each module reads from the API, chooses a headline, and renders a
//! template.

mod adoption;
mod attention;
mod audit;
mod audit_fields;
mod cluster;
mod company;
mod help;
mod holds;
mod images;
mod overview;
mod policy;
mod pull_paths;
mod registries;
mod rule_form;
mod search;
mod settings;
mod upstream_health;
mod upstreams;
mod why;

use axum::Router;

pub fn routes() -> Router {
    Router::new()
        .merge(overview::routes())
        .merge(policy::routes())
        .merge(registries::routes())
        .merge(rule_form::routes())
        .merge(upstreams::routes())
        .merge(why::routes())
        .merge(audit::routes())
        .merge(images::routes())
        .merge(search::routes())
        .merge(cluster::routes())
        .merge(adoption::routes())
        .merge(settings::routes())
        .merge(help::routes())
}

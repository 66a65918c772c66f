//! Access control, cleanup and maintenance: the pages below `/ui/settings`.

mod claim_rules;
mod cleanup;
mod frame;
mod gitlab;
mod group_and_role_fields;
mod groups;
mod maintenance;
mod providers;
mod scrub_and_gc;
mod tokens;

use axum::Router;
use axum::response::Redirect;
use axum::routing::get;

use crate::visit::Visit;

pub fn routes() -> Router {
    Router::new()
        .route("/ui/settings", get(|_: Visit| async { Redirect::to(frame::TOKENS.path) }))
        .merge(tokens::routes())
        .merge(groups::routes())
        .merge(providers::routes())
        .merge(claim_rules::routes())
        .merge(gitlab::routes())
        .merge(cleanup::routes())
        .merge(maintenance::routes())
        .merge(scrub_and_gc::routes())
}

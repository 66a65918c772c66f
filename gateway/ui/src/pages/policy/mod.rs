//! The Policy page of a group, with one tab each for rules, withheld images, checks and recalls.

mod accept;
mod checks;
mod recalls;
mod rules;
pub(super) mod scope;
mod withheld;

use axum::Router;
use axum::routing::{get, post};

pub(super) use self::checks::worker_command;

pub fn routes() -> Router {
    Router::new()
        .route(scope::RULES, get(rules::show))
        .route(scope::WITHHELD, get(withheld::show))
        .route(withheld::RELEASE, get(withheld::show_release).post(withheld::release))
        .route(scope::CHECKS, get(checks::show))
        .route(checks::VOID, post(checks::void))
        .route(scope::RECALLS, get(recalls::show))
        .route(super::holds::ACCEPT, get(accept::show).post(accept::accept))
        .route(recalls::UNDO, post(recalls::undo))
}

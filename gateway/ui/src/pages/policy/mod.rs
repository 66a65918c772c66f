//! The Policy page of a group, with one tab each for rules, held images, checks and recalls.

mod checks;
mod held;
mod recalls;
mod rules;
pub(super) mod scope;

use axum::Router;
use axum::routing::{get, post};

pub(super) use self::checks::worker_command;

pub fn routes() -> Router {
    Router::new()
        .route(scope::RULES, get(rules::show))
        .route(scope::HELD, get(held::show))
        .route(held::ACCEPT, get(held::show_release).post(held::release))
        .route(held::RELEASE, get(held::show_release).post(held::release))
        .route(scope::CHECKS, get(checks::show))
        .route(checks::VOID, post(checks::void))
        .route(scope::RECALLS, get(recalls::show))
        .route(recalls::UNDO, post(recalls::undo))
}

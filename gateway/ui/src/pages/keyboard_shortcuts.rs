//! The page that lists the keyboard shortcuts.

use askama::Template;
use axum::Router;
use axum::routing::get;

use crate::visit::Visit;

pub fn routes() -> Router {
    Router::new().route("/ui/keys", get(|visit: Visit| async move { visit.page("Keys", &Keys) }))
}

#[derive(Template)]
#[template(path = "keyboard_shortcuts.html")]
struct Keys;

//! The help page: links to the documentation, explanations of terms and roles, and keyboard shortcuts.

use askama::Template;
use axum::Router;
use axum::routing::get;

use crate::visit::Visit;

pub fn routes() -> Router {
    let page = get(|visit: Visit| async move { visit.page("Help", &Help) });
    // `/ui/keys` is the former URL of the page with the keyboard shortcuts.
    Router::new().route("/ui/help", page.clone()).route("/ui/keys", page)
}

#[derive(Template)]
#[template(path = "help.html")]
struct Help;

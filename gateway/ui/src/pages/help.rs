//! Where the documentation is, the terms and roles of these pages, and the keyboard shortcuts.

use askama::Template;
use axum::Router;
use axum::routing::get;

use crate::visit::Visit;

pub fn routes() -> Router {
    let page = get(|visit: Visit| async move { visit.page("Help", &Help) });
    // The second address is the former one of the shortcuts.
    Router::new().route("/ui/help", page.clone()).route("/ui/keys", page)
}

#[derive(Template)]
#[template(path = "help.html")]
struct Help;

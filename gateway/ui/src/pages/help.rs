//! The help page: links to the documentation, explanations of terms and roles, and keyboard shortcuts.

use askama::Template;
use axum::Router;
use axum::routing::get;

use crate::error::Result;
use crate::visit::Visit;

pub fn routes() -> Router {
    let page = get(show);
    // `/ui/keys` is the former URL of the page with the keyboard shortcuts.
    Router::new().route("/ui/help", page.clone()).route("/ui/keys", page)
}

#[derive(Template)]
#[template(path = "help.html")]
struct Help {
    has_groups: bool,
}

async fn show(visit: Visit) -> Result {
    visit.page("Help", &Help { has_groups: visit.has_groups() })
}

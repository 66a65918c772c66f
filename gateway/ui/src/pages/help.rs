//! The help page: links to the documentation, explanations of terms and roles, and keyboard shortcuts.

use askama::Template;
use axum::Router;
use axum::routing::get;

use crate::error::Result;
use crate::visit::Visit;

pub fn routes() -> Router {
    Router::new().route("/ui/help", get(show))
}

#[derive(Template)]
#[template(path = "help.html")]
struct Help {
    has_groups: bool,
}

async fn show(visit: Visit) -> Result {
    visit.page("Help", &Help { has_groups: visit.has_groups() })
}

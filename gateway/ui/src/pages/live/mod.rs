//! What the gateway does this minute.

mod updates;
mod view;

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::routing::get;
use roadstead_gateway::Backend;

use self::updates::Updates;
use self::view::View;
use crate::error::Result;
use crate::visit::Visit;

pub fn routes(backend: &Backend) -> Router {
    let updates = Arc::new(Updates::new(backend));
    let events = move |visit: Visit| std::future::ready(updates.stream(visit));
    Router::new().route("/ui/live", get(show)).route("/ui/live/events", get(events))
}

#[derive(Template)]
#[template(path = "live/page.html")]
struct Page {
    view: View,
}

async fn show(visit: Visit) -> Result {
    visit.page("Live", &Page { view: View::read(&visit.api, visit.clock).await? })
}

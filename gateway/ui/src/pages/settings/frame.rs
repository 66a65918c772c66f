//! What the settings pages share: the links between them, and the headline.

use askama::{DynTemplate, Template};
use axum::response::IntoResponse as _;
use http::StatusCode;

use crate::components::Form;
use crate::error::Result;
use crate::visit::Visit;

/// One of the settings pages.
#[derive(Clone, Copy)]
pub struct Topic {
    pub title: &'static str,
    pub path: &'static str,
}

pub const TOKENS: Topic = Topic { title: "Tokens", path: "/ui/settings/tokens" };
pub const GROUPS: Topic = Topic { title: "Groups", path: "/ui/settings/groups" };
pub const PROVIDERS: Topic = Topic { title: "Identity providers", path: "/ui/settings/providers" };
pub const GITLAB: Topic = Topic { title: "GitLab", path: "/ui/settings/gitlab" };
pub const CLEANUP: Topic = Topic { title: "Cleanup", path: "/ui/settings/cleanup" };
pub const MAINTENANCE: Topic = Topic { title: "Maintenance", path: "/ui/settings/maintenance" };
const TOPICS: &[Topic] = &[TOKENS, GROUPS, PROVIDERS, GITLAB, CLEANUP, MAINTENANCE];
const TOPICS_OF_ALL_ROLES: &[Topic] = &[TOKENS, GROUPS, CLEANUP];

/// The headline of a page, and the grey line below it.
#[derive(Template)]
#[template(ext = "html", source = r#"<div class="answer"><div><h1>{{ text }}</h1><p>{{ detail }}</p></div></div>"#)]
pub struct Headline {
    pub text: String,
    pub detail: String,
}

html_safe!(Headline);

impl Headline {
    pub fn new(text: impl ToString, detail: impl ToString) -> Self {
        Self { text: text.to_string(), detail: detail.to_string() }
    }
}

#[derive(Template)]
#[template(path = "settings/frame.html")]
struct Frame {
    topics: &'static [Topic],
    current: Topic,
    content: String,
}

impl Topic {
    pub fn page(self, visit: &Visit, content: &dyn DynTemplate) -> Result {
        let topics = if visit.is_admin() { TOPICS } else { TOPICS_OF_ALL_ROLES };
        visit.page(self.title, &Frame { topics, current: self, content: content.dyn_render()? })
    }

    /// A page with a form. If the form was refused, the page has the status of that error.
    pub fn form_page(self, visit: &Visit, form: &Form, content: &dyn DynTemplate) -> Result {
        let status = form.error.as_ref().map_or(StatusCode::OK, |error| error.status);
        Ok((status, self.page(visit, content)?).into_response())
    }
}

//! What the settings pages share: the links between them, and the page head.

use askama::{DynTemplate, Template};
use axum::response::IntoResponse as _;
use http::StatusCode;
use roadstead_api::{Role, v1};

use crate::components::{Badge, Form, Sign};
use crate::error::Result;
use crate::visit::Visit;

/// One of the settings pages.
#[derive(Clone, Copy)]
pub struct Topic {
    pub title: &'static str,
    pub path: &'static str,
    /// The lowest role that is offered the page. The API enforces the role.
    role: Role,
}

pub const TOKENS: Topic = Topic { title: "Tokens", path: "/ui/settings/tokens", role: Role::Reader };
pub const TEAMS: Topic = Topic { title: "Teams", path: "/ui/settings/teams", role: Role::Reader };
pub const WEBHOOKS: Topic = Topic { title: "Webhooks", path: "/ui/settings/webhooks", role: Role::Maintainer };
pub const GROUPS: Topic = Topic { title: "Groups", path: "/ui/settings/groups", role: Role::Reader };
pub const PROVIDERS: Topic = Topic { title: "Identity providers", path: "/ui/settings/providers", role: Role::Admin };
pub const GITLAB: Topic = Topic { title: "GitLab", path: "/ui/settings/gitlab", role: Role::Admin };
pub const CLEANUP: Topic = Topic { title: "Cleanup", path: "/ui/settings/cleanup", role: Role::Reader };
pub const MAINTENANCE: Topic = Topic { title: "Maintenance", path: "/ui/settings/maintenance", role: Role::Admin };

/// The settings pages that the visitor's role may open.
pub fn topics(visit: &Visit) -> Vec<Topic> {
    let all = [TOKENS, TEAMS, WEBHOOKS, GROUPS, PROVIDERS, GITLAB, CLEANUP, MAINTENANCE];
    all.into_iter().filter(|topic| topic.role <= visit.caller.role).collect()
}

/// The head of a page: a noun with an optional status badge, a description, and an optional button.
#[derive(Template)]
#[template(path = "settings/headline.html")]
pub struct Headline {
    title: String,
    badge: Option<Badge>,
    detail: String,
    /// The label and the URL of the page's main action.
    action: Option<(&'static str, String)>,
}

html_safe!(Headline);

impl Headline {
    pub fn new(title: impl ToString, detail: impl ToString) -> Self {
        Self { title: title.to_string(), badge: None, detail: detail.to_string(), action: None }
    }

    #[must_use]
    pub fn with_badge(self, sign: Sign, text: impl ToString) -> Self {
        Self { badge: Some(Badge::new(sign, text)), ..self }
    }

    #[must_use]
    pub fn with_action(self, label: &'static str, link: String) -> Self {
        Self { action: Some((label, link)), ..self }
    }

    #[cfg(test)]
    pub fn status(&self) -> Option<&str> {
        self.badge.as_ref().map(|badge| badge.text.as_str())
    }
}

/// The navigation around a settings page, as one visitor sees it.
pub struct Frame<'a> {
    visit: &'a Visit,
    topics: Vec<Topic>,
    current: Topic,
}

#[derive(Template)]
#[template(path = "settings/frame.html")]
struct FramedPage {
    topics: Vec<Topic>,
    current: Topic,
    content: String,
}

impl Topic {
    /// Prepares the frame of this page. It links to the groups only if the visitor can see more than one.
    pub async fn frame(self, visit: &Visit) -> Frame<'_> {
        // A failure must not fail the page, which may show a secret that cannot be retrieved again.
        let groups = visit.api.call(v1::LIST_GROUPS.page(1, 2)).await.unwrap_or_default();

        let mut topics = topics(visit);
        if groups.len() < 2 && self.path != GROUPS.path {
            topics.retain(|topic| topic.path != GROUPS.path);
        }
        Frame { visit, topics, current: self }
    }
}

impl Frame<'_> {
    pub fn page(self, content: &dyn DynTemplate) -> Result {
        let page = FramedPage { topics: self.topics, current: self.current, content: content.dyn_render()? };
        self.visit.page(self.current.title, &page)
    }

    /// A page with a form. If the form was refused, the page has the status of that error.
    pub fn form_page(self, form: &Form, content: &dyn DynTemplate) -> Result {
        let status = form.error.as_ref().map_or(StatusCode::OK, |error| error.status);
        Ok((status, self.page(content)?).into_response())
    }
}

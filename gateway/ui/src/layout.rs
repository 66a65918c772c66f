//! The frame of every page: menu, search and footer.

use std::time::Duration;

use askama::{DynTemplate, Template};
use axum::response::{Html, IntoResponse as _};
use http::header::SET_COOKIE;
use roadstead_api::{Caller, Role};

use crate::assets;
use crate::browser::{Browser, NOTICE, THEME};
use crate::components::Sign;
use crate::documentation::tour;
use crate::error::Result;

/// The menu entries. Each has a label and the sections that belong to it, such as `registries` for `/ui/registries`. An
/// entry links to its first section.
const MENU: [(&str, &[&str]); 8] = [
    ("Overview", &[""]),
    ("Images", &["images", "who"]),
    ("Policy", &["policy"]),
    ("Registries", &["registries", "upstreams"]),
    ("Adoption", &["adoption"]),
    ("Cluster", &["cluster"]),
    ("Audit log", &["audit"]),
    ("Settings", &["settings"]),
];

/// The menu entries that the caller sees. Only admins see "Cluster", and readers do not see "Audit log".
pub fn menu(caller: &Caller) -> Vec<(&'static str, &'static [&'static str])> {
    let is_shown = |segment| match segment {
        "cluster" => caller.role == Role::Admin,
        "audit" => caller.role >= Role::Auditor,
        _ => true,
    };
    MENU.into_iter().filter(|(_, segments)| is_shown(segments[0])).collect()
}

#[derive(Template)]
#[template(path = "layout.html")]
struct Layout<'a> {
    browser: &'a Browser,
    visitor: Option<&'a Caller>,
    title: &'a str,
    section: &'a str,
    theme: &'a str,
    banner: Option<&'a str>,
    tour_step: Option<&'a tour::Step>,
    notice: Option<&'a str>,
    content: &'a str,
}

/// Renders `content` inside the common page frame. If no visitor is signed in (`caller` is `None`), the page has no
/// menu.
pub fn render(browser: &Browser, caller: Option<&Caller>, title: &str, content: &dyn DynTemplate) -> Result {
    let theme = browser.cookie(THEME).filter(|theme| theme == "light" || theme == "dark");
    let shows_notice = caller.is_some() && !browser.is_partial();
    let notice = browser.cookie(NOTICE).filter(|notice| shows_notice && !notice.is_empty());

    let layout = Layout {
        browser,
        visitor: caller,
        title,
        section: browser.uri.path().split('/').nth(2).unwrap_or_default(),
        theme: theme.as_deref().unwrap_or_default(),
        banner: browser.banner.as_deref(),
        tour_step: caller.and_then(|_| tour::current_step(browser)),
        notice: notice.as_deref(),
        content: &content.dyn_render()?,
    };

    let mut response = Html(layout.render()?).into_response();
    if notice.is_some() {
        response.headers_mut().append(SET_COOKIE, browser.set_cookie(NOTICE, "", Duration::ZERO));
    }
    if let Some(cookie) = tour::cookie(browser) {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    Ok(response)
}

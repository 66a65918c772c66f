//! Shows the numbered sections of the demo's tour, one at a time, above the pages that they describe.
//!
//! The query parameter `tour` selects a step. A cookie then keeps that step in view while the visitor follows links and
//! submits forms.

use std::sync::LazyLock;
use std::time::Duration;

use askama::Template;
use http::HeaderValue;
use pulldown_cmark::{Event, Parser, Tag};

use super::{FILES, Page};
use crate::browser::Browser;

const SOURCE: &str = "start/demo.md";
/// The name of both the query parameter and the cookie. A value that is not a step's number ends the tour.
const TOUR: &str = "tour";
const COOKIE_LIFETIME: Duration = Duration::from_hours(1);

static STEPS: LazyLock<Vec<Step>> = LazyLock::new(|| {
    let markdown = FILES.get_file(SOURCE).and_then(|file| file.contents_utf8()).unwrap_or_default();
    markdown.split("\n## ").filter_map(Step::parse).collect()
});

#[derive(Template)]
#[template(path = "tour.html")]
pub struct Step {
    number: usize,
    title: &'static str,
    html: String,
    /// The URL that shows this step on its page.
    address: String,
}

html_safe!(Step);

impl Step {
    /// `None` unless the section has a numbered heading and a link. The title of its first link names the step's page.
    fn parse(section: &'static str) -> Option<Self> {
        let (heading, text) = section.split_once('\n')?;
        let (number, title) = heading.split_once(". ")?;
        let page = Parser::new(text).find_map(|event| match event {
            Event::Start(Tag::Link { title, .. }) => Some(title),
            _ => None,
        })?;

        let separator = if page.contains('?') { '&' } else { '?' };
        Some(Self {
            number: number.parse().ok()?,
            title,
            html: Page::new(&format!("docs/{SOURCE}"), text).html,
            address: format!("{page}{separator}{TOUR}={number}"),
        })
    }

    fn numbered(number: usize) -> Option<&'static Self> {
        STEPS.iter().find(|step| step.number == number)
    }

    fn previous(&self) -> Option<&'static Self> {
        Self::numbered(self.number - 1)
    }

    fn next(&self) -> Option<&'static Self> {
        Self::numbered(self.number + 1)
    }
}

/// Whether the banner links to the tour, as the demo's does. Otherwise a link could make any server show the tour's
/// fictional advisory.
fn is_offered(browser: &Browser) -> bool {
    browser.banner.as_deref().is_some_and(|html| html.contains(r#"href="/ui/?tour=1""#))
}

/// The step that the visitor has reached, if they are taking the tour.
pub fn current_step(browser: &Browser) -> Option<&'static Step> {
    if !is_offered(browser) {
        return None;
    }

    let number = browser.query.optional(TOUR).or_else(|| browser.cookie(TOUR))?;
    Step::numbered(number.parse().ok()?)
}

/// The `Set-Cookie` value that remembers the step, if the request selects one or ends the tour.
pub fn cookie(browser: &Browser) -> Option<HeaderValue> {
    if !is_offered(browser) || browser.is_partial() {
        return None;
    }

    Some(browser.set_cookie(TOUR, &browser.query.optional(TOUR)?, COOKIE_LIFETIME))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_are_consecutive_and_their_links_work_on_any_page() {
        assert_eq!(STEPS[0].address, "/ui/?tour=1");

        for (index, step) in STEPS.iter().enumerate() {
            assert_eq!(step.number, index + 1);
            assert!(step.html.split("href=\"").skip(1).all(|link| link.starts_with("/ui/")), "{}", step.html);
        }
    }
}

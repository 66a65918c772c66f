//! Runs the connection test, and tells its result in steps.

use askama::Template;
use axum::response::{Html, IntoResponse as _};
use http::Method;
use roadstead_gateway::api::{ConnectionFields, ConnectionTest};

use crate::components::{Form, Prose, Sign};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::visit::Visit;

/// The steps of a test: the title if it has passed, if it has failed, and if it was not tried.
const STEPS: [[&str; 3]; 3] = [
    ["Connected", "The connection failed", "Connect"],
    ["It is a registry", "It does not answer as a registry", "Check that it is a registry"],
    ["It lets us in", "Signing in failed", "Sign in"],
];

#[derive(Default, Template)]
#[template(path = "upstreams/connection_test.html")]
pub struct TestResult {
    /// How many steps have passed; `None` before a test.
    passed: Option<usize>,
    error: String,
    /// Why the test was not run.
    refusal: Option<PageError>,
    time: String,
}

impl askama::filters::HtmlSafe for TestResult {}

#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{{ test }}{% if let Some(headline) = headline %}<h1 id="headline" hx-swap-oob="true">{{ headline }}</h1>{% endif %}"#
)]
struct TestUpdate<'a> {
    test: &'a TestResult,
    headline: Option<String>,
}

impl TestResult {
    pub async fn run(visit: &Visit, path: &str, connection: &ConnectionFields) -> Result<Self> {
        let error = match visit.api.send::<ConnectionTest>(Method::POST, path, connection).await {
            Ok(test) => test.result.map(|text| text.trim_start_matches("Error: ").to_owned()),
            Err(error) => return Ok(Self { refusal: Form::refused(&visit.form, error)?.error, ..Self::default() }),
        };
        Ok(Self {
            passed: Some(error.as_deref().map_or(STEPS.len(), steps_before)),
            error: error.unwrap_or_default(),
            refusal: None,
            time: visit.clock.format(visit.clock.now, "%H:%M:%S"),
        })
    }

    /// The form as it was tested, with the field that is at fault.
    pub fn form(&self, values: &Fields) -> Form {
        let refused = (self.passed == Some(2))
            .then(|| PageError::field("password", "the upstream refuses this user name or password"));
        Form { values: values.clone(), error: self.refusal.clone().or(refused) }
    }

    /// The answer to the automatic test. It also replaces the headline, which may tell of an earlier test.
    pub fn update(&self, name: &str) -> Result {
        Ok(Html(TestUpdate { headline: self.headline(name), test: self }.render()?).into_response())
    }

    pub fn has_passed(&self) -> bool {
        self.passed == Some(STEPS.len())
    }

    pub fn has_failed(&self) -> bool {
        self.passed.is_some() && !self.has_passed()
    }

    pub fn headline(&self, name: &str) -> Option<String> {
        let name = if name.is_empty() { "The upstream".to_owned() } else { format!("“{name}”") };
        Some(match self.passed? {
            0 => format!("{name} cannot be reached with these settings."),
            1 => format!("{name} does not answer as a registry."),
            2 => format!("{name} refuses this sign-in."),
            _ => format!("{name} answers and lets us in."),
        })
    }
}

/// The API reports an answer of the upstream as `401 - Unauthorized`.
fn steps_before(error: &str) -> usize {
    match error.split_once(" - ").and_then(|(status, _)| status.parse::<u16>().ok()) {
        Some(401 | 403) => 2,
        Some(_) => 1,
        None => 0,
    }
}

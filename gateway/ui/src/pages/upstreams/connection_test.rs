//! Runs the connection test, and tells its result in steps.

use askama::Template;
use axum::response::{Html, IntoResponse as _};
use http::StatusCode;
use roadstead_api::endpoints::Endpoint;
use roadstead_api::{
    AuthFields, ConnectionDetails, ConnectionFailureCode as Code, ConnectionFields, ConnectionTest,
    ConnectionTestFields, v1,
};

use crate::components::{Badge, Form, Prose, Sign};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, timestamp};
use crate::visit::Visit;

/// The steps of a test: the title if it has passed, if it has failed, and if it was not tried.
const STEPS: [[&str; 3]; 5] = [
    ["Connected", "Connection failed", "Connect"],
    ["Certificate is valid", "Certificate rejected", "Verify the certificate"],
    ["Registry API found", "No registry API at this URL", "Find the registry API"],
    ["Access granted", "Authentication failed", "Authenticate"],
    ["Layer downloaded", "Layer download failed", "Download a layer"],
];
const CONNECT: usize = 0;
const CERTIFICATE: usize = 1;
const REGISTRY: usize = 2;
const SIGN_IN: usize = 3;
const LAYERS: usize = 4;

#[derive(Default, Template)]
#[template(path = "upstreams/connection_test.html")]
pub struct TestResult {
    /// How many steps have passed; `None` before a test.
    passed: Option<usize>,
    is_plain_http: bool,
    /// What was found at each step that has passed. May be empty.
    facts: [String; 5],
    code: Option<Code>,
    error: String,
    /// Why the test was not run.
    refusal: Option<PageError>,
    time: String,
}

html_safe!(TestResult);

#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{{ test }}{% if let Some(badge) = badge %}<span id="status" hx-swap-oob="true">{{ badge }}</span>{% endif %}"#
)]
struct TestUpdate<'a> {
    test: &'a TestResult,
    badge: Option<Badge>,
}

impl TestResult {
    pub async fn run(
        visit: &Visit,
        endpoint: Endpoint<(), ConnectionTestFields, ConnectionTest>,
        connection: &ConnectionFields,
        auth: AuthFields,
    ) -> Result<Self> {
        let token_host = Some(visit.form.text("token_host").to_owned());
        let fields = ConnectionTestFields { connection: connection.clone(), token_host, auth, details: Some(true) };
        let test = match visit.api.call(endpoint.fields(&fields)).await {
            Ok(test) => test,
            Err(error) => return Ok(Self { refusal: Form::refused(&visit.form, error)?.error, ..Self::default() }),
        };

        let (code, error) = test.failure.map(|failure| (failure.code, failure.explained())).unzip();
        let error = error.unwrap_or_default();
        if code == Some(Code::NotTested) {
            return Ok(Self { refusal: Some(PageError::new(StatusCode::TOO_MANY_REQUESTS, error)), ..Self::default() });
        }

        Ok(Self {
            passed: Some(code.map_or(STEPS.len(), failed_step)),
            is_plain_http: visit.form.text("url").to_ascii_lowercase().starts_with("http://"),
            facts: test.details.map(|details| facts(visit, &details)).unwrap_or_default(),
            code,
            error,
            refusal: None,
            time: visit.clock.format(visit.clock.now, "%H:%M:%S"),
        })
    }

    /// The form as it was tested, with the field that is at fault.
    pub fn form(&self, values: &Fields) -> Form {
        let refused = if self.code == Some(Code::TokenHostNotAllowed) {
            Some(PageError::field("token_host", "the upstream issues tokens from another host"))
        } else if self.code == Some(Code::CredentialsRefused) {
            let reason = if values.has("username") {
                "rejects this username or password"
            } else {
                "requires a username and password"
            };
            Some(PageError::field("password", format!("the upstream {reason}")))
        } else {
            None
        };
        Form { values: values.clone(), error: self.refusal.clone().or(refused) }
    }

    /// The HTML fragment that answers a test which htmx has started in the background. It also replaces the badge,
    /// which may still describe an earlier test.
    pub fn update(&self) -> Result {
        Ok(Html(TestUpdate { badge: self.badge(), test: self }.render()?).into_response())
    }

    /// The steps to show, with their indexes. The certificate step is omitted for plain HTTP, unless a redirect led to
    /// a refused certificate. The layer step is shown only if a layer was tested, which requires an earlier pull.
    fn steps(&self) -> Vec<(usize, [&'static str; 3])> {
        let has_certificate = !self.is_plain_http || self.passed == Some(CERTIFICATE);
        let applies = |step: usize| match step {
            CERTIFICATE => has_certificate,
            LAYERS => self.passed == Some(LAYERS) || self.fact(&LAYERS).is_some(),
            _ => true,
        };
        STEPS.into_iter().enumerate().filter(|(step, _)| applies(*step)).collect()
    }

    /// The title of a failure that says nothing about the upstream's settings.
    fn server_problem(&self) -> Option<&'static str> {
        match self.code? {
            Code::RateLimited => Some("Rate limit reached"),
            Code::ServerError => Some("Server error"),
            _ => None,
        }
    }

    fn fact(&self, step: &usize) -> Option<&String> {
        self.facts.get(*step).filter(|fact| !fact.is_empty())
    }

    pub fn has_passed(&self) -> bool {
        self.passed == Some(STEPS.len())
    }

    pub fn has_failed(&self) -> bool {
        self.passed.is_some() && !self.has_passed()
    }

    /// The result as a badge for the page's title. `None` before a test.
    pub fn badge(&self) -> Option<Badge> {
        let failure = match self.passed? {
            CONNECT if self.code == Some(Code::Blocked) => "Blocked",
            CONNECT => "Unreachable",
            CERTIFICATE => "Certificate rejected",
            REGISTRY => self.server_problem().unwrap_or("Not a registry"),
            SIGN_IN if self.code == Some(Code::RenewalFailed) => "Credentials unavailable",
            SIGN_IN => "Authentication failed",
            LAYERS => "Layer download failed",
            _ => return Some(Badge::new(Sign::Well, "Test passed")),
        };
        Some(Badge::new(Sign::Bad, failure))
    }
}

/// Tests an upstream that was saved without a passed test. Only a failure with the stored settings is recorded, so this
/// test makes the failure appear on all pages. Returns a sentence for the next page, which is empty if the test passes.
pub async fn test_saved(visit: &Visit, id: u64) -> String {
    let tested = visit.api.call(v1::TEST_UPSTREAM.id(id).fields(&ConnectionTestFields::default())).await;
    match tested.map(|test| test.failure) {
        Ok(None) => String::new(),
        Ok(Some(failure)) if failure.code != Code::NotTested => {
            format!(" Its connection test failed: {}.", failure.explained().trim_end_matches('.'))
        }
        Ok(Some(_)) | Err(_) => " Its connection could not be tested.".to_owned(),
    }
}

fn facts(visit: &Visit, details: &ConnectionDetails) -> [String; 5] {
    let end = details.certificate_expires_at.as_ref().map(|end| visit.clock.format(timestamp(end), "until %-d %B %Y"));
    [
        details.address.as_ref().map(|address| format!("to {address}")).unwrap_or_default(),
        end.unwrap_or_default(),
        format!("/v2/ responded in {}", format::seconds(details.response_ms.max(1) as f64 / 1000.0)),
        String::new(),
        details.layer_host.as_ref().map(|host| format!("from {host}")).unwrap_or_default(),
    ]
}

/// The index in [`STEPS`] of the step that has failed.
fn failed_step(code: Code) -> usize {
    match code {
        Code::NotTested | Code::ConnectionFailed | Code::Blocked | Code::Timeout | Code::Other => CONNECT,
        Code::CertificateRejected => CERTIFICATE,
        Code::UnexpectedStatus | Code::RateLimited | Code::ServerError => REGISTRY,
        Code::CredentialsRefused | Code::TokenHostNotAllowed | Code::RenewalFailed => SIGN_IN,
        Code::LayersUnreachable => LAYERS,
    }
}

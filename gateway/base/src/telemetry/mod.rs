//! Logs and metrics of the process.

pub mod expiry_warnings;
pub mod log_limit;
pub mod otlp;
pub mod steps;

use std::borrow::Cow;
use std::io::{self, IsTerminal as _};
use std::net::IpAddr;

use axum::response::{IntoResponse as _, Response};
use http::header::{AUTHORIZATION, CONTENT_TYPE, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use opentelemetry::metrics::{Meter, MeterProvider as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::metrics::SdkMeterProvider;
use prometheus::core::Collector;
use prometheus::{Encoder as _, TextEncoder};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::text::is_deceptive;
use tracing::Level;
use tracing_subscriber::filter::{ParseError, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, fmt};

use crate::headers::loopback_trust::RequestedHost;
use crate::telemetry::expiry_warnings::Expiries;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Writes logs to standard error; `RUST_LOG` sets the filter (default `info`). Later calls do nothing.
pub fn init_tracing(format: LogFormat) {
    let value = std::env::var("RUST_LOG").unwrap_or_default();
    let filter = log_filter(&value).unwrap_or_else(|error| {
        eprintln!("RUST_LOG={value} is ignored: {error}");
        default_filter()
    });

    let lines = fmt::layer().with_writer(|| OneLine(io::stderr())).with_ansi(io::stderr().is_terminal());
    let lines = match format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().boxed(),
    };
    let _ = tracing_subscriber::registry().with(lines.with_filter(filter)).try_init();
}

/// Writes each event as one line. Otherwise a logged name with a line break could forge a log line.
struct OneLine<W>(W);

impl<W: io::Write> io::Write for OneLine<W> {
    // The subscriber writes a whole event with one call.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.0.write_all(one_line(event).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Escapes the control characters of an event, except its final line break and terminal colours.
fn one_line(event: &[u8]) -> Cow<'_, str> {
    let text = String::from_utf8_lossy(event);
    let line = text.strip_suffix('\n').unwrap_or(&text);
    let is_escaped = |c: char| is_deceptive(c) && c != '\u{1b}';
    if !line.contains(is_escaped) {
        return text;
    }

    let mut escaped = String::with_capacity(event.len() + 16);
    for c in line.chars() {
        if is_escaped(c) {
            // `\uXXXX` is also a valid escape in JSON logs.
            let units = &mut [0; 2];
            escaped.extend(c.encode_utf16(units).iter().map(|unit| format!("\\u{unit:04x}")));
        } else {
            escaped.push(c);
        }
    }
    escaped.push('\n');
    escaped.into()
}

fn default_filter() -> Targets {
    // `object_store` logs each retry at level INFO, so its level is raised. Roadstead's storage crate logs the requests
    // that finally fail.
    Targets::new()
        .with_default(Level::INFO)
        .with_target("openraft", Level::ERROR)
        .with_target("object_store", Level::WARN)
}

/// Parses a filter such as `info,roadstead_gateway=debug`: a default level, and levels for single targets.
fn log_filter(text: &str) -> Result<Targets, ParseError> {
    let parts: Vec<_> = text.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
    if parts.is_empty() { Ok(default_filter()) } else { parts.join(",").parse() }
}

/// The meter of all components, and its Prometheus exporter.
#[derive(Debug, Clone)]
pub struct Telemetry {
    registry: prometheus::Registry,
    provider: SdkMeterProvider,
    expiries: Expiries,
    /// The bearer token that `/metrics` requires, if any.
    token: Option<Secret>,
}

#[derive(Debug, thiserror::Error)]
#[error("the metrics cannot be exported: {0}")]
pub struct TelemetryError(String);

fn not_exported(error: impl ToString) -> TelemetryError {
    TelemetryError(error.to_string())
}

impl Telemetry {
    /// Creates a meter whose metrics [`Telemetry::render`] returns.
    pub fn new() -> Result<Self, TelemetryError> {
        let registry = prometheus::Registry::new();
        let exporter = opentelemetry_prometheus::exporter()
            .with_registry(registry.clone())
            .scope_info_enabled(false)
            .build()
            .map_err(not_exported)?;
        let provider = SdkMeterProvider::builder()
            .with_reader(exporter)
            .with_resource(Resource::builder_empty().with_service_name("roadstead").build())
            .build();

        let expiries = Expiries::new(&registry).map_err(not_exported)?;
        Ok(Self { registry, provider, expiries, token: None })
    }

    /// Requires a bearer token for `/metrics`.
    #[must_use]
    pub fn with_token(self, token: Option<Secret>) -> Self {
        Self { token, ..self }
    }

    pub fn meter(&self) -> Meter {
        self.provider.meter("roadstead")
    }

    /// Exports the metrics of a Prometheus collector, in addition to those of the OpenTelemetry meter.
    pub fn register(&self, collector: impl Collector + 'static) -> Result<(), TelemetryError> {
        self.registry.register(Box::new(collector)).map_err(not_exported)
    }

    /// The certificates and tokens whose expiry the metrics and the log report.
    pub fn expiries(&self) -> &Expiries {
        &self.expiries
    }

    /// Renders all metrics in the Prometheus text format.
    pub fn render(&self) -> Result<Vec<u8>, TelemetryError> {
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text).map_err(not_exported)?;
        Ok(text)
    }

    /// The response to a request for `/metrics`. If no token is configured, every client that reaches the listener may
    /// read the metrics, except a web page that uses DNS rebinding to reach a loopback address.
    pub fn respond(&self, head: &Parts, client: IpAddr) -> Response {
        let is_rebound = client.is_loopback() && RequestedHost::of(head) == RequestedHost::OtherName;
        let presented = head.headers.get(AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        // The tokens are compared by their digests, so that the time of the comparison does not reveal how much of a
        // guess was right.
        let is_authorized = match (&self.token, presented) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(token), Some(presented)) => Digest::sha256(presented) == Digest::sha256(token.expose().as_bytes()),
        };

        // The token is checked first, so that refused requests do not cause the expensive rendering.
        let (status, body) = if !is_authorized {
            (StatusCode::UNAUTHORIZED, b"the metrics require the token from --metrics-token-file\n".to_vec())
        } else if self.token.is_none() && is_rebound {
            let reason = "without a token, the metrics are for requests to localhost or an IP address: use one of these as the \
                          host, or set --metrics-token-file\n";
            (StatusCode::FORBIDDEN, reason.into())
        } else {
            match self.render() {
                Ok(body) => (StatusCode::OK, body),
                Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n").into_bytes()),
            }
        };

        let mut response = (status, [(CONTENT_TYPE, "text/plain; charset=utf-8")], body).into_response();
        if status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_always_one_line() {
        for (event, line) in [
            ("INFO a name=\"x\"\n", "INFO a name=\"x\"\n"),
            (
                "WARN name=x\n2026-01-01T00:00:00Z  INFO forged\n",
                "WARN name=x\\u000a2026-01-01T00:00:00Z  INFO forged\n",
            ),
            ("a\rb\u{8}\u{85}ä\n", "a\\u000db\\u0008\\u0085ä\n"),
            ("\u{1b}[32m INFO\u{1b}[0m a\n", "\u{1b}[32m INFO\u{1b}[0m a\n"),
        ] {
            assert_eq!(one_line(event.as_bytes()), line);
        }
    }
}

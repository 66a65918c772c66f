//! Instruments HTTP requests to upstreams and identity providers. Each request gets a tracing span, and a `CDN-Loop`
//! header with the name of this cluster. The `Date` header of an upstream's response is used to check this gateway's
//! clock.

use std::sync::Arc;

use async_trait::async_trait;
use http::HeaderValue;
use http::header::DATE;
use roadstead_base::headers::loop_detection::{CDN_LOOP, ClusterNames};
use roadstead_base::http_exchange::{ExchangeError, ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse};
use roadstead_base::reference_clock::{ReferenceClock, TimeSource};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::upstream::UpstreamUrl;
use roadstead_proto::trace::{Span, SpanKind, TRACEPARENT, TraceContext};

use crate::protocol::status::date;

/// Wraps an HTTP transport. It adds a `CDN-Loop` header and a tracing span to each request, and uses the `Date` of
/// upstream responses to check this gateway's clock.
pub struct ObservedExchange {
    pub inner: Arc<dyn HttpExchange>,
    pub names: ClusterNames,
    pub clock: Arc<ReferenceClock>,
}

fn describe(span: &mut Span, request: &mut HttpRequest, context: TraceContext) {
    let url = &request.url;
    span.text("http.request.method", &request.method);
    span.text("server.address", url.host_str().unwrap_or_default());
    span.number("server.port", url.port_or_known_default().unwrap_or_default());

    // The path is recorded and `traceparent` is sent only for requests to the upstream itself. After a redirect, the
    // URL may contain a secret signature, which must not appear in a trace.
    let is_upstream = request.referred_by.is_none();
    let path = if is_upstream { url.path() } else { "/REDACTED" };
    span.text("url.full", format_args!("{}{path}", url.origin().ascii_serialization()));
    if is_upstream && let Ok(value) = HeaderValue::try_from(context.to_string()) {
        request.headers.insert(TRACEPARENT, value);
    }
}

/// The error type for the span of a request, or `None` if the request did not fail.
fn error_type(response: &Result<HttpResponse, ExchangeError>) -> Option<&'static str> {
    match response {
        // A 401 (challenge) and a 404 (miss) are not errors, because they also occur in pulls that succeed.
        Ok(response) if response.status.as_u16() < 400 || matches!(response.status.as_u16(), 401 | 404) => None,
        Ok(response) => Some(response.status.canonical_reason().unwrap_or("_OTHER")),
        Err(ExchangeError::Timeout(_)) => Some("timeout"),
        Err(ExchangeError::Connection(_) | ExchangeError::Forbidden(_)) => Some("connection"),
    }
}

#[async_trait]
impl HttpExchange for ObservedExchange {
    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, ExchangeError> {
        // `CDN-Loop` can also be added to requests for signed URLs, because their signatures do not cover it.
        if let Some(names) = self.names.header() {
            request.headers.insert(CDN_LOOP, names);
        }

        let mut span = Span::begin(SpanKind::Client, || request.method.to_string());
        if let Some(context) = span.context() {
            describe(&mut span, &mut request, context);
        }

        // The `Date` header of a response is used to check this gateway's clock, but only if it comes from the upstream
        // itself. A redirect may lead to a CDN, which may return a cached, old date. A request without a `group` goes
        // to an identity provider, and is not used either. Nor is a host that any client can name.
        let is_upstream = request.referred_by.is_none() && request.group.is_some() && !request.is_public_only;
        let server = is_upstream.then(|| request.url.authority().to_owned());
        let source = if request.group == Some(GroupId(1)) {
            TimeSource::UpstreamOfFirstGroup
        } else {
            TimeSource::UpstreamOfAnotherGroup
        };

        let response = self.inner.send(request).await;
        if let Ok(response) = &response {
            span.number("http.response.status_code", response.status.as_u16());
            if let Some(server) = server
                && let Some(time) = date(&response.headers, &DATE)
            {
                self.clock.record(source, server, time);
            }
        }

        span.end(error_type(&response));
        response
    }

    async fn check_address(&self, url: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        self.inner.check_address(url).await
    }

    async fn reveals_network(&self, url: &UpstreamUrl) -> bool {
        self.inner.reveals_network(url).await
    }
}

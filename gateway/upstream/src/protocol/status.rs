//! Classifies the response from a repository, from `/v2/` or from a token endpoint as found, not found, refused or
//! failed.
//!
//! A miss ("not here") makes the lookup continue with the next upstream, which may have another image of the same name.
//! So a response counts as a miss only if the registry itself sent it. A proxy, a firewall or a server in maintenance
//! sends the same statuses.

use std::collections::HashSet;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{CONTENT_TYPE, DATE, HeaderName, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, StatusCode};
use roadstead_base::headers::content_headers::{API_VERSION, DOCKER_CONTENT_DIGEST};
use roadstead_base::http_exchange::HttpResponse;
use roadstead_base::limits::buffer_memory::Buffer;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::limits;
use roadstead_proto::records::story::Explanation;
use roadstead_proto::text::is_deceptive;
use roadstead_proto::time::Timestamp;
use serde_json::Value;
use url::Url;

use super::challenge::{self, Challenge};
use super::deadline::Deadline;
use super::headers::header;
use super::meaning::{self, Code, Header, Meaning};
use super::response_body::read_body;
use crate::authentication::token::Authorization;
use crate::error::{LimitScope, MissKind, Result, UpstreamDenial, UpstreamFault, UpstreamMiss};

/// Most bytes that are read of an error body.
const UPSTREAM_ERROR_BODY_MAX_BYTES: u64 = 64 * 1024;
/// How long to wait for an error body that only explains the failure, and is not needed to classify it.
const EXPLANATION_TIMEOUT: Duration = Duration::from_millis(500);
/// The messages that the distribution specification gives its error codes. They explain nothing.
const STOCK_MESSAGES: [&str; 5] = [
    "authentication required",
    "blob unknown to registry",
    "manifest unknown to registry",
    "repository name not known to registry",
    "requested access to the resource is denied",
];
/// How S3 and Google Cloud Storage, and Azure Blob Storage, say that they do not have an object.
const MISSING_OBJECT: [&str; 2] = ["<Code>NoSuchKey</Code>", "<Code>BlobNotFound</Code>"];

/// An upstream response without the requested content or token, such as an error or an authentication challenge.
pub(crate) struct StatusResponse {
    pub(crate) status: StatusCode,
    pub(crate) challenge: Option<Challenge>,
    retry_after: Option<Duration>,
    has_api_version: bool,
    is_json: bool,
    responder: Responder,
    body: ErrorBody,
    /// `None` if the response has no message, or one that must not be shown.
    pub(crate) explanation: Option<Box<Explanation>>,
}

/// The server that has sent a response.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Responder {
    /// The configured address of an upstream that this group owns.
    Registry(GroupId),
    /// The token endpoint that such an upstream has named.
    TokenEndpoint(GroupId),
    /// The target of a redirect. Its messages are never shown: they can quote a signed URL, and an upstream could use
    /// them to read from servers that only the gateway can reach.
    RedirectTarget,
}

impl Responder {
    /// The server at `url`, in a chain of redirects that began at the registry of `view`.
    pub(crate) fn at(url: &Url, view: &UpstreamView) -> Self {
        let upstream = &view.upstream;
        if upstream.settings.url.is_origin_of(url) { Self::Registry(upstream.group) } else { Self::RedirectTarget }
    }
}

impl StatusResponse {
    /// Reads a response. Its body counts as empty if it arrives too slowly. `sent` is the `Authorization` of its request.
    pub(crate) async fn read(
        response: HttpResponse,
        responder: Responder,
        sent: Option<&HeaderValue>,
        buffer: Buffer,
        deadline: &Deadline,
        now: Timestamp,
    ) -> Self {
        let status = response.status;
        let headers = response.headers.clone();

        let is_body_needed = matches!(status.as_u16(), 200..=299 | 400..=407 | 409..=428 | 430..=499 | 508);
        let body = read_body(response, buffer, UPSTREAM_ERROR_BODY_MAX_BYTES, "error");
        let bytes = if is_body_needed {
            deadline.limit(body).await.flatten().ok()
        } else {
            let wait = EXPLANATION_TIMEOUT.min(deadline.remaining() / 2);
            tokio::time::timeout(wait, body).await.ok().and_then(Result::ok)
        };
        let content_type = header(&headers, &CONTENT_TYPE).unwrap_or_default();
        let mut body = ErrorBody::of(&bytes.unwrap_or_default(), content_type);

        // The error text is logged and shown to clients, so it is dropped if it quotes the credentials. Masking them
        // would not be safe: if the password is a word of a well-known message, the masked spot gives it away.
        let has_secret = |text: &str| sent.is_some_and(|sent| repeats_credentials(text, sent));
        if body.codes.first().is_some_and(|code| has_secret(code)) {
            body.codes.clear();
        }
        if has_secret(&body.message) {
            body.message.clear();
        }

        let challenge = challenge::choose(&headers);
        let retry_after = retry_after(&headers, now);
        let is_json = content_type.starts_with("application/json");
        let has_api_version = headers.contains_key(API_VERSION.0);

        let explanation = match responder {
            Responder::RedirectTarget => None,
            // A maintainer can give an upstream the address of any server in an allowed network, and must not be able
            // to read that server's errors.
            Responder::Registry(_) if !body.is_of_api && !has_api_version => body.explanation(None),
            Responder::Registry(owner) | Responder::TokenEndpoint(owner) => body.explanation(Some(owner)),
        };
        Self { status, challenge, retry_after, has_api_version, is_json, responder, body, explanation }
    }

    fn miss(&self, kind: MissKind) -> UpstreamMiss {
        UpstreamMiss { kind, explanation: self.explanation.clone() }
    }

    /// The fault for a response that has turned out to reject the stored credentials.
    pub(crate) fn credentials_refused(&self) -> UpstreamFault {
        UpstreamFault::CredentialsRefused(self.status, self.explanation.clone())
    }

    /// Completes the `fault` of a password check that this response has led to. The check names no repository, and
    /// Chainguard says that a password has expired only to a request that names one.
    pub(crate) fn explain(&self, fault: UpstreamFault) -> UpstreamFault {
        match fault {
            UpstreamFault::CredentialsRefused(status, None) if !is_missing(self.status) => {
                UpstreamFault::CredentialsRefused(status, self.explanation.clone())
            }
            fault => fault,
        }
    }

    fn unexpected_status(&self) -> UpstreamFault {
        let Self { status, retry_after, .. } = *self;
        let explanation = self.explanation.clone();
        let fault = if self.is_limit() {
            UpstreamFault::RateLimited { status, scope: LimitScope::Namespace, retry_after, explanation }
        } else {
            UpstreamFault::Status { status, retry_after, explanation }
        };
        if matches!(self.responder, Responder::TokenEndpoint(_)) { fault.of_token_service() } else { fault }
    }

    /// Classifies the error response to a manifest, blob or list request as "not found or no access" (`Ok`) or as a
    /// failure (`Err`). This assumes that [the registry sent it](Self::is_from_registry) and that the password is
    /// right. `signed_in` says whether the request used the stored credentials.
    pub(crate) fn of_repository(&self, signed_in: bool, sent: Option<&Authorization>) -> Result<UpstreamMiss> {
        let answers_token = sent.is_some_and(|sent| !sent.is_password());
        let header = match &self.challenge {
            // For an unknown project, Harbor leaves the challenge empty.
            None if answers_token && (self.status.as_u16(), self.body.code()) == (401, Code::Unauthorized) => {
                Header::Challenge
            }
            Some(challenge) if challenge.is_invalid_token() => Header::InvalidToken,
            Some(_) if self.status == StatusCode::UNAUTHORIZED => Header::Challenge,
            _ if self.retry_after.is_some() => Header::RetryAfter,
            _ => Header::None,
        };
        self.as_miss(meaning::at_repository(self.status, self.body.code(), header, signed_in))
    }

    fn as_miss(&self, meaning: Meaning) -> Result<UpstreamMiss> {
        match meaning {
            Meaning::Miss(kind) => Ok(self.miss(kind)),
            Meaning::Fault => Err(self.fault()),
        }
    }

    /// The miss of this kind, if the response to a HEAD request looks like the one that the upstream has explained before.
    pub(crate) fn as_repeated(&self, kind: MissKind) -> Option<UpstreamMiss> {
        let is_same = match kind {
            MissKind::NotFound => is_missing(self.status) && self.retry_after.is_none(),
            MissKind::Forbidden => self.status == StatusCode::FORBIDDEN,
            MissKind::Denied | MissKind::TokenDenied => {
                self.may_refuse_password() && !self.challenge.as_ref().is_some_and(Challenge::is_invalid_token)
            }
        };

        // Without a body, only the headers can tell a registry from a firewall.
        let is_of_registry = self.has_api_version || self.is_json || self.challenge.is_some();
        (is_same && is_of_registry && !self.body.is_page).then(|| self.miss(kind))
    }

    /// Classifies the error response of a token endpoint as "not found or no access" (`Ok`) or as a failure (`Err`).
    /// This assumes that the password is right.
    pub(crate) fn of_token_endpoint(&self, signed_in: bool) -> Result<UpstreamMiss> {
        self.as_miss(meaning::at_token_endpoint(self.status, self.body.code(), signed_in))
    }

    /// Whether this response of a token endpoint rejects the sign-in with another status than 401 or 403. Chainguard
    /// answers an expired password with 400.
    pub(crate) fn is_other_rejection(&self) -> bool {
        let signed_in = true;
        let meaning = meaning::at_token_endpoint(self.status, self.body.code(), signed_in);
        meaning == Meaning::Miss(MissKind::Denied) && !self.may_refuse_password()
    }

    pub(crate) fn is_limit(&self) -> bool {
        meaning::is_limit(self.status, self.body.code())
    }

    /// Classifies the response to a request for `/v2/`. `Ok` means that a registry has answered, and holds its
    /// challenge if it sent one.
    pub(crate) fn of_root(self, sent_password: bool) -> Result<Option<Challenge>> {
        match (self.status, &self.challenge) {
            (StatusCode::UNAUTHORIZED, Some(Challenge::Bearer { .. })) => Ok(self.challenge),
            _ if sent_password && self.may_refuse_password() => Err(self.credentials_refused()),
            (StatusCode::UNAUTHORIZED, Some(_)) => Ok(self.challenge),
            // A 412 or 451 for `/v2/` is an ordinary fault and not a policy denial, because the request names no image.
            _ if !self.status.is_success() => Err(self.unexpected_status()),
            _ if self.body.is_page && !self.has_api_version => Err(web_page()),
            _ => Ok(None),
        }
    }

    /// Whether this error response evidently comes from the registry, and not from a proxy or firewall. If not, the
    /// caller must confirm with a request for `/v2/` that the registry is up.
    pub(crate) fn is_from_registry(&self) -> bool {
        match self.status {
            status if is_missing(status) => !self.body.is_page && (self.has_api_version || self.is_unknown()),
            status => self.is_impossible_name() || (status == StatusCode::UNAUTHORIZED && self.challenge.is_some()),
        }
    }

    /// Whether a wrong password may be the cause: a 401 or 403, unless it is a rate limit, or an HTML page without a
    /// challenge.
    pub(crate) fn may_refuse_password(&self) -> bool {
        matches!(self.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
            && (!self.body.is_page || self.challenge.is_some())
            && !self.is_limit()
    }

    /// Whether a registry or an object store says that it does not have the content. A bare 404 is not enough, because
    /// a firewall may have sent it.
    pub(crate) fn is_missing_object(&self) -> bool {
        self.status == StatusCode::NOT_FOUND && (self.is_unknown() || self.body.is_of_missing_object)
    }

    pub(crate) fn is_page(&self) -> bool {
        self.body.is_page
    }

    /// Whether the registry says that the name cannot exist there.
    fn is_impossible_name(&self) -> bool {
        self.status == StatusCode::BAD_REQUEST && (self.body.code() == Code::Invalid || self.is_unknown())
    }

    fn is_unknown(&self) -> bool {
        matches!(self.body.code(), Code::UnknownName | Code::UnknownContent)
    }

    /// Converts the response to an error. An explicit refusal, such as by a policy, keeps the upstream's code and
    /// message, which are sanitised for clients and logs.
    pub(crate) fn fault(&self) -> UpstreamFault {
        let status = match self.status {
            StatusCode::LOOP_DETECTED => self.status,
            status if is_policy_denial(status) => StatusCode::FORBIDDEN,
            _ => return self.unexpected_status(),
        };

        let body = if matches!(self.responder, Responder::RedirectTarget) { None } else { Some(&self.body) };
        let code = body.and_then(ErrorBody::printable_code).unwrap_or("DENIED").to_owned();
        let message = body
            .and_then(ErrorBody::printable_message)
            .unwrap_or_else(|| format!("the upstream responded with {}", self.status));
        UpstreamFault::Denied(Box::new(UpstreamDenial { status, code, message }))
    }
}

/// Whether `message` quotes a secret from the `Authorization` header `sent`. The secrets are the header's encoded
/// value, the password, and a user name that is long enough to be a token. A partial match is enough, because servers
/// truncate and escape what they quote.
fn repeats_credentials(message: &str, sent: &HeaderValue) -> bool {
    const COMPARED_BYTES: usize = 16;

    let Some((_, value)) = sent.to_str().ok().and_then(|header| header.split_once(' ')) else { return false };
    let pair = STANDARD.decode(value).ok().and_then(|pair| String::from_utf8(pair).ok()).map(Secret::new);
    let (username, password) = pair.as_ref().and_then(|pair| pair.expose().split_once(':')).unwrap_or_default();
    let token = if username.len() > limits::NAME_MAX { username } else { "" };

    let parts: HashSet<_> = message.as_bytes().windows(COMPARED_BYTES).collect();
    let is_quoted = |secret: &str| {
        message.contains(secret) || secret.as_bytes().windows(COMPARED_BYTES).any(|part| parts.contains(part))
    };

    let secrets = [value.trim_end_matches('='), password, token];
    secrets.into_iter().any(|secret| !secret.is_empty() && is_quoted(secret))
}

/// Fails if the headers of a successful response are those of a web page instead of the content.
pub(crate) fn check_content(headers: &HeaderMap) -> Result<()> {
    let is_html = header(headers, &CONTENT_TYPE).is_some_and(|text| text.starts_with("text/html"));
    if is_html && !headers.contains_key(DOCKER_CONTENT_DIGEST) { Err(web_page()) } else { Ok(()) }
}

pub(crate) fn web_page() -> UpstreamFault {
    UpstreamFault::bad_answer("received a web page instead of a registry response")
}

/// Whether the status may mean that access is denied. This includes 404, because some registries hide private content
/// from anonymous clients.
pub(crate) fn is_refusal(status: StatusCode) -> bool {
    matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) || is_missing(status) || is_policy_denial(status)
}

/// Whether the status says that the content does not exist.
pub(crate) fn is_missing(status: StatusCode) -> bool {
    matches!(status, StatusCode::NOT_FOUND | StatusCode::GONE)
}

/// Whether a status denies the content with a reason: a policy or a legal demand.
fn is_policy_denial(status: StatusCode) -> bool {
    matches!(status, StatusCode::PRECONDITION_FAILED | StatusCode::UNAVAILABLE_FOR_LEGAL_REASONS)
}

/// Whether this status from a redirect's target means only that the link is broken or expired, and says nothing about
/// the content.
pub(crate) fn is_broken_link(status: StatusCode) -> bool {
    let is_transient = matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS);
    status.is_client_error() && !is_transient && !is_policy_denial(status)
}

/// The body of an error response. Registries send the JSON of the distribution API:
/// `{"errors": [{"code", "message", "detail"}]}`. Proxies in front of a registry send one such object alone, text, or a
/// web page.
struct ErrorBody {
    codes: Vec<String>,
    message: String,
    is_page: bool,
    /// Whether the body has the `errors` array of the distribution API, which shows that a registry sent it. An error
    /// code outside that array may also come from a proxy.
    is_of_api: bool,
    /// Whether the body is the XML error of an object store that does not have the object.
    is_of_missing_object: bool,
}

impl ErrorBody {
    fn of(body: &[u8], content_type: &str) -> Self {
        let Ok(body) = serde_json::from_slice::<Value>(body) else {
            let text = String::from_utf8_lossy(body);
            let is_page = content_type.starts_with("text/html") || text.to_ascii_lowercase().contains("<html");
            let message = if content_type.starts_with("text/plain") { text.to_string() } else { String::new() };
            let is_of_missing_object = MISSING_OBJECT.iter().any(|code| text.contains(code));
            return Self { codes: Vec::new(), message, is_page, is_of_api: false, is_of_missing_object };
        };

        let errors = body["errors"].as_array().map_or(std::slice::from_ref(&body), Vec::as_slice);
        let text = |error: &Value| {
            let fields = ["message", "detail", "details", "error_description", "error"].into_iter();
            fields.filter_map(|name| error[name].as_str()).find(|text| !text.trim().is_empty()).map(str::to_owned)
        };
        let codes = errors.iter().filter_map(|error| error["code"].as_str().map(str::to_owned)).collect();
        Self {
            codes,
            message: errors.iter().find_map(text).unwrap_or_default(),
            is_page: false,
            is_of_api: body["errors"].is_array(),
            is_of_missing_object: false,
        }
    }

    fn code(&self) -> Code {
        if self.is_page { Code::Page } else { Code::of(&self.codes, &self.message, self.is_of_api) }
    }

    /// The first error code, if it looks like one.
    fn printable_code(&self) -> Option<&str> {
        const CODE_MAX: usize = 64;

        let code = self.codes.first()?;
        let is_word = code.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        (is_word && (1..=CODE_MAX).contains(&code.len())).then_some(code)
    }

    /// The message as one short line that is safe to print. `None` if it is empty.
    fn printable_message(&self) -> Option<String> {
        const MESSAGE_MAX: usize = 500;

        let message = self.message.trim();
        let printable = message.chars().map(|char| if is_deceptive(char) { ' ' } else { char });
        (!message.is_empty()).then(|| printable.take(MESSAGE_MAX).collect())
    }

    /// The code and the message, unless the message adds nothing to the status.
    fn explanation(&self, group: Option<GroupId>) -> Option<Box<Explanation>> {
        if self.is_page {
            return None;
        }

        let message = self.printable_message()?;
        if STOCK_MESSAGES.contains(&message.as_str()) {
            return None;
        }

        let text = match self.printable_code() {
            Some(code) if code.eq_ignore_ascii_case(&message.replace(' ', "_")) => return None,
            Some(code) => format!("{code}: {message}"),
            None => message,
        };
        Some(Box::new(Explanation::new(group, text)))
    }
}

/// Whether a failed HEAD request is inconclusive. Some registries do not support HEAD, and the reason of a refusal is
/// in the body, which HEAD does not have. The caller then sends a GET.
pub(crate) fn is_head_inconclusive(fault: &UpstreamFault) -> bool {
    match fault {
        UpstreamFault::Status { status, .. } => {
            status.is_client_error() && *status != StatusCode::NOT_FOUND || *status == StatusCode::NOT_IMPLEMENTED
        }
        UpstreamFault::Denied(_) => true,
        _ => false,
    }
}

/// `Retry-After` as seconds or as a date (RFC 9110 §10.2.3), at most [`limits::RATE_WINDOW_MAX`]. A date counts from the `Date` of the
/// response, because the clocks may differ.
pub(crate) fn retry_after(headers: &HeaderMap, now: Timestamp) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let wait = if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        text.parse().map_or(Duration::MAX, Duration::from_secs)
    } else {
        let retry_at = date(headers, &RETRY_AFTER)?;
        let sent_at = date(headers, &DATE).unwrap_or(now);
        retry_at.since(sent_at)
    };
    Some(wait.min(limits::RATE_WINDOW_MAX))
}

/// The value of a header that is a date (RFC 9110 §5.6.7).
pub(crate) fn date(headers: &HeaderMap, name: &HeaderName) -> Option<Timestamp> {
    let text = headers.get(name)?.to_str().ok()?;
    let date = httpdate::parse_http_date(text.trim()).ok()?;
    let since_epoch = date.duration_since(std::time::UNIX_EPOCH).ok()?;
    Some(Timestamp(0).after(since_epoch))
}

#[cfg(test)]
mod tests {
    use roadstead_base::limits::buffer_memory::BufferOwner;

    use super::*;

    #[test]
    fn a_part_of_long_credentials_counts_as_repeated() {
        let username = format!("eyJhbGciOiJSUzI1NiJ9.{}", "e".repeat(800));
        let pair = format!("{username}:{{\n  \"private_key\": \"MIIEvQIBADANBgkqhkiG9w0BAQEFAASC\"\n}}");
        let value = STANDARD.encode(pair);
        let sent = HeaderValue::from_str(&format!("Basic {value}")).unwrap();
        for part in [&username[..40], r#"{\n  \"private_key\": \"MIIEvQIBADANBgkqhki..."#, &value[1100..]] {
            assert!(repeats_credentials(&format!("blocked for {part}"), &sent), "{part}");
        }
        assert!(!repeats_credentials("blocked by a policy of the project", &sent));
    }

    #[tokio::test]
    async fn an_explanation_is_one_line_and_only_admins_see_that_of_an_unknown_server() {
        let group = GroupId(7);
        let of_registry = r#"{"errors":[{"code":"DENIED","message":"a\nb\u202ec\u001b"}]}"#;
        for (body, content_type, expected) in [
            (of_registry, "application/json", Some((Some(group), "DENIED: a b c "))),
            ("no such user", "text/plain", Some((None, "no such user"))),
            ("<html>no such user", "text/plain", None),
            (r#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown"}]}"#, "application/json", None),
        ] {
            let response = HttpResponse {
                status: StatusCode::INTERNAL_SERVER_ERROR,
                headers: HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(content_type))]),
                remote: None,
                certificate: None,
                body: Box::pin(futures::stream::iter([Ok(body.into())])),
            };
            let buffer = Buffer::new(&Default::default(), BufferOwner::Group(group));
            let deadline = Deadline::after(Duration::from_secs(60));

            let read =
                StatusResponse::read(response, Responder::Registry(group), None, buffer, &deadline, Timestamp(0));

            let expected = expected.map(|(group, text)| Explanation::new(group, text.to_owned()));
            assert_eq!(read.await.explanation.as_deref(), expected.as_ref(), "{body}");
        }
    }

    #[test]
    fn codes_and_messages_are_found_in_error_bodies_of_any_shape() {
        for (body, is_text, code, message) in [
            (r#"{"errors":[{"code":"BLOCKED","message":"by a policy"}]}"#, false, Some("BLOCKED"), "by a policy"),
            (r#"{"errors":[{"message":"","detail":"by a policy"}]}"#, false, None, "by a policy"),
            (r#"{"errors":[{"code":"DENIED","detail":{"a":1}}]}"#, false, Some("DENIED"), ""),
            (r#"{"message":"by a policy"}"#, false, None, "by a policy"),
            (r#"{"code":"BLOCKED","error":"by a policy"}"#, false, Some("BLOCKED"), "by a policy"),
            ("by a policy", true, None, "by a policy"),
            ("<html>by a policy", false, None, ""),
            ("[7]", false, None, ""),
        ] {
            let parsed = ErrorBody::of(body.as_bytes(), if is_text { "text/plain" } else { "" });
            assert_eq!((parsed.codes.first().map(String::as_str), &*parsed.message), (code, message), "{body}");
        }
    }
}

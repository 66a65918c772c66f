//! Error responses of pulls: status, OCI error body and headers. Only this module renders errors.
//!
//! Messages name the requested content and a remedy. Upstream hosts, object paths and causes appear only in the log.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use http::header::{ALLOW, CONTENT_RANGE, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderName, HeaderValue, StatusCode};
use roadstead_access::authentication::challenge::ChallengeReason;
use roadstead_access::authorization::{CheckProgress, Denial, FirstUse};
use roadstead_api::unknown_host;
use roadstead_base::telemetry::steps;
use roadstead_cache::fetch::error::FetchError;
use roadstead_cache::first_use::{NotCreated, NotServed};
use roadstead_proto::configuration::label::Label;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::error::ErrorCode;
use roadstead_proto::image::name::NameError;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::limits;
use roadstead_proto::records::story::{Cause, Step};
use roadstead_proto::text::{shell_word, span};
use roadstead_upstream::error::{UpstreamDenial, UpstreamFault};
use serde::Serialize;

use super::range::PARTS_MAX;
use super::route::RouteError;
use crate::status_line;

/// Why a pull failed.
#[derive(Debug)]
pub(super) enum PullError {
    Route(RouteError),
    /// Credentials are missing, invalid, or not valid for this image. The challenge names the token endpoint.
    SignIn {
        reason: ChallengeReason,
        challenge: String,
        /// Whether the client is an enforcing runner, whose token `docker login` cannot change.
        is_runner: bool,
        /// The client's name, if it is a CI job that its provider confirms but no sign-in rule allows.
        job_without_rule: Option<String>,
    },
    /// The identity provider is unreachable.
    IdentityUnavailable,
    /// The client's token cannot be trusted: this gateway has been cut off from the metadata for so long that it may
    /// have missed a revocation.
    Disconnected,
    UnknownRegistry,
    /// The image name begins with a host, such as `quay.io/`, that no upstream serves. The text identifies the registry
    /// in the suggested command.
    UnknownHost(Namespace, String, Option<Box<NoUpstream>>),
    /// No upstream serves the host in the `ns` query parameter, which containerd sends to mirrors.
    UnknownNamespace {
        registry_id: RegistryId,
        registry: Arc<Label>,
        namespace: Namespace,
        has_path: bool,
        reason: Option<Box<NoUpstream>>,
    },
    /// The host needs an automatic upstream. A client gets this only if that has just been removed again.
    FirstUse(Box<FirstUse>),
    /// A rule denies the image.
    Denied {
        name: String,
        denial: Arc<Denial>,
    },
    /// The content could not be fetched. `name` is the requested image, and `hints` suggest corrections to the user.
    Fetch {
        content: RequestedContent,
        name: String,
        hints: Box<[Hint]>,
        /// The upstream's `stale_if_error`, if the tag is stored but older than that allows.
        stale_limit: Option<Duration>,
        error: FetchError,
    },
    /// The last upstream answered 404, but the response looks as if it came from a proxy in front of the registry. The
    /// content may therefore exist, so the client gets a 404 with `Retry-After`.
    UnprovenNotFound {
        content: RequestedContent,
        name: String,
        error: FetchError,
    },
    Range {
        size: u64,
    },
    /// The client has reached its limit of unfinished requests.
    TooManyRequests,
    /// The request has already passed through this cluster, so one of the upstreams leads back to it.
    Loop,
    Direct(DirectError),
}

/// Why a registry that creates upstreams has created none for a host.
#[derive(Debug)]
pub(super) struct NoUpstream {
    pub(super) reason: NotCreated,
    pub(super) message: String,
    /// Whether the client is told that the origin has denied access, and not only that the image was not found.
    pub(super) reports_denied_access: bool,
}

/// Why a request of a runner with a direct entry is not redirected, or not yet.
#[derive(Debug)]
pub(super) enum DirectError {
    /// The first entry does not serve the request, and the direct entry will redirect it.
    Continued {
        /// Whether the request is for the manifest of an image, and not for a layer or a signature.
        is_image: bool,
    },
    /// The ticket is missing, or belongs to no valid token.
    Ticket,
    NoHost,
    PushWithoutHost,
    /// The image is Roadstead's to serve.
    Declined,
    /// A refusal for a client that has to go on as if the content did not exist.
    Withheld(Arc<Denial>),
}

impl From<DirectError> for PullError {
    fn from(error: DirectError) -> Self {
        Self::Direct(error)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestedContent {
    Manifest,
    Blob,
    Tags,
    Referrers,
}

/// The error codes of the distribution specification ("Error Codes"), plus some more specific codes of its reference
/// implementation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum OciCode {
    BlobUnknown,
    Denied,
    DigestInvalid,
    ManifestUnknown,
    NameInvalid,
    NameUnknown,
    PaginationNumberInvalid,
    RangeInvalid,
    Toomanyrequests,
    Unauthorized,
    Unavailable,
    Unsupported,
    /// An error code that an upstream has sent, passed on unchanged.
    #[serde(untagged)]
    Upstream(String),
}

struct ErrorResponse {
    status: StatusCode,
    code: OciCode,
    message: String,
    /// A shorter message for the status line, which has little room. Clients print the image's name themselves.
    summary: Option<String>,
    header: Option<(HeaderName, String)>,
}

impl ErrorResponse {
    fn plain(status: StatusCode, code: OciCode, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into(), summary: None, header: None }
    }

    fn with_summary(self, summary: impl Into<String>) -> Self {
        Self { summary: Some(summary.into()), ..self }
    }

    fn with_header(self, name: HeaderName, value: impl Into<String>) -> Self {
        Self { header: Some((name, value.into())), ..self }
    }

    /// Adds `Retry-After`, with the default if `delay` is `None`. It is rounded up, so that a client does not come back
    /// before a pause has ended.
    fn retry_after(self, delay: Option<Duration>) -> Self {
        let seconds = delay.unwrap_or(limits::RETRY_AFTER_DEFAULT).as_millis().div_ceil(1000).max(1);
        self.with_header(RETRY_AFTER, seconds.to_string())
    }
}

#[derive(Serialize)]
struct OciErrorBody<'a> {
    errors: [OciError<'a>; 1],
}

#[derive(Serialize)]
struct OciError<'a> {
    code: OciCode,
    message: &'a str,
}

/// A possible reason why an image was not found.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Hint {
    /// A mistake in the name or the configuration that explains the outcome.
    Correction(String),
    /// An upstream was not asked, although others were. This is normal for most names.
    SkippedUpstream(String),
    MayBePrivate,
    /// The origin that the client has named denies access to the repository.
    AccessDenied,
    /// An index of the repository lists the manifest.
    Listed,
}

impl Hint {
    fn text(&self) -> &str {
        match self {
            Self::Correction(text) | Self::SkippedUpstream(text) => text,
            Self::Listed => "an index lists this manifest, so the upstream may have deleted it",
            Self::AccessDenied => {
                "the image is private or does not exist: ask an admin for an upstream whose account can read it"
            }
            Self::MayBePrivate => {
                "it may have been removed, or its name may be wrong; if the image is private, check that its upstream \
                 has an account that can read it, because Roadstead does not use the job's own login"
            }
        }
    }
}

impl PullError {
    /// Whether the pull might succeed with other credentials, or without any.
    pub(super) fn is_about_credentials(&self) -> bool {
        matches!(self, Self::SignIn { .. } | Self::IdentityUnavailable | Self::Disconnected)
    }

    /// Describes the error for the diagnostic record of the failed pull, which `roadstead why` shows.
    pub(super) fn step(&self) -> Step {
        let cause = match self {
            Self::Denied { denial, .. } if denial.is_pending() => {
                return Step::failure(Cause::CheckPending, format!("The image is held: {denial}."));
            }
            Self::Denied { denial, .. } => return steps::denied(denial).with_upstream(denial.upstream_name()),
            Self::Fetch { error, .. } | Self::UnprovenNotFound { error, .. } => return error.step(),
            Self::SignIn { reason, .. } => {
                return Step::failure(Cause::SignIn, format!("The request is refused: {}.", reason.as_str()));
            }
            Self::IdentityUnavailable | Self::Disconnected => Cause::Gateway,
            Self::TooManyRequests => Cause::Overload,
            _ => Cause::InvalidRequest,
        };
        Step::failure(cause, format!("The request is refused: {}.", describe(self).message))
    }

    /// The reason for the failure, as written to the audit log. `None` if the status code says enough.
    pub(super) fn cause(&self) -> Option<String> {
        match self {
            Self::Fetch { error, .. } | Self::UnprovenNotFound { error, .. } => Some(error.cause()),
            Self::Denied { denial, .. } => Some(denial.to_string()),
            Self::UnknownHost(_, _, Some(reason)) | Self::UnknownNamespace { reason: Some(reason), .. } => {
                Some(reason.message.clone())
            }
            Self::UnknownNamespace { namespace, has_path, .. } => {
                let suffix = if *has_path { "" } else { ", and the request path has no registry prefix" };
                Some(format!("the registry has no upstream for {namespace}{suffix}"))
            }
            _ => None,
        }
    }
}

/// The response to a failed pull. The message includes the request id, because most clients show no headers.
pub(super) fn render(error: &PullError, id: &HeaderValue) -> Response {
    let ErrorResponse { status, code, message, summary, header } = describe(error);
    let id = id.to_str().unwrap_or("-");
    let body = OciErrorBody { errors: [OciError { code, message: &format!("{message} (request {id})") }] };
    let body = serde_json::to_vec(&body).unwrap_or_default();

    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    status_line::explain(&mut response, &summary.unwrap_or(message), id);

    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let Some((name, value)) = header
        && let Ok(value) = HeaderValue::from_str(&value)
    {
        response.headers_mut().insert(name, value);
    }
    response
}

fn describe(error: &PullError) -> ErrorResponse {
    let name_unknown = |message: &str| ErrorResponse::plain(StatusCode::NOT_FOUND, OciCode::NameUnknown, message);
    let unavailable = |message| {
        ErrorResponse::plain(StatusCode::SERVICE_UNAVAILABLE, OciCode::Unavailable, message).retry_after(None)
    };

    match error {
        PullError::Route(error) => describe_route_error(error),
        PullError::Direct(error) => describe_direct_error(error),
        PullError::SignIn { challenge, job_without_rule: Some(_), .. } => ErrorResponse::plain(
            StatusCode::UNAUTHORIZED,
            OciCode::Unauthorized,
            "no rule allows this CI job: ask an admin to allow its project with `roadstead sign-in create`",
        )
        .with_header(WWW_AUTHENTICATE, challenge),
        PullError::SignIn { reason, challenge, is_runner: true, .. } => ErrorResponse::plain(
            StatusCode::UNAUTHORIZED,
            OciCode::Unauthorized,
            match reason {
                ChallengeReason::InsufficientScope => reason.as_str(),
                _ => {
                    "this runner's token is missing or no longer valid: run `roadstead client-config install` with \
                     the current token"
                }
            },
        )
        .with_header(WWW_AUTHENTICATE, challenge),
        PullError::SignIn { reason: reason @ ChallengeReason::UsesAccount, challenge, .. } => ErrorResponse::plain(
            StatusCode::UNAUTHORIZED,
            OciCode::Unauthorized,
            format!("{}: run `roadstead login` or `docker login`", reason.as_str()),
        )
        .with_header(WWW_AUTHENTICATE, challenge),
        PullError::SignIn { reason, challenge, is_runner: false, .. } => ErrorResponse::plain(
            StatusCode::UNAUTHORIZED,
            OciCode::Unauthorized,
            format!(
                "{}: run `docker login` with any user name, and a Roadstead token or the token of a CI job as the \
                 password",
                reason.as_str()
            ),
        )
        .with_header(WWW_AUTHENTICATE, challenge),
        PullError::IdentityUnavailable => unavailable(
            "the CI system that issued this token is unreachable, so the token cannot be verified: try again later",
        ),
        PullError::Disconnected => unavailable(
            "this gateway has been disconnected from the metadata nodes for too long to verify tokens, which may \
             have been revoked: see `roadstead cluster status`",
        ),
        PullError::TooManyRequests => ErrorResponse::plain(
            StatusCode::TOO_MANY_REQUESTS,
            OciCode::Toomanyrequests,
            "this client has too many unfinished requests at this gateway: wait for some to finish, or ask the \
             operator to raise requests_per_client",
        )
        .retry_after(None),
        PullError::Loop => ErrorResponse::plain(
            StatusCode::LOOP_DETECTED,
            OciCode::Unsupported,
            "this request has already passed through this Roadstead, because an upstream leads back to it: remove \
             that upstream, or change its URL",
        ),
        PullError::UnknownRegistry => name_unknown(
            "the virtual registry does not exist, or the token has no access to it: check its prefix with `roadstead \
             registry list`, or check the mirror_registry setting if the name has no prefix",
        ),
        PullError::UnknownHost(_, _, Some(reason)) | PullError::UnknownNamespace { reason: Some(reason), .. } => {
            describe_no_upstream(reason)
        }
        PullError::FirstUse(_) => unavailable("the upstream for this host has just been removed: try again"),
        PullError::UnknownHost(host, registry, None) => name_unknown(&unknown_host(host, registry)),
        PullError::UnknownNamespace { namespace, .. } => name_unknown(&format!(
            "the registry has no upstream for {namespace}: link or add an upstream with its address, \
             or mark a mirror of it with `--stands-for {}`",
            shell_word(namespace)
        )),
        PullError::Range { size } => ErrorResponse::plain(
            StatusCode::RANGE_NOT_SATISFIABLE,
            OciCode::RangeInvalid,
            format!(
                "the Range header is malformed, has overlapping ranges or more than {PARTS_MAX} ranges, or lies \
                 outside the content's {size} bytes"
            ),
        )
        .with_header(CONTENT_RANGE, format!("bytes */{size}")),
        // 429 is the only status for which both containerd and podman repeat a request for a manifest.
        PullError::Denied { name, denial } if is_being_checked(denial) => ErrorResponse::plain(
            StatusCode::TOO_MANY_REQUESTS,
            OciCode::Toomanyrequests,
            format!("{name} is not available yet: {denial}"),
        )
        .with_summary(denial.summary())
        .retry_after(Some(Duration::from_secs(1))),
        PullError::Denied { name, denial } => {
            ErrorResponse::plain(StatusCode::FORBIDDEN, OciCode::Denied, format!("{name} may not be pulled: {denial}"))
                .with_summary(denial.summary())
        }
        PullError::UnprovenNotFound { content, name, error } => {
            let message = format!(
                "{name} may exist: {error}, but the response looks like it came from a proxy or a registry under \
                 maintenance; try again"
            );
            // `Retry-After` marks the 404 as doubtful. Another Roadstead that uses this one as its upstream then treats
            // it as a failure, and not as "not found".
            ErrorResponse { message, ..describe_not_found(*content, name, None, &FetchError::NotFound) }
                .retry_after(None)
        }
        // Docker and containerd print the status line of a 403, but only "not found" for a 404.
        PullError::Fetch { name, hints, .. } if hints.contains(&Hint::AccessDenied) => {
            let hints: Vec<&str> = hints.iter().filter(|hint| **hint != Hint::AccessDenied).map(Hint::text).collect();
            let message = format!("the upstream denies access to {name}, or does not have it; {}", hints.join("; "));
            ErrorResponse::plain(StatusCode::FORBIDDEN, OciCode::Denied, message)
                .with_summary(Hint::AccessDenied.text())
        }
        PullError::Fetch { content, name, hints, stale_limit, error } => {
            let hints: Vec<&str> = hints.iter().map(Hint::text).collect();
            let hint = (!hints.is_empty()).then(|| hints.join("; "));
            describe_fetch_error(*content, name, hint.as_deref(), *stale_limit, error)
        }
    }
}

fn is_being_checked(denial: &Denial) -> bool {
    denial.unchecked().is_some_and(|unchecked| unchecked.progress == CheckProgress::InProgress)
}

fn describe_direct_error(error: &DirectError) -> ErrorResponse {
    let not_found = |message: &str| ErrorResponse::plain(StatusCode::NOT_FOUND, OciCode::NameUnknown, message);
    let forbidden = |message: &str| ErrorResponse::plain(StatusCode::FORBIDDEN, OciCode::Denied, message);

    match error {
        // An engine prints this only if the origin fails too. It would report a 404 as "not found", whatever the cause is.
        DirectError::Continued { is_image: true } => forbidden(
            "only a direct pull can get this image; if that has failed, check the name and the job's login for the registry",
        ),
        DirectError::Continued { is_image: false } => not_found("only a direct pull can get this content"),
        DirectError::Ticket => forbidden(
            "this runner's token is missing or no longer valid: run `roadstead client-config install` with the current token",
        ),
        DirectError::NoHost => not_found("the request names no valid origin in its parameter ns"),
        DirectError::PushWithoutHost => ErrorResponse::plain(
            StatusCode::METHOD_NOT_ALLOWED,
            OciCode::Unsupported,
            "to push to this host, run `roadstead client-config install docker --include HOST` on this runner",
        )
        .with_header(ALLOW, "GET, HEAD"),
        DirectError::Declined => not_found(
            "only images that Roadstead may not read are redirected to their origin, and this is not known to be one",
        ),
        DirectError::Withheld(denial) => not_found(&denial.to_string()).with_summary(denial.summary()),
    }
}

fn describe_no_upstream(NoUpstream { reason, message, reports_denied_access }: &NoUpstream) -> ErrorResponse {
    let response = |status, code| ErrorResponse::plain(status, code, message).with_summary(reason.to_string());
    let too_many = || response(StatusCode::TOO_MANY_REQUESTS, OciCode::Toomanyrequests);

    match reason {
        NotCreated::TooManyAttempts => too_many().retry_after(None),
        NotCreated::NotStored => response(StatusCode::SERVICE_UNAVAILABLE, OciCode::Unavailable).retry_after(None),
        NotCreated::NotServed(NotServed::Fault(fault)) => match fault.code() {
            ErrorCode::ResourceExhausted => too_many().retry_after(fault.retry_after()),
            ErrorCode::PermissionDenied => response(StatusCode::FORBIDDEN, OciCode::Denied),
            ErrorCode::DeadlineExceeded => response(StatusCode::GATEWAY_TIMEOUT, OciCode::Unavailable),
            _ => response(StatusCode::BAD_GATEWAY, OciCode::Unavailable).retry_after(fault.retry_after()),
        },
        NotCreated::NotServed(NotServed::Unreachable | NotServed::Untrusted(_) | NotServed::NoRegistry) => {
            response(StatusCode::BAD_GATEWAY, OciCode::Unavailable).retry_after(None)
        }
        // `Retry-After` marks the 404 as doubtful, as it does for a host that has an upstream.
        NotCreated::NotServed(NotServed::UnprovenNotFound) => {
            response(StatusCode::NOT_FOUND, OciCode::NameUnknown).retry_after(None)
        }
        // Docker and containerd print the status line of a 403, but only "not found" for a 404.
        NotCreated::NotServed(NotServed::Refused) | NotCreated::Limit(_) if *reports_denied_access => {
            response(StatusCode::FORBIDDEN, OciCode::Denied)
        }
        _ => response(StatusCode::NOT_FOUND, OciCode::NameUnknown),
    }
}

fn describe_route_error(error: &RouteError) -> ErrorResponse {
    match error {
        RouteError::Method => ErrorResponse::plain(
            StatusCode::METHOD_NOT_ALLOWED,
            OciCode::Unsupported,
            "Roadstead is a pull-through cache and does not accept pushes: push to the upstream registry",
        )
        .with_header(ALLOW, "GET, HEAD"),
        RouteError::TooLong => ErrorResponse::plain(
            StatusCode::URI_TOO_LONG,
            OciCode::NameInvalid,
            format!("the path is longer than {} characters", limits::REQUEST_TARGET_MAX),
        ),
        RouteError::Unknown => ErrorResponse::plain(
            StatusCode::NOT_FOUND,
            OciCode::Unsupported,
            "unknown path: pull images from <host>/<prefix>/<image>; `roadstead registry list` shows the prefixes",
        ),
        RouteError::Namespace(error) => {
            ErrorResponse::plain(StatusCode::BAD_REQUEST, OciCode::NameInvalid, format!("ns {error}"))
        }
        RouteError::Limit => ErrorResponse::plain(
            StatusCode::BAD_REQUEST,
            OciCode::PaginationNumberInvalid,
            "the parameter n must be a non-negative integer, the maximum number of entries",
        ),
        RouteError::Name(error) => {
            let (status, code) = match error {
                NameError::Repository => (StatusCode::BAD_REQUEST, OciCode::NameInvalid),
                // A malformed tag gets 404 and not 400: no manifest can have such a tag, and the OCI conformance suite
                // expects this status.
                NameError::Tag => (StatusCode::NOT_FOUND, OciCode::ManifestUnknown),
                NameError::Digest(_) => (StatusCode::BAD_REQUEST, OciCode::DigestInvalid),
            };
            ErrorResponse::plain(status, code, error.to_string())
        }
    }
}

impl RequestedContent {
    /// The words that precede the image's name in a message.
    fn label(self) -> &'static str {
        match self {
            Self::Manifest => "manifest",
            Self::Blob => "blob",
            Self::Tags => "the tags of",
            Self::Referrers => "the referrers of",
        }
    }

    fn not_found_code(self) -> OciCode {
        match self {
            Self::Manifest | Self::Referrers => OciCode::ManifestUnknown,
            Self::Blob => OciCode::BlobUnknown,
            Self::Tags => OciCode::NameUnknown,
        }
    }
}

fn describe_not_found(content: RequestedContent, name: &str, hint: Option<&str>, error: &FetchError) -> ErrorResponse {
    let label = content.label();
    let message = match error {
        FetchError::Deleted { .. } => {
            format!("{label} {name}: {error}{}", hint.map(|hint| format!("; {hint}")).unwrap_or_default())
        }
        FetchError::Withdrawn { .. } => format!(
            "{label} {name}: {error}; if the image has moved to another upstream, delete this upstream's cache entries \
             with `roadstead image delete`"
        ),
        _ => {
            let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
            format!("no upstream in this registry has {label} {name}{hint}")
        }
    };
    ErrorResponse::plain(StatusCode::NOT_FOUND, content.not_found_code(), message)
}

fn describe_fetch_error(
    content: RequestedContent,
    name: &str,
    hint: Option<&str>,
    stale_limit: Option<Duration>,
    error: &FetchError,
) -> ErrorResponse {
    let label = content.label();
    let failed = |status, code, reason: &str| {
        ErrorResponse::plain(status, code, format!("{label} {name}: {reason}"))
            .with_summary(reason)
            .retry_after(error.retry_after())
    };

    if let Some(UpstreamDenial { status, code, message }) = error.denial() {
        let upstream = match error {
            FetchError::Upstream { upstream, .. } if *status == StatusCode::LOOP_DETECTED => {
                format!("upstream `{upstream}`")
            }
            _ => "its upstream registry".to_owned(),
        };
        let refusal = format!("was refused by {upstream}: {message}");
        return ErrorResponse::plain(*status, OciCode::Upstream(code.clone()), format!("{label} {name} {refusal}"))
            .with_summary(format!("the image {refusal}"));
    }

    if let FetchError::Upstream { upstream, fault: UpstreamFault::QueueFull } = error {
        let reason =
            format!("too many requests are waiting for upstream `{upstream}`; try again after the time in Retry-After");
        return failed(StatusCode::SERVICE_UNAVAILABLE, OciCode::Unavailable, &reason);
    }

    if matches!(
        error,
        FetchError::FactsUnavailable
            | FetchError::TooManyDigests(_)
            | FetchError::SourceGone { .. }
            | FetchError::SourceUnreadable
    ) {
        return failed(StatusCode::SERVICE_UNAVAILABLE, OciCode::Unavailable, &error.to_string());
    }

    if matches!(error, FetchError::LimitReserved { .. }) {
        return failed(StatusCode::TOO_MANY_REQUESTS, OciCode::Toomanyrequests, &error.to_string());
    }

    if error.is_lasting_rejection() {
        return failed(StatusCode::BAD_GATEWAY, OciCode::Unavailable, &error.to_string());
    }

    if let FetchError::Upstream { fault: fault @ UpstreamFault::ForeignRealm(_), .. } = error {
        return failed(StatusCode::BAD_GATEWAY, OciCode::Unavailable, &format!("an upstream failed: {fault}"));
    }

    let no_copy = match stale_limit {
        Some(limit) => format!("the cached copy is older than stale_if_error ({}) allows", span(limit.as_secs())),
        None => "there is no cached copy".to_owned(),
    };
    match error.code() {
        ErrorCode::NotFound => describe_not_found(content, name, hint, error),
        ErrorCode::ResourceExhausted => failed(
            StatusCode::TOO_MANY_REQUESTS,
            OciCode::Toomanyrequests,
            &format!("an upstream's rate limit was reached, and {no_copy}; try again after the time in Retry-After"),
        ),
        ErrorCode::DeadlineExceeded => failed(
            StatusCode::GATEWAY_TIMEOUT,
            OciCode::Unavailable,
            &format!("an upstream did not respond in time, and {no_copy}; try again"),
        ),
        ErrorCode::Unavailable if error.is_upstreams() => failed(
            StatusCode::BAD_GATEWAY,
            OciCode::Unavailable,
            &format!("an upstream is unavailable, and {no_copy}; `roadstead why` shows the cause for this request id"),
        ),
        _ => failed(StatusCode::SERVICE_UNAVAILABLE, OciCode::Unavailable, "the download failed; try again"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response_to(fault: UpstreamFault) -> ErrorResponse {
        let error = FetchError::Upstream { upstream: "secret-host".into(), fault };
        describe(&PullError::Fetch {
            content: RequestedContent::Manifest,
            name: "a:b".into(),
            hints: Box::default(),
            stale_limit: None,
            error,
        })
    }

    #[test]
    fn faults_determine_the_status_and_messages_reveal_no_hosts() {
        let limited = UpstreamFault::of_status(StatusCode::TOO_MANY_REQUESTS, Some(Duration::from_secs(17)));
        let bad = UpstreamFault::of_status(StatusCode::INTERNAL_SERVER_ERROR, None);
        for (fault, status, retry) in [
            (limited, 429, "17"),
            (bad, 502, "5"),
            (UpstreamFault::timeout(Duration::from_secs(1)), 504, "5"),
            (UpstreamFault::Connection("to 10.0.0.1 refused".into()), 502, "5"),
            (UpstreamFault::CredentialsRefused(StatusCode::UNAUTHORIZED, None), 502, "5"),
        ] {
            let response = response_to(fault.clone());
            assert_eq!(response.status.as_u16(), status, "{fault}");
            assert_eq!(response.header, Some((RETRY_AFTER, retry.to_owned())), "{fault}");
            assert!(!response.message.contains("secret-host") && !response.message.contains("10.0.0.1"), "{fault}");
        }
    }

    #[test]
    fn a_full_queue_is_no_fault_of_the_upstream() {
        let error = FetchError::Upstream { upstream: "hub".into(), fault: UpstreamFault::QueueFull };
        assert!(!error.is_upstreams());
        let response = response_to(UpstreamFault::QueueFull);
        assert_eq!((response.status.as_u16(), response.header), (503, Some((RETRY_AFTER, "5".to_owned()))));
        assert!(response.message.contains("too many requests are waiting for upstream"), "{}", response.message);
    }

    #[test]
    fn a_missing_manifest_is_named_with_a_hint() {
        let error = PullError::Fetch {
            stale_limit: None,
            content: RequestedContent::Manifest,
            name: "alpine:3".into(),
            hints: [Hint::Correction("did you mean library/alpine?".into())].into(),
            error: FetchError::NotFound,
        };
        let response = describe(&error);
        assert_eq!(response.status, StatusCode::NOT_FOUND);
        assert_eq!(response.code, OciCode::ManifestUnknown);
        assert!(response.message.contains("alpine:3") && response.message.contains("library/alpine"));
    }
}

//! Results of upstream requests other than the content: misses and faults.
//!
//! The two are never mixed. After a miss ("not here"), the lookup asks the next upstream. A fault stops the lookup,
//! because a later upstream could serve another image of the same name.

use std::time::Duration;

use http::StatusCode;
use roadstead_base::http_exchange::{ConnectionError, ConnectionErrorKind, ExchangeError};
use roadstead_base::limits::buffer_memory::BuffersFull;
use roadstead_base::telemetry::steps;
use roadstead_proto::error::ErrorCode;
use roadstead_proto::records::story::{Cause, Explanation, Step};

/// The upstream responded that it does not have the content, or denied this gateway access to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpstreamMiss {
    pub kind: MissKind,
    pub explanation: Option<Box<Explanation>>,
}

/// How an upstream has said that it will not deliver the content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissKind {
    /// The upstream responded with 404 Not Found or 410 Gone.
    NotFound,
    /// 401 or 403 from the registry, although the token endpoint gave a token (or anonymous access was tried).
    Denied,
    /// The token endpoint refused an anonymous pull of this repository.
    TokenDenied,
    /// The registry accepted the stored credentials, but answered 403 with the code `DENIED` or `FORBIDDEN`. Many
    /// registries answer like this for a repository that does not exist, so the next upstream is asked. A cached copy
    /// of the image is no longer served.
    Forbidden,
}

impl MissKind {
    /// Whether the upstream has asked for other credentials, and so has said nothing about the content.
    pub fn is_rejection(self) -> bool {
        matches!(self, Self::Denied | Self::TokenDenied)
    }

    /// Label in metrics and logs.
    pub fn reason(self) -> &'static str {
        match self {
            Self::NotFound => "not_found",
            Self::Denied => "denied",
            Self::TokenDenied => "token_denied",
            Self::Forbidden => "forbidden",
        }
    }
}

impl UpstreamMiss {
    /// "Not found", without an explanation from the upstream.
    pub const NOT_FOUND: Self = Self { kind: MissKind::NotFound, explanation: None };

    /// Describes this "not found" or "no access" response as an entry for the trace of a pull.
    pub fn step(&self, upstream: &str) -> Step {
        let step = if self.kind == MissKind::NotFound { steps::not_here(upstream) } else { steps::no_access(upstream) };
        step.with_explanation(self.explanation.as_deref())
    }
}

/// An upstream's explicit refusal of an image, passed on to the client. The cause is a policy (412), a legal demand
/// (451), an unsupported format, or a request loop back to this Roadstead (508). It is a final answer and no outage: no
/// other upstream is asked, and no cached copy is served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpstreamDenial {
    /// The HTTP status that the pulling client receives.
    pub status: StatusCode,
    /// The error code for the client: one from the distribution specification ("Error Codes"), or a custom code of the
    /// upstream.
    pub code: String,
    pub message: String,
}

/// The upstream gave no usable answer. Nothing may be concluded about the image.
///
/// `Display` is for clients and maintainers: it names no host and no address, and does not tell a closed port from an open one.
/// Only [`detail`](Self::detail), for the log and for admins, has the cause and the upstream's [`Explanation`].
/// `why`, `status`, connection tests and the audit log all take their wording from these two.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UpstreamFault {
    /// The connection failed or broke.
    #[error("did not respond; {ASK_ADMIN}")]
    Connection(ConnectionError),
    /// The network policy forbids the address of the upstream, or the address of its redirect or token realm.
    #[error("did not respond; {ASK_ADMIN}")]
    ForbiddenAddress(String),
    /// No response in time.
    #[error("did not respond; {ASK_ADMIN}")]
    Timeout(String),
    /// The upstream responded with 429 Too Many Requests, or has named a rate limit in another refusal.
    #[error("responded with {status}{}", if .status.as_u16() == 429 { "" } else { " because of a rate limit" })]
    RateLimited {
        status: StatusCode,
        scope: LimitScope,
        /// The wait from `Retry-After`.
        retry_after: Option<Duration>,
        explanation: Option<Box<Explanation>>,
    },
    /// 5xx, or an unexpected status.
    #[error("responded with {status}")]
    Status {
        status: StatusCode,
        /// The wait from `Retry-After`.
        retry_after: Option<Duration>,
        explanation: Option<Box<Explanation>>,
    },
    /// The upstream refused its stored credentials.
    #[error("refused the stored credentials ({0})")]
    CredentialsRefused(StatusCode, Option<Box<Explanation>>),
    /// The stored credentials cannot be decrypted.
    #[error("the stored credentials cannot be decrypted; {ASK_ADMIN}")]
    CredentialsSealed(String),
    /// The password has expired, and no new one could be obtained from the cloud provider or the password file.
    #[error("its credentials cannot be renewed: {0}")]
    NotRenewed(String),
    /// The token realm is on a host that must not get the credentials.
    #[error("its token endpoint {FOREIGN_REALM}; see the gateway's log for the host")]
    ForeignRealm(String),
    /// The registry redirected the request, but the target did not deliver the content: the signed link has expired, or
    /// a firewall answered instead. The fields are the target's status and its host.
    #[error("the redirect target responded with {0}")]
    RedirectTarget(StatusCode, String),
    /// A redirect that the gateway does not follow.
    #[error("its redirect was not followed; {ASK_ADMIN}")]
    Redirect(String),
    /// The response violates the protocol.
    #[error("sent an invalid response; {ASK_ADMIN}")]
    BadAnswer(String),
    /// The content does not match its digest or its size.
    #[error("sent damaged content; {ASK_ADMIN}")]
    Damaged(String),
    /// The response was not read to its end, because the memory for buffers is used up.
    #[error(transparent)]
    Full(#[from] BuffersFull),
    /// No request was sent: it waited too long in this gateway's queue for the upstream.
    #[error("too many requests are already waiting for the upstream at this gateway")]
    QueueFull,
    /// The upstream refuses the image and gives a reason.
    #[error("denied the image: {}: {}", .0.code, .0.message)]
    Denied(Box<UpstreamDenial>),
    /// No request was sent: the upstream has asked for a pause of such requests, or has rejected its password.
    #[error("requests are paused after an earlier fault: {fault}")]
    Paused {
        /// The earlier failure that caused the pause.
        fault: Box<UpstreamFault>,
        /// The time until such requests are allowed again.
        retry_in: Duration,
    },
}

/// Which requests a 429 pauses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitScope {
    /// Those of the same kind for the same namespace, at this gateway. The response was for one repository, and the
    /// registry may well serve others.
    Namespace,
    /// Those for new tokens, at all gateways. The response came from the token endpoint.
    Tokens,
}

/// The result of work that an upstream can make fail.
pub type Result<T, E = UpstreamFault> = std::result::Result<T, E>;

const ASK_ADMIN: &str = "an admin can see the cause with `roadstead why` or `roadstead status`";
const FOREIGN_REALM: &str = "is on another domain or lacks HTTPS, so the credentials were not sent; to allow a host \
                             on another domain, set the upstream's `token_host` (--token-host)";

impl UpstreamFault {
    pub fn timeout(waited: Duration) -> Self {
        transport_fault(ExchangeError::timeout(waited))
    }

    pub(crate) fn bad_answer(cause: &str) -> Self {
        Self::BadAnswer(cause.to_owned())
    }

    /// The fault of a registry that redirects to `host`, which then asks for credentials.
    pub(crate) fn moved_to(host: &str) -> Self {
        Self::Redirect(format!(
            "the registry has moved to {host}, which asks for a sign-in; credentials are sent only to the upstream's \
             own URL, so change that to the new address"
        ))
    }

    /// The fault for an unexpected status that the upstream has not explained.
    pub fn of_status(status: StatusCode, retry_after: Option<Duration>) -> Self {
        Self::explained(status, retry_after, None)
    }

    /// The fault for an unexpected status.
    pub fn explained(status: StatusCode, retry_after: Option<Duration>, explanation: Option<Box<Explanation>>) -> Self {
        match status {
            StatusCode::TOO_MANY_REQUESTS => {
                Self::RateLimited { status, scope: LimitScope::Namespace, retry_after, explanation }
            }
            _ => Self::Status { status, retry_after, explanation },
        }
    }

    /// Marks a 429 as one that concerns only new tokens. Other faults are unchanged.
    pub(crate) fn of_token_service(mut self) -> Self {
        if let Self::RateLimited { scope, .. } = &mut self {
            *scope = LimitScope::Tokens;
        }
        self
    }

    pub(super) fn paused(self, retry_in: Duration) -> Self {
        Self::Paused { fault: Box::new(self), retry_in }
    }

    /// The fault that has caused the pause, if this is one.
    pub fn original(&self) -> &Self {
        if let Self::Paused { fault, .. } = self { fault } else { self }
    }

    /// Which requests are limited, if this is a rate limit.
    pub(crate) fn limit(&self) -> Option<LimitScope> {
        if let Self::RateLimited { scope, .. } = self.original() { Some(*scope) } else { None }
    }

    /// Whether the upstream seems to be down.
    pub(crate) fn is_outage(&self) -> bool {
        match self {
            // A forbidden address counts just as an unknown host does. Otherwise users could tell from their waits which
            // names exist in the internal network.
            Self::Connection(_) | Self::ForbiddenAddress(_) | Self::Timeout(_) => true,
            // A healthy registry answers 501 to requests that it does not support.
            Self::Status { status, .. } => status.is_server_error() && *status != StatusCode::NOT_IMPLEMENTED,
            _ => false,
        }
    }

    /// The category of this error. Callers match on it instead of on the variants.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Paused { fault, .. } => fault.code(),
            Self::Timeout(_) => ErrorCode::DeadlineExceeded,
            Self::RateLimited { .. } => ErrorCode::ResourceExhausted,
            Self::Status { status, .. } if *status == StatusCode::GATEWAY_TIMEOUT => ErrorCode::DeadlineExceeded,
            Self::Denied(_) => ErrorCode::PermissionDenied,
            Self::Connection(_)
            | Self::ForbiddenAddress(_)
            | Self::Status { .. }
            | Self::CredentialsRefused(..)
            | Self::CredentialsSealed(_)
            | Self::NotRenewed(_)
            | Self::ForeignRealm(_)
            | Self::RedirectTarget(..)
            | Self::Redirect(_)
            | Self::Full(_)
            | Self::QueueFull
            | Self::Damaged(_)
            | Self::BadAnswer(_) => ErrorCode::Unavailable,
        }
    }

    /// Whether the upstream has rejected the stored password, now or before the current pause.
    pub fn rejects_password(&self) -> bool {
        matches!(self.original(), Self::CredentialsRefused(..))
    }

    /// Whether this gateway is the cause, and not the upstream.
    pub fn is_own(&self) -> bool {
        matches!(self, Self::Full(_) | Self::QueueFull)
    }

    /// Whether the request got no response at all. The cause may then be this gateway's own network, and other gateways
    /// may still reach the upstream.
    pub fn may_be_local(&self) -> bool {
        matches!(self, Self::Connection(_) | Self::Timeout(_))
    }

    /// Whether the upstream was reached, and the connection then broke.
    pub(crate) fn is_broken_connection(&self) -> bool {
        matches!(self, Self::Connection(error) if error.kind == ConnectionErrorKind::Broken)
    }

    /// Whether this error may also be returned to other requests for the same content, without asking the upstream
    /// again. Three kinds of error may not. An overload of this gateway says nothing about the upstream. A request loop
    /// is detected by a header that one client could forge. Pauses, rate limits and refused credentials have their own
    /// expiry times.
    pub fn applies_to_others(&self) -> bool {
        let is_loop = matches!(self, Self::Denied(denial) if denial.status == StatusCode::LOOP_DETECTED);
        let is_pause = matches!(self, Self::Paused { .. } | Self::RateLimited { .. } | Self::CredentialsRefused(..));
        !self.is_own() && !is_loop && !is_pause
    }

    /// How long to wait before the upstream is asked again, if that is known.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::RateLimited { retry_after, .. } | Self::Status { retry_after, .. } => *retry_after,
            Self::Paused { retry_in, .. } => Some(*retry_in),
            _ => None,
        }
    }

    /// What the upstream has said about the failure, or about the one that caused the pause.
    pub fn explanation(&self) -> Option<&Explanation> {
        match self {
            Self::RateLimited { explanation, .. }
            | Self::Status { explanation, .. }
            | Self::CredentialsRefused(_, explanation) => explanation.as_deref(),
            Self::Paused { fault, .. } => fault.explanation(),
            _ => None,
        }
    }

    /// The error message with the underlying cause and the upstream's explanation, which may name internal hosts,
    /// addresses and accounts. Only for the log and for admins.
    pub fn detail(&self) -> String {
        match self.explanation() {
            Some(explanation) => format!("{}; {explanation}", self.cause()),
            None => self.cause(),
        }
    }

    /// Like [`detail`](Self::detail), without the upstream's explanation.
    pub fn cause(&self) -> String {
        match self {
            Self::Connection(cause) => format!("connection failed: {cause}"),
            Self::ForbiddenAddress(cause) | Self::Timeout(cause) => cause.clone(),
            Self::RedirectTarget(status, host) => format!("the redirect target responded with {status} (host {host})"),
            Self::CredentialsSealed(cause) => format!("the stored credentials cannot be decrypted: {cause}"),
            Self::ForeignRealm(host) => format!("the token endpoint at {host} {FOREIGN_REALM}"),
            Self::Redirect(cause) => format!("redirect not followed: {cause}"),
            Self::BadAnswer(cause) => format!("invalid response: {cause}"),
            Self::Damaged(cause) => format!("damaged content: {cause}"),
            Self::Paused { fault, retry_in } => {
                let seconds = retry_in.as_millis().div_ceil(1000);
                format!("{}; requests are paused for {seconds} s", fault.cause())
            }
            Self::RateLimited { .. }
            | Self::Status { .. }
            | Self::CredentialsRefused(..)
            | Self::Full(_)
            | Self::QueueFull
            | Self::NotRenewed(_)
            | Self::Denied(_) => self.to_string(),
        }
    }

    /// Describes the fault as an entry for the trace of a pull. Like `Display`, the text reveals nothing about the
    /// internal network.
    pub fn step(&self, upstream: &str) -> Step {
        let fault = self.original();
        let (cause, text) = match fault {
            Self::Connection(_) | Self::ForbiddenAddress(_) => {
                (Cause::UpstreamUnavailable, "does not respond".to_owned())
            }
            Self::RateLimited { .. } => {
                (Cause::RateLimit, "rejects the request: its rate limit has been reached".to_owned())
            }
            Self::Status { status, explanation: Some(_), .. } if matches!(status.as_u16(), 400..=403) => {
                (Cause::UpstreamRefusal, format!("rejects the request ({status})"))
            }
            Self::CredentialsRefused(status, _) => {
                (Cause::UpstreamCredentials, format!("refuses the stored credentials ({status})"))
            }
            Self::NotRenewed(_) => (Cause::UpstreamRenewal, format!("fails: {fault}")),
            Self::CredentialsSealed(_) => (Cause::UpstreamCredentials, format!("fails: {fault}")),
            Self::Denied(denial) => {
                (Cause::UpstreamRefusal, format!("refuses it: {}: {}", denial.code, denial.message))
            }
            Self::Damaged(_) => (Cause::DamagedContent, "sends damaged content".to_owned()),
            Self::Full(_) | Self::QueueFull => (Cause::Overload, format!("is not contacted: {fault}")),
            _ if fault.code() == ErrorCode::DeadlineExceeded => {
                (Cause::UpstreamTimeout, "does not respond in time".to_owned())
            }
            _ => (Cause::UpstreamUnavailable, format!("fails: {fault}")),
        };

        let pause = match self.limit() {
            _ if !matches!(self, Self::Paused { .. }) => "",
            Some(LimitScope::Namespace) => " Requests for this namespace are paused.",
            Some(LimitScope::Tokens) => " Requests for new tokens are paused.",
            None => " Such requests are paused.",
        };
        Step::failure(cause, format!("Upstream `{upstream}` {text}.{pause}"))
            .with_detail(self.cause())
            .with_explanation(self.explanation())
            .with_upstream(Some(upstream))
    }

    /// Label for `Cache-Status` and the audit log. A forbidden address gets the same label as an unknown host, so that
    /// clients cannot find out which names exist in the internal network.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::ForbiddenAddress(_) => "connection",
            _ => self.exact_reason(),
        }
    }

    /// The label of this error in metrics and in reports to other gateways. Unlike `reason`, it is not meant for
    /// clients.
    pub fn exact_reason(&self) -> &'static str {
        match self {
            Self::Connection(_) => "connection",
            Self::ForbiddenAddress(_) => "forbidden_address",
            Self::Timeout(_) => "timeout",
            Self::RateLimited { .. } => "rate_limited",
            Self::Status { status, .. } if status.is_server_error() => "server_error",
            Self::Status { status: StatusCode::UNAUTHORIZED, .. } => "unauthorized",
            Self::Status { status: StatusCode::FORBIDDEN, .. } => "forbidden",
            Self::Status { .. } => "status",
            Self::CredentialsRefused(..) => "credentials_refused",
            Self::CredentialsSealed(_) => "credentials_sealed",
            Self::NotRenewed(_) => "credentials_not_renewed",
            Self::ForeignRealm(_) => "foreign_realm",
            Self::RedirectTarget(..) => "redirect_target",
            Self::Redirect(_) => "redirect",
            Self::BadAnswer(_) => "bad_answer",
            Self::Damaged(_) => "damaged",
            Self::Full(_) => "no_memory",
            Self::QueueFull => "queue_full",
            Self::Denied(denial) if denial.status == StatusCode::LOOP_DETECTED => "loop",
            Self::Denied(_) => "refused",
            Self::Paused { fault, .. } => fault.exact_reason(),
        }
    }
}

/// The result of an upstream request that did not fail: either the content, or the statement that the upstream does not
/// have it.
#[derive(Debug, Clone)]
pub enum UpstreamAnswer<T> {
    Here(T),
    /// The upstream does not have the content, or denies this gateway access to it.
    NotHere(UpstreamMiss),
}

impl<T> UpstreamAnswer<T> {
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> UpstreamAnswer<U> {
        match self {
            Self::Here(content) => UpstreamAnswer::Here(convert(content)),
            Self::NotHere(miss) => UpstreamAnswer::NotHere(miss),
        }
    }
}

pub fn transport_fault(error: ExchangeError) -> UpstreamFault {
    match error {
        ExchangeError::Connection(reason) => UpstreamFault::Connection(reason),
        ExchangeError::Forbidden(reason) => UpstreamFault::ForbiddenAddress(reason.to_string()),
        ExchangeError::Timeout(reason) => UpstreamFault::Timeout(reason),
    }
}

/// Whether nothing was sent because the host name is unknown, or because the network policy forbids its address.
/// Responses to users must not distinguish the two, because that would reveal which names the internal network has.
pub fn is_unresolvable_or_forbidden(fault: &UpstreamFault) -> bool {
    match fault {
        UpstreamFault::ForbiddenAddress(_) => true,
        UpstreamFault::Connection(error) => error.kind == ConnectionErrorKind::Unresolved,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_detail_names_addresses_and_hosts() {
        let cause = || "10.0.0.1 of registry.internal".to_owned();
        for fault in [
            UpstreamFault::Connection(cause().into()),
            UpstreamFault::ForbiddenAddress(cause()),
            UpstreamFault::CredentialsSealed(cause()),
            UpstreamFault::ForeignRealm(cause()),
            UpstreamFault::Redirect(cause()),
            UpstreamFault::BadAnswer(cause()),
            UpstreamFault::Damaged(cause()),
        ] {
            let paused = UpstreamFault::Paused { fault: Box::new(fault.clone()), retry_in: Duration::from_secs(1) };
            for fault in [fault, paused] {
                assert!(fault.detail().contains(&cause()), "{}", fault.detail());
                assert!(!fault.to_string().contains("internal") && !fault.to_string().contains("10.0"), "{fault}");
                assert!(!fault.step("a").text.contains("internal"), "{:?}", fault.step("a"));
            }
        }
    }

    #[test]
    fn a_failed_renewal_has_its_own_cause_and_names_the_upstream() {
        let step = UpstreamFault::NotRenewed("the file is empty".to_owned()).step("ecr");
        assert_eq!((step.cause, step.upstream.as_deref()), (Some(Cause::UpstreamRenewal), Some("ecr")));
    }

    #[test]
    fn a_closed_port_looks_like_an_open_one_and_like_an_unknown_host() {
        let closed = UpstreamFault::Connection("connection refused".into());
        let silent = UpstreamFault::timeout(Duration::from_secs(1));
        let forbidden = UpstreamFault::ForbiddenAddress("10.0.0.1 is not an allowed upstream address".to_owned());
        assert_eq!((closed.to_string(), closed.to_string()), (silent.to_string(), forbidden.to_string()));
        assert_eq!(closed.reason(), forbidden.reason());
        assert_eq!(closed.step("a").text, forbidden.step("a").text);
    }
}

//! Stories: for each request that failed, was slow or met a fault, the recorded steps and the cause. `roadstead why`
//! shows them.

mod ci_log;
pub mod groups;
mod mentions;
pub mod search;
pub mod search_terms;
mod symptom;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::configuration::registry::{GroupId, RegistryId};
use crate::configuration::team::ANONYMOUS;
use crate::image::full_name::FullName;
use crate::image::name::{Reference, RepositoryName};
pub use crate::pb::meta::v1::{StepKind, StorySpace};
use crate::time::Timestamp;

/// How long the record of a failed or slow request is kept, unless newer records need its space.
pub const STORY_KEPT: Duration = Duration::from_hours(7 * 24);
/// The storage limit in bytes for the records of failed and slow requests: about 12,000 records. Authenticated and
/// unauthenticated clients each get this amount. A search can afford to scan all records, because it decodes only a
/// few.
pub const STORIES_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// The size limit in bytes for one message in the diagnostic record of a request. A limit is needed, because the
/// message can quote an upstream's response.
const STEP_TEXT_MAX: usize = 400;

/// Why a pull failed, was slow, or needed a fallback.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    UpstreamUnavailable,
    UpstreamTimeout,
    UpstreamCredentials,
    /// No new password for the upstream could be obtained from its cloud provider or its password file.
    UpstreamRenewal,
    UpstreamRefusal,
    RateLimit,
    DamagedContent,
    NotFound,
    /// The upstream says that a tag is gone, and its last image is still stored.
    TagDeleted,
    Rule,
    /// The image is waiting for the result of a check.
    CheckPending,
    SignIn,
    InvalidRequest,
    Overload,
    Storage,
    GatewayStopped,
    Gateway,
    Slow,
    /// The client's disk is full. Like all `Client…` causes, this is invisible to the gateway, and is only recognised
    /// in an error message that a user pastes.
    ClientDiskFull,
    ClientConnection,
    ClientPlainHttp,
    ClientPlatform,
    ClientUnpack,
    ClientSettings,
}

impl Cause {
    /// Each cause with its name in keys, messages and metrics.
    pub const NAMES: [(Self, &'static str); 24] = [
        (Self::UpstreamUnavailable, "upstream_unavailable"),
        (Self::UpstreamTimeout, "upstream_timeout"),
        (Self::UpstreamCredentials, "upstream_credentials"),
        (Self::UpstreamRenewal, "upstream_renewal"),
        (Self::UpstreamRefusal, "upstream_refusal"),
        (Self::RateLimit, "rate_limit"),
        (Self::DamagedContent, "damaged_content"),
        (Self::NotFound, "not_found"),
        (Self::TagDeleted, "tag_deleted"),
        (Self::Rule, "rule"),
        (Self::CheckPending, "check_pending"),
        (Self::SignIn, "sign_in"),
        (Self::InvalidRequest, "invalid_request"),
        (Self::Overload, "overload"),
        (Self::Storage, "storage"),
        (Self::GatewayStopped, "gateway_stopped"),
        (Self::Gateway, "gateway"),
        (Self::Slow, "slow"),
        (Self::ClientDiskFull, "client_disk_full"),
        (Self::ClientConnection, "client_connection"),
        (Self::ClientPlainHttp, "client_plain_http"),
        (Self::ClientPlatform, "client_platform"),
        (Self::ClientUnpack, "client_unpack"),
        (Self::ClientSettings, "client_settings"),
    ];

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    /// Whether the upstreams do not have what the client requested.
    pub fn is_not_found(self) -> bool {
        matches!(self, Self::NotFound | Self::TagDeleted)
    }

    /// Parses the name of a cause. An unknown name, as from a newer version, becomes [`Cause::Gateway`].
    pub fn from_name(name: &str) -> Self {
        Self::NAMES.iter().find(|(_, known)| *known == name).map_or(Self::Gateway, |(cause, _)| *cause)
    }
}

/// One event in the handling of a pull, described for the user. In a dry run, it describes what would happen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The time since the request arrived.
    pub after: Duration,
    /// A sentence that tells the user what happened. It must not contain internal addresses or the names of clients.
    pub text: String,
    /// What only admins may read, such as the address that refused a connection.
    pub detail: Option<String>,
    /// The cause of the failure, if this part of the request has failed.
    pub cause: Option<Cause>,
    pub kind: StepKind,
    /// The name of the upstream that has failed, lacks the content or denies access, or whose rule denies the pull.
    pub upstream: Option<String>,
    /// What the upstream has said, if the step describes its error response.
    pub explanation: Option<Explanation>,
}

/// The error code and message with which an upstream registry or its token endpoint has refused a request.
///
/// The text can name accounts and roles at the registry. It therefore appears in the log, and is shown to admins and to
/// the maintainers of `group`, but never to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// The group that owns the upstream. `None` if only admins may read the text, because it may come from a server
    /// that is not a registry.
    pub group: Option<GroupId>,
    /// One line of bounded length, such as `DENIED: the account may not list images`.
    pub text: Arc<str>,
}

impl Explanation {
    /// Creates an explanation from a text that is already free of credentials and control characters.
    pub fn new(group: Option<GroupId>, text: String) -> Self {
        Self { group, text: shortened(text).into() }
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the upstream says: {}", self.text)
    }
}

fn shortened(mut text: String) -> String {
    if text.len() > STEP_TEXT_MAX {
        text.truncate(text.floor_char_boundary(STEP_TEXT_MAX));
        text.push('…');
    }
    text
}

impl Step {
    pub fn new(kind: StepKind, text: impl Into<String>) -> Self {
        let text = shortened(text.into());
        Self { after: Duration::ZERO, text, detail: None, cause: None, kind, upstream: None, explanation: None }
    }

    pub fn failure(cause: Cause, text: impl Into<String>) -> Self {
        let kind = match cause {
            Cause::SignIn | Cause::InvalidRequest => StepKind::Access,
            Cause::Rule | Cause::CheckPending => StepKind::Routing,
            Cause::Storage => StepKind::Cache,
            _ => StepKind::Fetch,
        };
        Self { cause: Some(cause), ..Self::new(kind, text) }
    }

    #[must_use]
    pub fn with_upstream(self, name: Option<&str>) -> Self {
        Self { upstream: name.map(str::to_owned), ..self }
    }

    #[must_use]
    pub fn with_explanation(self, explanation: Option<&Explanation>) -> Self {
        Self { explanation: explanation.cloned(), ..self }
    }

    #[must_use]
    pub fn with_detail(self, detail: impl ToString) -> Self {
        Self { detail: Some(shortened(detail.to_string())), ..self }
    }
}

/// The diagnostic record of one client request that failed, was slow or met a fault: what happened, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Story {
    /// When the request ended.
    pub at: Timestamp,
    pub request_id: String,
    pub gateway: String,
    /// The group (tenant) whose members may read this record. `None` if neither the registry nor the client is known.
    pub group: Option<GroupId>,
    pub registry: Option<RegistryId>,
    /// `None` for a sign-in that names no image.
    pub repository: Option<RepositoryName>,
    /// The full name of the repository, if it has only one.
    pub name: Option<FullName>,
    /// `None` for a sign-in or a list of tags.
    pub reference: Option<Reference>,
    /// `manifest`, `blob`, `tags`, `referrers` or `token`.
    pub operation: String,
    /// The token or job that sent the request, such as `token:ci`. Empty if the client's credentials were not valid.
    pub who: String,
    /// The account that the request counts for: the token (`token:ci`), or the project of a CI job
    /// (`job:shop/checkout`).
    pub account: String,
    pub client: IpAddr,
    /// The status of the response; 0 if none was sent.
    pub status: u16,
    /// Whether the client did not get what it requested.
    pub has_failed: bool,
    /// Whether the request counts as a failed pull. Many requests fail in normal operation, such as those of strangers
    /// and the search for a signature. `roadstead_records::pull_health` has the definition.
    pub is_failed_pull: bool,
    pub cause: Cause,
    /// The sentence that explains the outcome of the request. It is the text of one of `steps`.
    pub summary: String,
    pub steps: Vec<Step>,
    /// The id of the request's OpenTelemetry trace, if that was exported.
    pub trace_id: Option<u128>,
}

impl Story {
    /// The name of the upstream that the summary is about.
    pub fn upstream(&self) -> Option<&str> {
        self.steps.iter().rfind(|step| step.text == self.summary)?.upstream.as_deref()
    }

    /// Whether the client has shown a valid token.
    pub fn has_token(&self) -> bool {
        !["", ANONYMOUS].contains(&self.account.as_str())
    }

    /// Whether the client had no permission to use the registry. Anyone can send such a request for any image, so
    /// searches rank the records of these requests last.
    fn is_unauthorized(&self) -> bool {
        let is_unknown = self.account.is_empty() || (!self.has_token() && self.cause == Cause::SignIn);
        is_unknown && !self.is_failed_pull
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_is_found_by_its_name() {
        for (cause, name) in Cause::NAMES {
            assert_eq!((cause.name(), Cause::from_name(name)), (name, cause));
        }
    }

    #[test]
    fn a_long_text_is_cut_between_characters() {
        assert_eq!(Step::new(StepKind::Fetch, format!("a{}", "ä".repeat(1000))).text, format!("a{}…", "ä".repeat(199)));
    }
}

//! The events that the audit log records, and the line that each of them becomes.

use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{HeaderValue, Method};
use roadstead_access::authentication::Principal;
use roadstead_access::authorization::RuleRefusal;
use roadstead_api::{
    ChangeLine, ObjectLine, PrincipalLine, PullLine, Record, RecordBody, RefusalLine, UNKNOWN_PRINCIPAL, iso8601,
};
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::Notice;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::time::{Timestamp, millis};

/// A pull, as known when its request arrives.
#[derive(Debug, Clone)]
pub struct AuditedPull {
    pub request: HeaderValue,
    pub principal: Principal,
    /// Whether the principal may pull from the registry. This can be true for a principal of another tenant, if the
    /// registry allows anonymous pulls.
    pub has_access: bool,
    pub registry: RegistryId,
    pub repository: RepositoryName,
    /// The full name, if no upstream has answered and the repository has only one.
    pub name: Option<FullName>,
    pub reference: Reference,
    /// The image that the client named, if a rule has replaced it.
    pub requested: Option<Box<str>>,
    /// `manifest` or `blob`.
    pub operation: &'static str,
    pub method: Method,
    pub client: IpAddr,
    /// Whether the client may answer a refusal by pulling from the origin, as clients of a mirror do by default.
    pub may_fall_back: bool,
    pub began: Instant,
}

impl AuditedPull {
    /// `None` unless the client has used a token that was rotated before it got its secret.
    fn secret_generation(&self) -> Option<u64> {
        let Principal::Authenticated(principal) = &self.principal else { return None };
        Some(principal.token()?.generation()).filter(|generation| *generation > 0)
    }

    /// Whether the registry's owner, a group (tenant), may read this audit record. A refused request from another
    /// group's principal is hidden, because the record would reveal that principal's name.
    pub fn is_visible_to(&self, group: GroupId) -> bool {
        match &self.principal {
            Principal::Anonymous => true,
            Principal::Authenticated(principal) => self.has_access || principal.can_see(group),
        }
    }
}

/// The response to a pull, without its body.
#[derive(Debug, Clone)]
pub struct PullOutcome {
    pub status: u16,
    /// The cache status, such as `hit` or `miss`.
    pub cache: &'static str,
    /// The upstream that delivered the content.
    pub upstream: Option<UpstreamId>,
    pub digest: Option<HeaderValue>,
    /// Whether the response is for the manifest of an image.
    pub is_image: bool,
    /// Why the pull failed. `None` if it succeeded.
    pub error: Option<String>,
    /// The host that a mirror request has named, if no upstream stands for it.
    pub unknown_host: Option<Box<str>>,
    /// Set if a rule refused the pull. Boxed, so that the records of other pulls stay small.
    pub refusal: Option<Box<RuleRefusal>>,
    pub warning: Option<Notice>,
    /// The size of the blob, if the client was redirected to the object store for it.
    pub redirected_bytes: u64,
}

impl PullOutcome {
    /// Whether the client was redirected to the origin.
    pub fn is_direct(&self) -> bool {
        self.cache == roadstead_api::DIRECT_CACHE_STATUS
    }
}

/// The audit record of a finished pull, or an interim record of a long download. It is encoded later by the writer
/// task, so that the pull does not wait for the encoding.
#[derive(Debug, Clone)]
pub struct PullRecord {
    pub pull: AuditedPull,
    pub outcome: PullOutcome,
    /// When the pull ended, or when this part of it was recorded.
    pub at: Timestamp,
    /// Body bytes sent since the previous record of the same pull.
    pub bytes: u64,
    /// From the arrival of the request to `at`.
    pub duration: Duration,
    /// Whether another record of the same pull follows.
    pub is_partial: bool,
    /// How many of the requests that it stands for were retries of a failed one.
    pub retries: u64,
    /// Set for a failed request, until it has been counted.
    pub problem: Option<Arc<dyn Problem>>,
}

/// The details of a failed request, which wait to learn its part in a pull.
pub trait Problem: Debug + Send + Sync {
    /// Whether the request belongs in the audit log. Otherwise it is only counted.
    fn is_audited(&self) -> bool;

    fn set_part(&self, part: Part);
}

/// The part that a failed request plays in its pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// It has made the pull fail.
    First,
    /// It makes no further pull fail, but the client may report its error.
    Further,
    /// The client is only looking for another way to get what it was refused, so the request is of no interest.
    Aftermath,
}

/// A change to the configuration, or a refused attempt at one.
#[derive(Debug, Clone)]
pub struct ChangeRecord {
    pub at: Timestamp,
    /// The request id.
    pub request: HeaderValue,
    pub principal: PrincipalLine,
    /// The group that owns the object; `None` where it belongs to no group.
    pub group: Option<GroupId>,
    /// What was changed. Its old and new values come from the stored configuration and never from the request, whose
    /// values may be secret.
    pub change: ChangeLine,
}

/// A merged record stands for the repeated events of at most one minute of the clock. A period of whole minutes thus has
/// all of them or none. If the process is killed, the counts of the current minute are lost.
pub(super) const MERGE_FOR: Duration = Duration::from_mins(1);

pub(super) fn start_of_minute(at: Timestamp) -> Timestamp {
    Timestamp(at.0 - at.0 % millis(MERGE_FOR))
}

/// Placeholder in a merged record for a value that may differ between the merged events.
pub const SEVERAL: &str = "*";

/// The fields of an audit log line that are not in the [`PullRecord`]. The writer task looks them up in the
/// configuration.
#[derive(Debug, Clone, Copy, Default)]
pub struct ResolvedNames<'a> {
    /// The group that owns the registry; `None` if only admins may read the record.
    pub group: Option<GroupId>,
    /// The name of the upstream.
    pub upstream: Option<&'a str>,
    /// The start of the image's full name.
    pub host: Option<&'a str>,
}

fn text(value: &HeaderValue) -> &str {
    value.to_str().unwrap_or("-")
}

impl PullRecord {
    pub fn line(&self, gateway: &str, names: ResolvedNames<'_>) -> Record {
        let Self { pull, outcome, at, bytes, duration, is_partial, retries, .. } = self;
        let name = match names.host {
            Some(host) => Some([host, pull.repository.as_str()].join("/")),
            None => pull.name.clone().map(String::from),
        };
        let has_manifest = pull.operation == "manifest" && pull.method == Method::GET && outcome.status < 300;

        let line = PullLine {
            registry_id: pull.registry.0,
            operation: pull.operation.to_owned(),
            method: pull.method.as_str().to_owned(),
            image: pull.repository.as_str().to_owned(),
            name,
            reference: pull.reference.to_string(),
            digest: outcome.digest.as_ref().map(|digest| text(digest).to_owned()),
            is_image: has_manifest.then_some(outcome.is_image),
            requested: pull.requested.as_deref().map(str::to_owned),
            warning: outcome.warning.as_ref().map(|notice| notice.text().to_owned()),
            upstream_id: outcome.upstream.map(|id| id.0),
            upstream: names.upstream.map(str::to_owned),
            cache: outcome.cache.to_owned(),
            status: outcome.status,
            error: outcome.error.clone(),
            unknown_host: outcome.unknown_host.as_deref().map(str::to_owned),
            bytes: *bytes,
            duration_ms: millis(*duration),
            is_partial: *is_partial,
            secret_generation: pull.secret_generation(),
            client: Some(pull.client.to_string()),
            refusal: outcome.refusal.as_ref().map(|refusal| RefusalLine {
                rule: refusal.rule.clone(),
                upstream_id: refusal.upstream.map(|id| id.0),
                digest: refusal.digest.map(|digest| digest.to_string()),
            }),
            redirected_bytes: Some(outcome.redirected_bytes).filter(|bytes| *bytes > 0),
            is_worker: pull.principal.is_worker(),
            may_fall_back: (outcome.status >= 400).then_some(pull.may_fall_back),
            retries: Some(*retries).filter(|retries| *retries > 0),
        };
        Record {
            at: iso8601::format(*at),
            gateway: gateway.to_owned(),
            request_id: text(&pull.request).to_owned(),
            principal: pull.principal.name().into(),
            group_id: names.group.map(|group| group.0),
            count: None,
            first_at: None,
            is_unverified: false,
            body: RecordBody::Pull(line),
        }
    }
}

impl ChangeRecord {
    pub(super) fn is_refused_sign_in(&self) -> bool {
        self.principal.kind == UNKNOWN_PRINCIPAL || self.change.client.is_some()
    }

    /// The record of something that the gateway did without a request. It has no group and no object.
    pub fn by_system(at: Timestamp, action: &str, outcome: String) -> Self {
        Self {
            at,
            request: HeaderValue::from_static("-"),
            principal: PrincipalLine::system(),
            group: None,
            change: ChangeLine { action: action.to_owned(), outcome, ..ChangeLine::default() },
        }
    }

    /// Sets the object that the record is about.
    #[must_use]
    pub fn about(mut self, kind: &str, id: Option<u64>, name: Option<String>) -> Self {
        self.change.object = ObjectLine { kind: kind.to_owned(), id, name };
        self
    }

    pub fn line(self, gateway: &str) -> Record {
        let Self { at, request, principal, group, change } = self;
        Record {
            at: iso8601::format(at),
            gateway: gateway.to_owned(),
            request_id: text(&request).to_owned(),
            principal,
            group_id: group.map(|group| group.0),
            count: None,
            first_at: None,
            is_unverified: false,
            body: RecordBody::Change(change),
        }
    }
}

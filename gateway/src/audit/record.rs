//! Audit records and their encoding as lines of JSON.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use http::{HeaderValue, Method};
use roadstead_proto::domain::image::{Reference, RepositoryName};
use roadstead_proto::domain::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::domain::time::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::auth::Principal;
use crate::iso8601;

/// A pull, as known when its request arrives.
#[derive(Debug, Clone)]
pub struct AuditedPull {
    pub request: HeaderValue,
    pub principal: Principal,
    /// Whether the principal may pull from the registry. One of another group may if the registry allows anonymous pulls.
    pub has_access: bool,
    pub registry: RegistryId,
    pub repository: RepositoryName,
    pub reference: Reference,
    /// `manifest` or `blob`.
    pub operation: &'static str,
    pub method: Method,
    pub client: IpAddr,
    pub began: Instant,
}

impl AuditedPull {
    /// Whether the group of the registry may read the record. It must not learn the names of refused principals of other groups.
    pub(super) fn is_visible_to(&self, group: GroupId) -> bool {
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
    /// The reason of a failure.
    pub error: Option<String>,
    /// Boxed, so that the records of other pulls stay small.
    pub refusal: Option<Box<RuleRefusal>>,
    /// The bytes that the client was sent to the object store for.
    pub redirected_bytes: u64,
}

/// The rule that refused a pull.
#[derive(Debug, Clone)]
pub struct RuleRefusal {
    pub upstream: UpstreamId,
    /// Its text, such as `deny library/python`.
    pub rule: String,
}

/// A pull that has ended, or a part of a long one. The writer task encodes it, so that the pull does not wait for that.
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
    /// For example `upstream.update`.
    pub action: String,
    pub object: ObjectLine,
    /// The names of the fields in the request. Never their values, which may be secret.
    pub fields: Vec<String>,
    pub rules: Option<RuleChanges>,
    /// `ok`, or the reason of the refusal.
    pub outcome: String,
}

/// Stands for values that differ between the events of one record.
pub const SEVERAL: &str = "*";

/// The kind of the principal whose credentials were refused. Its name is its address.
pub const UNKNOWN: &str = "unknown";

/// An audit record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Record {
    /// When it was recorded (ISO 8601, UTC).
    pub at: String,
    /// The gateway that recorded it.
    pub gateway: String,
    /// The request ID.
    pub request_id: String,
    /// The principal.
    pub principal: PrincipalLine,
    /// The group of the registry or object; null if none.
    pub group_id: Option<u64>,
    /// How many equal pulls or changes this record stands for. The other fields are those of the last. Absent for a single one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// When the first of them was recorded (ISO 8601, UTC).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_at: Option<String>,
    /// Whether the stored file of this record may have been changed or forged.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unverified: bool,
    /// What happened.
    #[serde(flatten)]
    pub body: RecordBody,
}

/// What happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum RecordBody {
    /// A pull.
    Pull(PullLine),
    /// A change, or a refused attempt at one.
    Change(ChangeLine),
}

/// A principal.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PrincipalLine {
    /// `token`, `job`, `person`, `anonymous`, or `system` for actions of Roadstead itself.
    pub kind: String,
    /// The ID of the token; null for other kinds.
    pub id: Option<u64>,
    /// Its name.
    pub name: String,
    /// What identifies a person: `sub` and issuer, as in `42 at https://gitlab.example.com`. Absent for other kinds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
}

/// A pull.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PullLine {
    /// The virtual registry.
    pub registry_id: u64,
    /// `manifest` or `blob`.
    pub operation: String,
    /// `GET` or `HEAD`.
    pub method: String,
    /// The repository; `*` if the record stands for pulls of several.
    pub image: String,
    /// The requested tag or digest; `*` for several.
    pub reference: String,
    /// The digest in the response.
    pub digest: Option<String>,
    /// The upstream of the content.
    pub upstream_id: Option<u64>,
    /// The name of the upstream.
    pub upstream: Option<String>,
    /// Cache status, such as `hit` or `miss`.
    pub cache: String,
    /// HTTP status of the response.
    pub status: u16,
    /// Why the pull failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Body bytes sent since the previous record of the same request.
    pub bytes: u64,
    /// Milliseconds from the request to this record.
    pub duration_ms: u64,
    /// Whether the body continues, and another record follows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
    /// The IP address of the client.
    pub client: Option<String>,
}

/// A change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeLine {
    /// The action, such as `upstream.update`.
    pub action: String,
    /// The object of the action.
    pub object: ObjectLine,
    /// The names of the given fields.
    pub fields: Vec<String>,
    /// The rules of an upstream or of GitLab that the change adds and removes. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<RuleChanges>,
    /// `ok`, or the reason of the failure.
    pub outcome: String,
}

/// Bounds the size of a record.
const NAMED_RULES_MAX: usize = 10;

/// The difference between two lists of rules. A rule whose reason has changed is in both lists.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub struct RuleChanges {
    /// The first ten added rules, such as `deny library/python:2*`.
    pub added: Vec<String>,
    /// The first ten removed rules.
    pub removed: Vec<String>,
    /// How many further rules are added or removed.
    pub more: u64,
}

impl RuleChanges {
    /// `None` if both lists have the same rules.
    pub fn between<T: PartialEq>(before: &[T], after: &[T], text: impl Fn(&T) -> String) -> Option<Self> {
        let mut more = 0;
        let [added, removed] = [(after, before), (before, after)].map(|(rules, others)| {
            let mut only_here = rules.iter().filter(|rule| !others.contains(rule));
            let named: Vec<String> = only_here.by_ref().take(NAMED_RULES_MAX).map(&text).collect();
            more += only_here.count() as u64;
            named
        });
        (!added.is_empty() || !removed.is_empty()).then_some(Self { added, removed, more })
    }
}

/// An object of the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ObjectLine {
    /// Its type, such as `upstream`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its ID.
    pub id: Option<u64>,
    /// Its name.
    pub name: Option<String>,
}

/// Values of a line that are not part of the [`PullRecord`]; the writer takes them from the configuration.
#[derive(Debug, Clone, Copy, Default)]
pub struct ResolvedNames<'a> {
    /// The group that owns the registry; `None` if only admins may read the record.
    pub group: Option<GroupId>,
    /// The name of the upstream.
    pub upstream: Option<&'a str>,
}

impl PrincipalLine {
    /// Roadstead itself, for what it does without a request.
    pub fn system() -> Self {
        Self { kind: "system".to_owned(), ..Self::default() }
    }

    pub fn of(principal: crate::auth::PrincipalName<'_>) -> Self {
        Self {
            kind: principal.kind.to_owned(),
            id: principal.token.map(|id| id.0),
            name: principal.name.to_owned(),
            subject: principal.subject(),
        }
    }

    /// A short form: `token:ci`, `anonymous`.
    pub fn short(&self) -> String {
        if self.name.is_empty() { self.kind.clone() } else { format!("{}:{}", self.kind, self.name) }
    }
}

fn text(value: &HeaderValue) -> &str {
    value.to_str().unwrap_or("-")
}

/// A line of JSON that is built piece by piece.
struct JsonLine(Vec<u8>);

impl JsonLine {
    /// Appends text as it is. It must contain nothing to escape.
    fn text(mut self, text: &str) -> Self {
        self.0.extend_from_slice(text.as_bytes());
        self
    }

    fn value(mut self, value: impl Serialize) -> Self {
        // Writing text and numbers into memory cannot fail.
        let _ = serde_json::to_writer(&mut self.0, &value);
        self
    }
}

impl PullRecord {
    /// Encodes the record as a line, with its line break. The result is what serde writes for a [`Record`], but serde
    /// took a third of the processor time of a warm pull. Image names, digests, request ids and constants contain
    /// nothing to escape.
    pub fn line(&self, gateway: &str, names: ResolvedNames<'_>) -> Vec<u8> {
        let Self { pull, outcome, at, bytes, duration, is_partial } = self;
        let principal = pull.principal.name();
        let line = JsonLine(Vec::with_capacity(640));
        let line = line.text(r#"{"at":""#).text(&iso8601::format(*at));
        let line = line.text(r#"","gateway":"#).value(gateway);
        let line = line.text(r#","request_id":""#).text(text(&pull.request));
        let line = line.text(r#"","principal":{"kind":""#).text(principal.kind);
        let line = line.text(r#"","id":"#).value(principal.token.map(|id| id.0));
        let line = line.text(r#","name":"#).value(principal.name);
        let line =
            principal.subject().into_iter().fold(line, |line, subject| line.text(r#","subject":"#).value(subject));
        let line = line.text(r#"},"group_id":"#).value(names.group.map(|group| group.0));
        let line = line.text(r#","kind":"pull","registry_id":"#).value(pull.registry.0);
        let line = line.text(r#","operation":""#).text(pull.operation);
        let line = line.text(r#"","method":""#).text(pull.method.as_str());
        let line = line.text(r#"","image":""#).text(pull.repository.as_str());
        let line = line.text(r#"","reference":""#);
        let line = match &pull.reference {
            Reference::Tag(tag) => line.text(tag.as_str()),
            Reference::Digest(digest) => line.text(&digest.to_string()),
        };
        let line = match &outcome.digest {
            Some(digest) => line.text(r#"","digest":""#).text(text(digest)).text("\""),
            None => line.text(r#"","digest":null"#),
        };
        let line = line.text(r#","upstream_id":"#).value(outcome.upstream.map(|id| id.0));
        let line = line.text(r#","upstream":"#).value(names.upstream);
        let line = line.text(r#","cache":""#).text(outcome.cache);
        let line = line.text(r#"","status":"#).value(outcome.status);
        let line = match &outcome.error {
            Some(error) => line.text(r#","error":"#).value(error),
            None => line,
        };
        let line = line.text(r#","bytes":"#).value(bytes);
        let line = line.text(r#","duration_ms":"#).value(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
        let line = if *is_partial { line.text(r#","is_partial":true"#) } else { line };
        line.text(r#","client":"#).value(pull.client).text("}\n").0
    }
}

impl ChangeRecord {
    pub fn line(self, gateway: &str) -> Record {
        let Self { at, request, principal, group, action, object, fields, rules, outcome } = self;
        Record {
            at: iso8601::format(at),
            gateway: gateway.to_owned(),
            request_id: text(&request).to_owned(),
            principal,
            group_id: group.map(|group| group.0),
            count: None,
            first_at: None,
            is_unverified: false,
            body: RecordBody::Change(ChangeLine { action, object, fields, rules, outcome }),
        }
    }
}

impl Record {
    /// Encodes the record as a line, with its line break.
    pub fn encode(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).unwrap_or_default();
        line.push(b'\n');
        line
    }

    pub fn time(&self) -> Option<Timestamp> {
        iso8601::parse(&self.at)
    }
}

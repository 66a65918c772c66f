//! The records of the audit log. Each is stored as one line of JSON, and the API returns it as part of an event.

use roadstead_proto::time::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{RecordKind, iso8601};

/// An audit record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Record {
    /// When the record was written (ISO 8601, UTC).
    pub at: String,
    /// The gateway that wrote the record.
    pub gateway: String,
    /// The ID of the HTTP request that caused the record.
    pub request_id: String,
    /// Who made the request, such as a token, a CI job or a person.
    pub principal: PrincipalLine,
    /// The group that owns the virtual registry of the pull, or the changed object; null if there is none.
    pub group_id: Option<u64>,
    /// How many identical pulls or changes were merged into this record. The other fields describe the last of them.
    /// Absent for a single event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// If several events were merged into this record, the time of the first one (ISO 8601, UTC).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_at: Option<String>,
    /// Whether the file that holds this record could not be verified, so that the record may have been changed or
    /// forged.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unverified: bool,
    /// The details of the pull or change that was recorded.
    #[serde(flatten)]
    pub body: RecordBody,
}

/// The details of an audit record: a pull or a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum RecordBody {
    /// A request for a manifest or a blob.
    Pull(PullLine),
    /// A change, such as the update of an upstream, or a refused attempt at one. Sign-ins have the same form.
    Change(ChangeLine),
}

/// The principal kind in the record of a sign-in with wrong credentials. The principal's name is then the client's
/// address.
pub const UNKNOWN_PRINCIPAL: &str = "unknown";

/// Who made a recorded request: a token, a CI job, a person, an anonymous client, or Roadstead itself.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PrincipalLine {
    /// `token`, `job`, `person`, `anonymous`, or `system` for actions of Roadstead itself.
    pub kind: String,
    /// The ID of the token; null for other kinds.
    pub id: Option<u64>,
    /// The name of the token, CI job or person.
    pub name: String,
    /// For a person, the OpenID Connect `sub` claim and its issuer, as in `42 at https://gitlab.example.com`. Absent
    /// for other kinds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
}

/// The details of a pull in an audit record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PullLine {
    /// The ID of the virtual registry that the client pulled from.
    pub registry_id: u64,
    /// `manifest` or `blob`.
    pub operation: String,
    /// `GET` or `HEAD`.
    pub method: String,
    /// The requested repository; `*` if pulls from several repositories were merged into this record.
    pub image: String,
    /// The full name of the image. Absent if the pull failed and the name could refer to images at several hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The requested tag or digest; `*` if pulls of several were merged into this record.
    pub reference: String,
    /// The digest in the response.
    pub digest: Option<String>,
    /// Whether a manifest that was sent is an image, rather than an index. This field is only stored, to tell where a
    /// pull ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub is_image: Option<bool>,
    /// The full name of the image that the client named, if a rule has replaced it with `image`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested: Option<String>,
    /// The text of the `Warning` header that a rule sent to the client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The ID of the upstream that the content came from.
    pub upstream_id: Option<u64>,
    /// The name of the upstream.
    pub upstream: Option<String>,
    /// Cache status, such as `hit` or `miss`. `direct` if the client was redirected to the origin.
    pub cache: String,
    /// HTTP status of the response.
    pub status: u16,
    /// Why the pull failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The host in the `ns` parameter of a mirror request, if the pull failed because no upstream stands for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unknown_host: Option<String>,
    /// Body bytes sent since the previous record of the same request.
    pub bytes: u64,
    /// Milliseconds from the request to this record.
    pub duration_ms: u64,
    /// Whether the response body was still being sent when this record was written. Another record of the same request
    /// then follows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
    /// For a token that has been rotated, the number of the secret that the client used. Absent for the first secret,
    /// whose number is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_generation: Option<u64>,
    /// The IP address of the client.
    pub client: Option<String>,
    /// Set if a rule has refused the request. This field and the next two are only stored, so that a gateway can count
    /// the request again after a crash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub refusal: Option<RefusalLine>,
    /// The size of the blob, if the client was redirected to the object store for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub redirected_bytes: Option<u64>,
    /// Whether the client is the worker of a check.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schemars(skip)]
    pub is_worker: bool,
    /// Whether the client may answer this failure by pulling from the origin. This field and the next one are only
    /// stored, to tell which requests belong to one pull.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub may_fall_back: Option<bool>,
    /// How many of the record's requests were retries of a failed one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub retries: Option<u64>,
}

/// The rule that has refused a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusalLine {
    /// The text of the rule.
    pub rule: String,
    /// The upstream whose image was refused.
    pub upstream_id: Option<u64>,
    /// The digest that was refused, if the rule is about one.
    pub digest: Option<String>,
}

/// The details of a change in an audit record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub struct ChangeLine {
    /// The action, such as `upstream.update`.
    pub action: String,
    /// The object that the action was applied to, such as an upstream or a token.
    pub object: ObjectLine,
    /// Other objects that the change concerns. A change of the link between an upstream and a virtual registry lists
    /// both. The creation of an upstream lists the upstream's registry, and a recall in one group lists a repository
    /// that it holds. Absent otherwise.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub related: Vec<ObjectLine>,
    /// The names of the fields that changed. For a refused change or a connection test, the names of the fields in the
    /// request.
    pub fields: Vec<String>,
    /// The old and new values of the fields that changed. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<FieldChange>,
    /// The rules that the change adds to or removes from a group, an upstream or the GitLab settings. Absent
    /// if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<RuleChanges>,
    /// `ok`, or the reason for the failure.
    pub outcome: String,
    /// The outcome with details of the internal network. This field is only stored: the API shows it to admins in
    /// place of `outcome`, and to nobody else.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub admin_outcome: Option<String>,
    /// The IP address of a client that tried to sign in with a revoked, rotated or expired token. Absent otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
}

/// The action of a record that says that other records were lost.
pub const GAP_ACTION: &str = "audit_log.gap";

/// Replaces the value of a password in audit records.
pub const HIDDEN: &str = "(hidden)";

/// The values of a field before and after a change. A password is shown as `(hidden)`, and a certificate as its SHA-256
/// hash.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub struct FieldChange {
    /// The name of the changed field, such as `on_error`.
    pub field: String,
    /// The value before the change; null if the field had none.
    pub old: Option<String>,
    /// The value after the change; null if the field has none.
    pub new: Option<String>,
}

/// An audit record lists at most this many added `warn` rules, and as many removed ones. Such rules do not change who
/// may pull what, so the lists can be truncated to bound the record's size.
const WARNINGS_MAX: usize = 10;

/// The difference between two lists of rules. A rule whose reason has changed is in both lists.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub struct RuleChanges {
    /// The added rules, such as `deny library/python:2*`. At most ten `warn` rules are listed.
    pub added: Vec<String>,
    /// The removed rules. At most ten `warn` rules are listed.
    pub removed: Vec<String>,
    /// How many added or removed `warn` rules were left out of the two lists.
    pub more: u64,
}

impl RuleChanges {
    /// Compares two lists of rules. `None` if both have the same rules.
    pub fn between<T: PartialEq>(
        before: &[T],
        after: &[T],
        only_warns: impl Fn(&T) -> bool,
        text: impl Fn(&T) -> String,
    ) -> Option<Self> {
        let mut more = 0;
        let mut list_missing = |rules: &[T], others: &[T]| -> Vec<String> {
            let missing = rules.iter().filter(|rule| !others.contains(rule));
            let (warnings, binding): (Vec<&T>, Vec<&T>) = missing.partition(|rule| only_warns(rule));
            more += warnings.len().saturating_sub(WARNINGS_MAX) as u64;
            binding.into_iter().chain(warnings.into_iter().take(WARNINGS_MAX)).map(&text).collect()
        };

        let added = list_missing(after, before);
        let removed = list_missing(before, after);
        if added.is_empty() && removed.is_empty() {
            return None;
        }
        Some(Self { added, removed, more })
    }
}

/// The object that a recorded change concerns, such as an upstream or a token.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize, JsonSchema)]
pub struct ObjectLine {
    /// The type of the object, such as `upstream`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The ID of the object.
    pub id: Option<u64>,
    /// The name of the object.
    pub name: Option<String>,
}

impl PrincipalLine {
    /// The identity under which Roadstead records the actions that it takes on its own, without a request.
    pub fn system() -> Self {
        Self { kind: "system".to_owned(), ..Self::default() }
    }

    /// The kind and the name as one short text, such as `token:ci` or `anonymous`.
    pub fn short(&self) -> String {
        if self.name.is_empty() { self.kind.clone() } else { format!("{}:{}", self.kind, self.name) }
    }
}

/// The cache status of a request that was redirected to its origin.
pub const DIRECT_CACHE_STATUS: &str = "direct";

impl PullLine {
    /// The full name of the image, or its repository if the upstream is unknown.
    pub fn shown_name(&self) -> &str {
        self.name.as_ref().unwrap_or(&self.image)
    }

    pub fn has_failed(&self) -> bool {
        self.status >= 400 || self.error.is_some()
    }

    /// Whether the client was redirected to the origin.
    pub fn is_direct(&self) -> bool {
        self.cache == DIRECT_CACHE_STATUS
    }
}

impl Record {
    /// Encodes the record as a line, with its line break.
    pub fn encode(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).unwrap_or_default();
        line.push(b'\n');
        line
    }

    /// The kind under which searches list the record.
    pub fn kind(&self) -> RecordKind {
        match &self.body {
            RecordBody::Pull(_) => RecordKind::Pull,
            RecordBody::Change(change) if ["sign_in", "sign_out"].contains(&change.action.as_str()) => {
                RecordKind::SignIn
            }
            RecordBody::Change(_) => RecordKind::Change,
        }
    }

    pub fn time(&self) -> Option<Timestamp> {
        iso8601::parse(&self.at)
    }

    pub fn pull(&self) -> Option<&PullLine> {
        match &self.body {
            RecordBody::Pull(pull) => Some(pull),
            RecordBody::Change(_) => None,
        }
    }

    pub fn is_gap(&self) -> bool {
        matches!(&self.body, RecordBody::Change(change) if change.action == GAP_ACTION)
    }

    /// The address of the client. Only pulls and refused sign-ins record it.
    pub fn client(&self) -> Option<&str> {
        match &self.body {
            RecordBody::Pull(pull) => pull.client.as_deref(),
            RecordBody::Change(_) if self.principal.kind == UNKNOWN_PRINCIPAL => Some(&self.principal.name),
            RecordBody::Change(change) => change.client.as_deref(),
        }
    }

    /// Removes the fields that are only stored. An admin gets the detailed outcome of a change.
    pub fn prepare_for_reader(&mut self, is_admin: bool) {
        match &mut self.body {
            RecordBody::Pull(pull) => {
                pull.is_image = None;
                pull.refusal = None;
                pull.redirected_bytes = None;
                pull.is_worker = false;
                pull.may_fall_back = None;
                pull.retries = None;
            }
            RecordBody::Change(change) => {
                if let Some(outcome) = change.admin_outcome.take().filter(|_| is_admin) {
                    change.outcome = outcome;
                }
            }
        }
    }
}

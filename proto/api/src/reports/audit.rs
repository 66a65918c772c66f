//! The records of the audit log. The API returns them as they are stored, one line of JSON each.

use roadstead_proto::time::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::iso8601;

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
    /// The image that the client named, if a rule has replaced it with `image`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested: Option<String>,
    /// The text of the `Warning` header, by which a rule has told the client something about the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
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
    /// The upstream and the registry of a link, or the registry of a new upstream. Absent for other objects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub related: Vec<ObjectLine>,
    /// The names of the fields that changed. For a refused change or a test, those of the request.
    pub fields: Vec<String>,
    /// The old and new values of the fields that changed. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<FieldChange>,
    /// The rules of a registry, an upstream or GitLab that the change adds and removes. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<RuleChanges>,
    /// `ok`, or the reason of the failure.
    pub outcome: String,
}

/// Stands for the value of a password.
pub const HIDDEN: &str = "(hidden)";

/// A field before and after a change. A password is `(hidden)`, and certificates are their SHA-256.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub struct FieldChange {
    /// Its name, such as `on_error`.
    pub field: String,
    /// The value before; null if it had none.
    pub old: Option<String>,
    /// The value after; null if it has none.
    pub new: Option<String>,
}

/// Bounds the size of a record that changes no access.
const WARNINGS_MAX: usize = 10;

/// The difference between two lists of rules. A rule whose reason has changed is in both lists.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub struct RuleChanges {
    /// The added rules, such as `deny library/python:2*`. Of `warn` rules, only the first ten.
    pub added: Vec<String>,
    /// The removed rules. Of `warn` rules, only the first ten.
    pub removed: Vec<String>,
    /// How many further `warn` rules are added or removed.
    pub more: u64,
}

impl RuleChanges {
    /// `None` if both lists have the same rules.
    pub fn between<T: PartialEq>(
        before: &[T],
        after: &[T],
        only_warns: impl Fn(&T) -> bool,
        text: impl Fn(&T) -> String,
    ) -> Option<Self> {
        let mut more = 0;
        let [added, removed] = [(after, before), (before, after)].map(|(rules, others)| {
            let (warnings, others): (Vec<&T>, Vec<&T>) =
                rules.iter().filter(|rule| !others.contains(rule)).partition(|rule| only_warns(rule));
            more += warnings.len().saturating_sub(WARNINGS_MAX) as u64;
            others.into_iter().chain(warnings.into_iter().take(WARNINGS_MAX)).map(&text).collect::<Vec<_>>()
        });
        (!added.is_empty() || !removed.is_empty()).then_some(Self { added, removed, more })
    }
}

/// An object of the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize, JsonSchema)]
pub struct ObjectLine {
    /// Its type, such as `upstream`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its ID.
    pub id: Option<u64>,
    /// Its name.
    pub name: Option<String>,
}

impl PrincipalLine {
    /// Roadstead itself, for what it does without a request.
    pub fn system() -> Self {
        Self { kind: "system".to_owned(), ..Self::default() }
    }

    /// A short form: `token:ci`, `anonymous`.
    pub fn short(&self) -> String {
        if self.name.is_empty() { self.kind.clone() } else { format!("{}:{}", self.kind, self.name) }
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

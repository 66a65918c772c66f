//! Risky consequences of a change. The server finds them, and makes the change only if the request accepts their kinds.

use std::fmt;
use std::str::FromStr;

use http::HeaderName;
use roadstead_proto::image::digest::Digest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::endpoints::{Operation, Request};
use crate::error::ErrorBody;
use crate::{v1, v4};

/// The request header with the [`AcceptedHazards`].
pub const ACCEPT_HAZARDS: HeaderName = HeaderName::from_static("x-accept-hazards");

/// The request header with which a change leaves all private names with their sources, whatever it accepts. It is for
/// clients that pass through intermediate configurations, which nobody has confirmed.
pub const KEEP_SOURCES: HeaderName = HeaderName::from_static("x-keep-sources");

names! {
    /// What a change puts at risk.
    HazardKind {
        /// Clients without a token could pull with the account of an upstream.
        AccountPublished = "account_published",
        /// Other upstreams could serve names that one upstream owns, or private names.
        OwnershipLost = "ownership_lost",
        /// Pulls that currently work could get different images.
        SourceChanged = "source_changed",
        /// The cached images of an upstream would be deleted.
        CacheLost = "cache_lost",
        /// The cached copy of a pinned image would be deleted, or no upstream would serve it.
        PinnedImageLost = "pinned_image_lost",
        /// Images in use would be refused.
        PullsRefused = "pulls_refused",
        /// Clients would get an image that a required check holds back.
        CheckSkipped = "check_skipped",
        /// More people or CI jobs could sign in, or could do more, than the change suggests.
        AccessWidened = "access_widened",
    }
}

/// A risky consequence of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Hazard {
    /// What the change puts at risk.
    pub kind: HazardKind,
    /// A human-readable description of the consequence. The wording may change.
    pub message: String,
}

impl Hazard {
    /// Identifies this hazard among those of its kind. `None` for the kinds that describe current pulls, which may change
    /// between any question and its answer.
    fn id(&self) -> Option<String> {
        let follows_pulls = matches!(self.kind, HazardKind::SourceChanged | HazardKind::PullsRefused);
        (!follows_pulls).then(|| format!("{}:{}", self.kind, fingerprint(&self.message)))
    }
}

/// A short hash of what a question says, to tell whether it still says the same when it is answered. Counts, sizes and
/// times are left out, because they change all the time. So is the noun after a number, which changes with it: `1 pull`
/// becomes `2 pulls`, and `990 MB` becomes `1.01 GB`.
pub fn fingerprint(question: &str) -> String {
    let mut words = Vec::new();
    let mut follows_number = false;
    for word in question.split_whitespace() {
        let is_unit = follows_number && word.trim_end_matches(['.', ',', ')']).chars().all(char::is_alphabetic);
        if word.contains(char::is_alphabetic) && !is_unit {
            words.push(word);
        }
        follows_number = word.trim_start_matches('(').replace([',', '.'], "").parse::<u64>().is_ok();
    }
    Digest::sha256(words.join(" ").as_bytes()).to_string()["sha256:".len()..][..12].to_owned()
}

/// The hazards that a change may have, written as a comma-separated list of kinds, `all` or `none`. An entry
/// `KIND:FINGERPRINT` accepts only the one hazard that a person was shown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AcceptedHazards {
    kinds: Vec<HazardKind>,
    shown: Vec<String>,
}

impl AcceptedHazards {
    pub fn all() -> Self {
        HazardKind::ALL.iter().copied().collect()
    }

    pub fn is_all(&self) -> bool {
        self.kinds == HazardKind::ALL
    }

    /// Whether every hazard of this kind is accepted.
    pub fn contains(&self, kind: HazardKind) -> bool {
        self.kinds.contains(&kind)
    }

    pub fn accepts(&self, hazard: &Hazard) -> bool {
        self.contains(hazard.kind) || hazard.id().is_some_and(|id| self.shown.contains(&id))
    }

    /// These hazards, and all of the kinds of `hazards`.
    #[must_use]
    pub fn and(&self, hazards: &[Hazard]) -> Self {
        let kinds: Self = self.kinds().chain(hazards.iter().map(|hazard| hazard.kind)).collect();
        Self { shown: self.shown.clone(), ..kinds }
    }

    /// These hazards, and those that a person has confirmed. Another one that appears later needs a new confirmation.
    #[must_use]
    pub fn and_shown(&self, hazards: &[Hazard]) -> Self {
        let mut accepted = self.clone();
        for hazard in hazards.iter().filter(|hazard| !self.accepts(hazard)) {
            match hazard.id() {
                Some(id) => accepted.shown.push(id),
                None => accepted = accepted.and(std::slice::from_ref(hazard)),
            }
        }
        accepted
    }

    pub fn kinds(&self) -> impl Iterator<Item = HazardKind> {
        self.kinds.iter().copied()
    }
}

impl FromIterator<HazardKind> for AcceptedHazards {
    fn from_iter<I: IntoIterator<Item = HazardKind>>(kinds: I) -> Self {
        let given = Vec::from_iter(kinds);
        Self { kinds: HazardKind::ALL.iter().copied().filter(|kind| given.contains(kind)).collect(), shown: Vec::new() }
    }
}

impl FromStr for AcceptedHazards {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_id = |(kind, hash): (&str, &str)| {
            kind.parse::<HazardKind>().is_ok() && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
        };

        let mut kinds = Vec::new();
        let mut shown = Vec::new();
        for name in text.split(',').map(str::trim) {
            match (name, name.parse::<HazardKind>()) {
                (_, Ok(kind)) => kinds.push(kind),
                ("all", _) => kinds.extend_from_slice(HazardKind::ALL),
                ("none" | "", _) => {}
                _ if name.split_once(':').is_some_and(is_id) => shown.push(name.to_owned()),
                _ => return Err(format!("must be `all`, `none`, or one or more of {}", Self::all())),
            }
        }
        Ok(Self { shown, ..kinds.into_iter().collect() })
    }
}

impl fmt::Display for AcceptedHazards {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut entries: Vec<&str> = self.kinds().map(HazardKind::name).collect();
        entries.extend(self.shown.iter().map(String::as_str));
        if entries.is_empty() {
            return f.write_str("none");
        }
        f.write_str(&entries.join(","))
    }
}

// These two types do not implement `Debug`, because a body may contain a password.

/// Changes to preview without applying them.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct PreviewFields {
    /// The requests, in order. Each sees the result of the earlier ones. The new objects of each kind get
    /// the IDs 1000000000001, 1000000000002 and so on.
    pub steps: Vec<PreviewStep>,
}

/// One request of a preview or a transaction.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct PreviewStep {
    /// The operation ID of the endpoint, such as `updateUpstream`.
    pub operation: String,
    /// The ID in the path, if it has one.
    #[serde(default)]
    pub id: String,
    /// The JSON body as text, if the request has one.
    #[serde(default)]
    pub body: String,
}

/// What a series of changes would put at risk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Preview {
    /// The hazards of all steps that were tried.
    pub hazards: Vec<Hazard>,
    /// False if the later steps were not tried, because one was refused or the preview took too long.
    pub is_complete: bool,
    /// The step that the server would refuse. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<RefusedStep>,
}

/// A step of a preview that the server would refuse.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefusedStep {
    /// The position of the step, counted from 0.
    pub index: usize,
    /// The error that the request would get.
    pub error: ErrorBody,
}

impl Preview {
    /// The error that one of the requests would get from a client that accepts these hazards.
    pub fn into_error(mut self, accepted: &AcceptedHazards) -> Option<ErrorBody> {
        if let Some(refusal) = self.refusal {
            return Some(refusal.error);
        }

        self.hazards.retain(|hazard| !accepted.accepts(hazard));
        (!self.hazards.is_empty()).then(|| ErrorBody::of_hazards(self.hazards))
    }
}

impl<Response> From<Request<Response>> for PreviewStep {
    fn from(request: Request<Response>) -> Self {
        let body = Value::Object(request.arguments.fields.into_iter().collect()).to_string();
        Self { operation: request.operation.id.to_owned(), id: request.arguments.id, body }
    }
}

impl Operation {
    /// Whether the endpoint changes groups, rules, teams, registries, upstreams, their order or who may sign in, or
    /// purges a cache, and does nothing else. Only such a change can be part of a preview.
    pub fn can_be_previewed(&self) -> bool {
        [
            v1::APPROVE_UPSTREAM.operation.id,
            v1::CHANGE_GROUP_RULES.operation.id,
            v1::CHANGE_TEAMS.operation.id,
            v1::CREATE_SIGN_IN_RULE.operation.id,
            v1::CREATE_GROUP.operation.id,
            v1::CREATE_IDENTITY_PROVIDER.operation.id,
            v1::CREATE_LINK.operation.id,
            v1::CREATE_REGISTRY.operation.id,
            v1::CREATE_UNLINKED_UPSTREAM.operation.id,
            v1::CREATE_UPSTREAM.operation.id,
            v1::DELETE_SIGN_IN_RULE.operation.id,
            v1::DELETE_IDENTITY_PROVIDER.operation.id,
            v1::DELETE_LINK.operation.id,
            v1::DELETE_REGISTRY.operation.id,
            v1::DELETE_UPSTREAM.operation.id,
            v1::DELETE_CACHE_ENTRY.operation.id,
            v1::MOVE_LINK.operation.id,
            v1::PURGE_IMAGE.operation.id,
            v1::PURGE_REGISTRY.operation.id,
            v1::PURGE_UPSTREAM.operation.id,
            v1::REPLACE_SIGN_IN_RULE.operation.id,
            v1::REPLACE_FILTERS.operation.id,
            v1::REPLACE_GITLAB.operation.id,
            v1::REPLACE_IDENTITY_PROVIDER.operation.id,
            v1::REPLACE_REGISTRY_UPSTREAMS.operation.id,
            v1::UPDATE_REGISTRY.operation.id,
            v1::UPDATE_UPSTREAM.operation.id,
            v4::CREATE_REGISTRY.operation.id,
            v4::DELETE_LINK.operation.id,
            v4::DELETE_REGISTRY.operation.id,
            v4::DELETE_UPSTREAM.operation.id,
            v4::MOVE_LINK.operation.id,
            v4::UPDATE_REGISTRY.operation.id,
        ]
        .contains(&self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepted_kinds_are_read_and_written_as_a_list() {
        let written = |text: &str| text.parse::<AcceptedHazards>().map(|accepted| accepted.to_string()).ok();
        assert_eq!(written("cache_lost, ownership_lost,cache_lost").as_deref(), Some("ownership_lost,cache_lost"));
        assert_eq!(written("").as_deref(), Some("none"));
        assert_eq!(written("cache"), None);
        assert!("all".parse::<AcceptedHazards>().unwrap().is_all());
    }

    #[test]
    fn a_confirmation_covers_only_the_hazard_that_was_shown() {
        let hazard = |message: &str| Hazard { kind: HazardKind::AccountPublished, message: message.to_owned() };
        let confirmed = AcceptedHazards::default().and_shown(&[hazard("Opens `corp1` to 3 teams.")]);
        let confirmed: AcceptedHazards = confirmed.to_string().parse().unwrap();

        assert!(confirmed.accepts(&hazard("Opens `corp1` to 4 teams.")));
        assert!(confirmed.accepts(&hazard("Opens `corp1` to 1 team.")));
        assert!(!confirmed.accepts(&hazard("Opens `corp2` to 3 teams.")));
    }

    #[test]
    fn the_reference_lists_every_kind() {
        let reference = include_str!("../../../docs/reference/api.md");
        for kind in HazardKind::ALL {
            assert!(reference.contains(&format!("| `{kind}` |")), "{kind}");
        }
    }
}

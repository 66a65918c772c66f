use roadstead_proto::cache::object::DEFAULT_GROUP;
use roadstead_proto::{limits, policy};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Rule, Time};

names! {
    /// What the policy does with the newest digest of a tag.
    TagState from policy::TagState {
        /// A rule or an upstream's filter denies the tag.
        Denied = "denied",
        /// The newest digest is recalled.
        Recalled = "recalled",
        /// The newest digest has followed a recalled one, and no person has accepted it.
        WaitingForAcceptance = "waiting_for_acceptance",
        /// The newest digest has failed a required check.
        FailedCheck = "failed_check",
        /// The newest digest is waiting for a required check.
        WaitingForCheck = "waiting_for_check",
        /// A cooldown holds the newest digest.
        InCooldown = "in_cooldown",
        /// The tag is pinned to a digest.
        Pinned = "pinned",
        /// The newest digest is served.
        Serving = "serving",
    }
}

/// Filters the withheld tags.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct WithheldQuery {
    /// Filter by state.
    pub state: Option<TagState>,
    /// Filter by full name and tag (substring match).
    #[schemars(length(max = limits::REPOSITORY_NAME_MAX))]
    pub search: Option<String>,
}

/// A page of withheld tags. Only tags that a client has pulled successfully in the last 90 days are considered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WithheldTags {
    /// The tags on this page, the most serious state first.
    pub tags: Vec<WithheldTag>,
    /// The number of tags that match the query, on all pages.
    pub total: u64,
    /// When the list was computed. It is cached briefly, and computed again after every change to the policy.
    pub computed_at: Time,
    /// False if a size limit was reached, so that some tags are missing.
    pub is_complete: bool,
}

/// A tag in use whose newest digest is not served.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WithheldTag {
    /// The full name, such as `docker.io/library/alpine`.
    pub name: String,
    /// The tag.
    pub tag: String,
    /// The ID of the upstream that the image comes from.
    pub upstream_id: u64,
    /// The IDs of the virtual registries in which the tag has this state.
    pub registry_ids: Vec<u64>,
    /// Why the newest digest is not served.
    pub state: TagState,
    /// The digest that the tag points to at its upstream.
    pub newest: String,
    /// The digest that pulls get instead; null if they fail.
    pub served: Option<String>,
    /// When the state began; null if unknown.
    pub since: Option<Time>,
    /// When the state ends by itself; null if it does not.
    pub until: Option<Time>,
    /// The rule that causes the state; null for a recall or an upstream's filter.
    pub rule: Option<Rule>,
    /// The check that has failed or is awaited.
    pub check: Option<String>,
    /// The reason given for the recall or the rule, or why the check failed.
    pub reason: Option<String>,
    /// Whether a rule for particular teams matches the image, so that the state may not apply to all clients.
    pub depends_on_team: bool,
    /// Whether the rule, recall or hold is inherited from the group `default`, so that only an admin can lift it.
    #[serde(default)]
    pub is_inherited: bool,
}

impl TagState {
    /// The state as a short label for people, such as `Failed check`.
    pub fn label(self) -> &'static str {
        match self {
            Self::Denied => "Denied",
            Self::Recalled => "Recalled",
            Self::WaitingForAcceptance => "Waiting for acceptance",
            Self::FailedCheck => "Failed check",
            Self::WaitingForCheck => "Waiting for check",
            Self::InCooldown => "In cooldown",
            Self::Pinned => "Pinned",
            Self::Serving => "Serving",
        }
    }
}

impl WithheldTag {
    /// The check or rule that causes the state, followed by the reason if there is one.
    pub fn cause(&self) -> String {
        let source = if self.is_inherited { format!(" from group `{DEFAULT_GROUP}`") } else { String::new() };
        let cause = match (&self.check, &self.rule) {
            // The name of an inherited check begins with its group.
            (Some(check), _) => format!("check {check}"),
            (None, Some(rule)) => match &rule.delay {
                Some(delay) => format!("cooldown of {delay}{source}"),
                None => format!("{} rule{source}", rule.effect),
            },
            (None, None) if self.state == TagState::Denied => "upstream filter".to_owned(),
            (None, None) if self.state == TagState::WaitingForAcceptance => {
                format!("hold of the repository after a recall{source}")
            }
            (None, None) => {
                let reason = self.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
                return format!("recall{source}{reason}");
            }
        };
        let teams = self.rule.as_ref().and_then(|rule| rule.teams.as_ref());
        let teams = teams.map(|teams| format!(" for {}", teams.join(", "))).unwrap_or_default();
        match &self.reason {
            Some(reason) => format!("{cause}{teams}: {reason}"),
            None => format!("{cause}{teams}"),
        }
    }
}

use std::collections::BTreeSet;

use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::team::{self, Team, TeamPattern};
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Teams, Time, Usage};

/// A longer list of teams would not help to spot a typo.
const TEAMS_SHOWN_MAX: usize = 50;

/// An HTTP endpoint that receives notices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Webhook {
    /// The name of the webhook.
    pub name: String,
    /// The host in the webhook's URL. The rest of the URL is secret.
    pub host: String,
    /// The teams whose notices the webhook receives; empty for all teams.
    pub teams: Vec<String>,
    /// Whether the webhook is notified when a tag moves to a new digest.
    pub reports_moves: bool,
    /// The number of notices that are waiting to be delivered.
    pub pending: u64,
    /// The number of notices that were dropped, because they could not be delivered for days.
    pub dropped: u64,
    /// When notices were last delivered; null if never.
    pub delivered_at: Option<Time>,
    /// Why the last delivery attempt failed; null if it succeeded.
    pub error: Option<String>,
}

/// Adds a webhook, or replaces the one with the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WebhookSpec {
    #[serde(flatten)]
    pub name: WebhookName,
    /// The URL that notices are posted to.
    #[serde(default, with = "crate::secret_field", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", length(max = 2000))]
    pub address: Option<Secret>,
    /// The signing secret: `whsec_` followed by 24 to 64 bytes in Base64. Default: randomly generated.
    #[serde(default, with = "crate::secret_field", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", length(max = 100))]
    pub secret: Option<Secret>,
    /// Patterns of teams or projects, as in a rule. Default: all.
    #[serde(default)]
    #[schemars(length(max = 50))]
    pub teams: Vec<String>,
    /// Whether the webhook is notified when a tag moves to a new digest.
    #[serde(default)]
    pub reports_moves: bool,
    /// Guards against concurrent edits: the request is refused if the group already has a webhook with this name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub if_absent: bool,
}

/// Changes a webhook. Omitted fields keep their values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WebhookChange {
    #[serde(flatten)]
    pub name: WebhookName,
    /// The URL that notices are posted to.
    #[serde(default, with = "crate::secret_field", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", length(max = 2000))]
    pub address: Option<Secret>,
    /// The signing secret: `whsec_` followed by 24 to 64 bytes in Base64.
    #[serde(default, with = "crate::secret_field", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", length(max = 100))]
    pub secret: Option<Secret>,
    /// Patterns of teams or projects, as in a rule; empty for all.
    #[schemars(length(max = 50))]
    pub teams: Option<Vec<String>>,
    /// Whether the webhook is notified when a tag moves to a new digest.
    pub reports_moves: Option<bool>,
}

/// Names a webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WebhookName {
    /// The name of the webhook: unique in the group.
    #[schemars(length(max = limits::NAME_MAX), extend("pattern" = crate::schema::LINE))]
    pub name: String,
}

/// The secret of a webhook that was just added.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct WebhookSecret {
    /// The signing secret, as defined by Standard Webhooks. No other response contains it.
    pub secret: String,
}

/// One sentence for each pattern that selects neither a named team nor an account in `usage`, and is probably a typo.
pub fn unknown_teams(patterns: &[String], named: &Teams, usage: &[Usage]) -> Vec<String> {
    let parsed = |(name, members): (&String, &Vec<String>)| Team {
        name: name.clone(),
        members: members.iter().filter_map(|member| member.parse().ok()).collect(),
    };
    let teams = team::Teams::default().with(&Vec::from_iter(named.teams.iter().map(parsed)));
    let accounts = || usage.iter().filter_map(|row| row.who.as_deref());
    let is_known = |pattern: &TeamPattern| {
        named.teams.keys().any(|team| pattern.selects(team, &[team]))
            || accounts().any(|account| pattern.selects(account, &[teams.of(account)]))
    };

    let known = named.teams.keys().map(String::as_str).chain(accounts().map(|account| teams.of(account)));
    let known: BTreeSet<&str> = known.collect();
    let hint = if known.is_empty() || known.len() > TEAMS_SHOWN_MAX {
        String::new()
    } else {
        format!(" The known teams are {}.", Vec::from_iter(known).join(", "))
    };

    // The server reports invalid patterns.
    let valid = patterns.iter().filter_map(|text| text.parse::<TeamPattern>().ok());
    let unknown = valid.filter(|pattern| !is_known(pattern));
    unknown
        .map(|pattern| {
            format!(
                "No known team, project or token matches `{}`, so the webhook would receive no notices for it.{hint}",
                pattern.as_str()
            )
        })
        .collect()
}

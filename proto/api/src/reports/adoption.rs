use std::collections::HashSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::usage::UsageFormat;
use crate::{Effect, GroupName, Time};

/// Selects the pulls of the adoption report.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct AdoptionQuery {
    /// How many weeks it covers, up to today. Default: 4.
    #[schemars(range(min = 1, max = 53))]
    pub weeks: Option<u64>,
    /// Filter by group.
    pub group_id: Option<GroupName>,
    /// Filter by registry.
    pub registry_id: Option<u64>,
    /// The format. CSV has one line for each image to replace and principal. Default: JSON.
    pub format: Option<UsageFormat>,
}

/// How many pulls use hardened images, and which images could be replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Adoption {
    /// The hardened upstreams in the registries of the selected groups.
    pub hardened_upstreams: Vec<HardenedUpstream>,
    /// The pulls of all weeks.
    pub total: AdoptionCounts,
    /// The oldest first. The last one ends today.
    pub weeks: Vec<AdoptionWeek>,
    /// The team with the largest share of replaceable pulls first.
    pub teams: Vec<TeamAdoption>,
    /// The requested images that have a counterpart, once for each registry, the most requested first.
    pub images: Vec<ReplaceableImage>,
    /// Images whose counterpart is still being looked up. They count as having none; ask again.
    pub unchecked_images: u64,
    /// Images whose counterpart is unknown, because a hardened upstream failed to list its tags. They count as having none.
    pub failed_images: u64,
    /// False if a limit has cut the usage data or a list.
    pub is_complete: bool,
}

impl Adoption {
    /// The number of images to replace. One that is pulled through several registries counts once.
    pub fn image_count(&self) -> u64 {
        self.images.iter().map(|one| (one.upstream_id, &one.image, &one.tag)).collect::<HashSet<_>>().len() as u64
    }
}

/// An upstream that is marked as hardened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HardenedUpstream {
    /// Its ID.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// When it was created.
    pub created_at: Time,
}

/// Pulls by the kind of their image.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AdoptionCounts {
    /// All pulls. A refused request for an image with a counterpart counts too: a client with a mirror then gets it elsewhere.
    pub pulls: u64,
    /// Pulls from hardened upstreams.
    pub hardened_pulls: u64,
    /// Pulls of other images that have a counterpart, refused or not.
    pub replaceable_pulls: u64,
}

/// The pulls of seven days.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AdoptionWeek {
    /// The first day, UTC.
    #[schemars(extend("format" = "date"))]
    pub from: String,
    /// The last day, inclusive.
    #[schemars(extend("format" = "date"))]
    pub to: String,
    #[serde(flatten)]
    pub counts: AdoptionCounts,
}

/// The pulls of a team.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TeamAdoption {
    /// The group of the registries that it pulled from.
    pub group_id: u64,
    /// The first part of the projects of its jobs, such as `shop`; else the principal, such as `token:ci`.
    pub name: String,
    /// Its pulls of all weeks.
    pub total: AdoptionCounts,
    /// Its pulls in each week of the report.
    pub weeks: Vec<AdoptionCounts>,
}

/// A pulled image that has a hardened counterpart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReplaceableImage {
    /// The group of the registries that it was pulled from.
    pub group_id: u64,
    /// The registry that it was requested from.
    pub registry_id: u64,
    /// The upstream that it came from, or whose rule refused it.
    pub upstream_id: u64,
    /// The repository.
    pub image: String,
    /// The tag; null for pulls by digest.
    pub tag: Option<String>,
    /// The image to use instead.
    pub counterpart: Counterpart,
    /// The counterpart as a rule of this registry names it; null if the registry does not have its upstream.
    pub replacement: Option<String>,
    /// Its pulls.
    pub pulls: u64,
    /// The requests for it that a rule refused.
    pub refused: u64,
    /// When it was last requested.
    pub last_pulled_at: Time,
    /// The teams that pulled it, by name.
    pub teams: Vec<String>,
    /// The principals that pulled it, the one with most pulls first.
    pub principals: Vec<PrincipalPulls>,
}

/// An image at a hardened upstream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Counterpart {
    /// The hardened upstream.
    pub upstream_id: u64,
    /// The repository.
    pub image: String,
    /// The tag.
    pub tag: String,
    /// Whether it is a newer version, because the upstream lacks the requested one.
    pub is_newer: bool,
}

/// The pulls of one image by one principal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PrincipalPulls {
    /// The principal: `token:ci`, `job:group/project`, `anonymous`.
    pub principal: String,
    /// Its team.
    pub team: String,
    /// Its pulls.
    pub pulls: u64,
    /// Its requests that a rule refused.
    pub refused: u64,
    /// When it last requested the image.
    pub last_pulled_at: Time,
    /// The rule of the registry that refuses or replaces the image for it, or else warns of it. Absent without one, and in a trial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<AppliedRule>,
}

/// What a rule does to an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppliedRule {
    /// `deny`, `replace` or `warn`.
    pub effect: Effect,
    /// When it begins; null if it is in force.
    pub from: Option<Time>,
    /// The image that it answers with or recommends.
    pub instead: Option<String>,
}

/// A rule to try on past pulls.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RuleTrialQuery {
    /// The rule that would be added, as text.
    #[schemars(extend("examples" = ["deny library/python"]))]
    pub rule: String,
    /// How many days it covers, up to today. Default: 28.
    #[schemars(range(min = 1, max = 371))]
    pub days: Option<u64>,
}

/// The pulls that an additional rule would have refused at an upstream, or applied to at a registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleTrial {
    /// How many days it covers.
    pub days: u64,
    /// All pulls from the upstream or the registry in that time.
    pub upstream_pulls: u64,
    /// The pulls that the rule would have refused or applied to.
    pub pulls: u64,
    /// How many principals made them.
    pub principals: u64,
    /// How many teams made them.
    pub teams: u64,
    /// How many images they were for.
    pub images: u64,
    /// The last of them; null if there is none.
    pub last_pulled_at: Option<Time>,
    /// These pulls by principal and image, the most frequent first.
    pub refused: Vec<DeniedImage>,
    /// Whether groups that the caller cannot see use the upstream too. The rule would apply to them, and their pulls are left out.
    pub has_other_groups: bool,
    /// False if a limit has cut the usage data or the list.
    pub is_complete: bool,
}

/// The pulls of one image by one principal that a rule would have refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeniedImage {
    /// The group of the registries that it was pulled from.
    pub group_id: u64,
    /// The repository.
    pub image: String,
    /// The tag; null for pulls by digest.
    pub tag: Option<String>,
    #[serde(flatten)]
    pub by: PrincipalPulls,
}

impl RuleTrial {
    /// The result in one sentence, without its full stop. `counted` formats a number with its noun.
    pub fn summary(&self, effect: Effect, counted: impl Fn(u64, &str) -> String) -> String {
        let verb = match effect {
            Effect::Deny => "refused",
            Effect::Replace => "replaced the image in",
            Effect::Warn => "warned in",
            Effect::Allow | Effect::Pin | Effect::Cooldown | Effect::Release => "applied to",
        };
        let period = format!("in the last {}", counted(self.days, "day"));
        let (accounts, teams) = (counted(self.principals, "account"), counted(self.teams, "team"));
        match (self.principals, self.pulls) {
            (0, _) => {
                format!("It would have {verb} no pull {period}, of {} in all", counted(self.upstream_pulls, "pull"))
            }
            (_, 0) => format!(
                "It would have applied to {accounts} that asked for these images {period} without downloading them"
            ),
            _ => format!("It would have {verb} {} of {accounts} in {teams} {period}", counted(self.pulls, "pull")),
        }
    }
}

/// Belongs to every rule that denies.
pub const MIRRORS_GO_PAST: &str = "A client that uses Roadstead as a mirror falls back to the original registry after a refusal. To keep the image from such clients, replace it instead.";

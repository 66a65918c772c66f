use std::collections::HashSet;

use roadstead_proto::configuration::rule as domain;
use roadstead_proto::limits::IMAGE_DETAILS_KEPT_DAYS;
use roadstead_proto::text::counted;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::usage::UsageFormat;
use crate::hazard::Hazard;
use crate::{Coverage, Effect, GroupName, Time};

/// Selects the pulls that the report on the adoption of hardened images covers.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct AdoptionQuery {
    /// How many weeks the report covers, up to today. Default: 4.
    #[schemars(range(min = 1, max = 53))]
    pub weeks: Option<u64>,
    /// Filter by group.
    pub group_id: Option<GroupName>,
    /// Filter by registry.
    pub registry_id: Option<u64>,
    /// The format of the response. CSV has one line for each pair of a replaceable image and whoever pulled it.
    /// Default: JSON.
    pub format: Option<UsageFormat>,
}

/// How many pulls use hardened images, and which images could be replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Adoption {
    /// The upstreams that are marked as sources of hardened images, in the virtual registries of the selected groups.
    pub hardened_upstreams: Vec<HardenedUpstream>,
    /// The pull counts over all weeks of the report.
    pub total: AdoptionCounts,
    /// The pull counts of each week, oldest first. The last week ends today.
    pub weeks: Vec<AdoptionWeek>,
    /// The pull counts of each team. The team with the largest share of pulls that could use a hardened image comes
    /// first.
    pub teams: Vec<TeamAdoption>,
    /// The requested images that have a hardened equivalent, most requested first. An image is listed once for each
    /// virtual registry.
    pub images: Vec<ReplaceableImage>,
    /// The number of images whose hardened equivalent is still being looked up. They count as having none until a later
    /// request.
    pub unchecked_images: u64,
    /// The number of images for which no hardened equivalent could be looked up, because an upstream failed to list its
    /// tags. They count as having none.
    pub failed_images: u64,
    /// False if the report is partial, because the usage data or one of its lists exceeded a size limit.
    pub is_complete: bool,
    /// Which pulls may be missing from the usage data.
    #[serde(default)]
    pub coverage: Coverage,
}

impl Adoption {
    /// Whether every image has been looked up, so that one which is not listed as replaceable has no counterpart.
    pub fn is_conclusive(&self) -> bool {
        self.failed_images == 0 && self.unchecked_images == 0 && self.is_complete
    }

    /// The number of images that could be replaced by a hardened one. An image that is pulled through several
    /// registries counts once.
    pub fn image_count(&self) -> u64 {
        let distinct: HashSet<_> =
            self.images.iter().map(|image| (image.upstream_id, &image.image, &image.tag)).collect();
        distinct.len() as u64
    }
}

/// An upstream that is marked as a source of hardened images.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HardenedUpstream {
    /// The ID of the upstream.
    pub id: u64,
    /// The name of the upstream.
    pub name: String,
}

/// Pull counts, split by whether the image is hardened or could be replaced by a hardened one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AdoptionCounts {
    /// All pulls. This includes refused requests for images that have a hardened equivalent, because a client that uses
    /// Roadstead as a mirror then pulls the image from the original registry.
    pub pulls: u64,
    /// Pulls from hardened upstreams.
    pub hardened_pulls: u64,
    /// Pulls of images that are not hardened but have a hardened equivalent, including refused pulls.
    pub replaceable_pulls: u64,
}

impl AdoptionCounts {
    #[must_use]
    pub fn sum(self, other: Self) -> Self {
        Self {
            pulls: self.pulls.saturating_add(other.pulls),
            hardened_pulls: self.hardened_pulls.saturating_add(other.hardened_pulls),
            replaceable_pulls: self.replaceable_pulls.saturating_add(other.replaceable_pulls),
        }
    }
}

/// The pulls in a seven-day period.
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
    /// The group that owns the virtual registries that the team pulled from.
    pub group_id: u64,
    /// The name of the team. For CI jobs it is the first segment of the project path, such as `shop` for `shop/web`.
    /// Anyone else is their own team, such as `token:ci`.
    pub name: String,
    /// The team's pulls over all weeks of the report. Its `replaceable_pulls` cover at most the last four weeks.
    pub total: AdoptionCounts,
    /// The team's pulls in each week of the report. Before the last four weeks, it is not known which images a team has
    /// pulled, so `replaceable_pulls` is 0.
    pub weeks: Vec<AdoptionCounts>,
}

impl TeamAdoption {
    /// The number of weeks for which it is known which images a team has pulled.
    pub const RECENT_WEEKS: usize = IMAGE_DETAILS_KEPT_DAYS as usize / 7;

    /// The counts of the weeks that `total.replaceable_pulls` covers.
    pub fn recent(&self) -> AdoptionCounts {
        let recent = self.weeks.iter().rev().take(Self::RECENT_WEEKS);
        recent.copied().fold(AdoptionCounts::default(), AdoptionCounts::sum)
    }
}

/// A pulled image that could be replaced by an equivalent hardened image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReplaceableImage {
    /// The group that owns the virtual registry that the image was pulled from.
    pub group_id: u64,
    /// The virtual registry that the image was requested from.
    pub registry_id: u64,
    /// The upstream that the image came from, or whose rule refused it.
    pub upstream_id: u64,
    /// The repository of the pulled image.
    pub image: String,
    /// The full name of the pulled image. Only the repository if the registry no longer uses the upstream.
    pub name: String,
    /// The tag; null for pulls by digest.
    pub tag: Option<String>,
    /// The hardened image to use instead.
    pub counterpart: Counterpart,
    /// The name of the hardened image, as it would be written in a `replace` rule of this virtual registry. Null if the
    /// registry does not use the upstream that has the hardened image.
    pub replacement: Option<String>,
    /// The number of pulls of the image.
    pub pulls: u64,
    /// The number of requests for the image that a rule refused.
    pub refused: u64,
    /// When the image was last requested.
    pub last_pulled_at: Time,
    /// The names of the teams that pulled the image in the last four weeks.
    pub teams: Vec<String>,
    /// Who pulled the image in the last four weeks, the one with the most
    /// pulls first.
    pub pullers: Vec<PullerCounts>,
}

/// A hardened image that can replace a pulled image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Counterpart {
    /// The upstream that has the hardened image.
    pub upstream_id: u64,
    /// The repository of the hardened image.
    pub image: String,
    /// The full name of the hardened image.
    pub name: String,
    /// The tag of the hardened image.
    pub tag: String,
    /// Whether the hardened image is a newer version than the pulled one, because its upstream lacks the requested
    /// version.
    pub is_newer: bool,
}

impl Counterpart {
    /// The full name with the tag.
    pub fn tagged(&self) -> String {
        format!("{}:{}", self.name, self.tag)
    }
}

/// The pulls of one image by one token, CI project or person.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PullerCounts {
    /// Who pulled, such as `token:ci`, `job:group/project` or `anonymous`.
    pub who: String,
    /// The team that these pulls are counted for.
    pub team: String,
    /// How often they pulled the image.
    pub pulls: u64,
    /// How many of their requests for the image a rule refused.
    pub refused: u64,
    /// When they last requested the image.
    pub last_pulled_at: Time,
    /// The group rule that refuses or replaces the image for them, or otherwise one that warns about it. Absent
    /// if there is no such rule, and when a new rule is tested against past pulls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<AppliedRule>,
}

/// What a rule does to an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppliedRule {
    /// `deny`, `replace` or `warn`.
    pub effect: Effect,
    /// When the rule takes effect; null if it is already in force.
    pub from: Option<Time>,
    /// The image that the rule serves or recommends instead of the requested one.
    pub instead: Option<String>,
}

/// A request to test a new rule against past pulls, without adding it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RuleTrialQuery {
    /// The rule that would be added, as text. For a group, it may have short names such as `python`.
    #[schemars(extend("examples" = ["deny library/python"]))]
    pub rule: String,
    /// How many days of past pulls are examined, up to today. Only the last 30 days can be examined, so a higher number
    /// is lowered to that. Default: 28.
    #[schemars(range(min = 1, max = 371))]
    pub days: Option<u64>,
}

/// The result of testing a new rule against past pulls. For an upstream, it counts the pulls that the rule would have
/// refused. For a group, it counts those that the rule would have applied to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleTrial {
    /// The rule as text. For a group, its names are completed to full names.
    pub rule: String,
    /// Warnings about likely mistakes, such as a replacement that does not exist. Commands and forms ask for
    /// confirmation.
    pub doubts: Vec<String>,
    /// Remarks that need no confirmation: whom a rule of the group `default` binds, which direct pulls it would stop, and
    /// the gaps in `coverage`.
    #[serde(default)]
    pub notes: Vec<String>,
    /// The hazards of adding the rule to the group. Empty for an upstream's filter.
    pub hazards: Vec<Hazard>,
    /// How many days of past pulls were examined.
    pub days: u64,
    /// All pulls from the upstream or by the group in the examined days, whether or not the rule matches them. If an admin
    /// tries a rule that all groups inherit, these are the pulls of all groups.
    pub upstream_pulls: u64,
    /// The number of pulls that the tested rule would have refused or applied to.
    pub pulls: u64,
    /// How many tokens, CI projects and people the tested rule would have affected.
    pub pullers: u64,
    /// How many teams the tested rule would have affected.
    pub teams: u64,
    /// How many images the tested rule would have affected.
    pub images: u64,
    /// The time of the last pull that the tested rule would have affected; null if there is none.
    pub last_pulled_at: Option<Time>,
    /// The pulls that the tested rule would have affected, by image and by who pulled, the most frequent first.
    pub refused: Vec<DeniedImage>,
    /// Whether the upstream is also used by groups that the caller cannot see. The rule would apply to their pulls too,
    /// but those pulls are not counted here.
    pub has_other_groups: bool,
    /// False if the result is partial, because the usage data or the list of affected pulls exceeded a size limit.
    pub is_complete: bool,
    /// Which pulls of the examined days may be missing from the usage data.
    #[serde(default)]
    pub coverage: Coverage,
}

/// The pulls of one image by one token, CI project or person that a tested rule would have refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeniedImage {
    /// The group that owns the virtual registries that the image was pulled from.
    pub group_id: u64,
    /// The full name of the pulled image.
    pub image: String,
    /// The tag; null for pulls by digest, and `*` for direct pulls, which are counted for the whole repository.
    pub tag: Option<String>,
    #[serde(flatten)]
    pub by: PullerCounts,
}

impl RuleTrial {
    /// The doubts, followed by the messages of the hazards.
    pub fn warnings(&self) -> Vec<&str> {
        let hazards = self.hazards.iter().map(|hazard| hazard.message.as_str());
        self.doubts.iter().map(String::as_str).chain(hazards).collect()
    }

    /// The tried rule with the full names that the server has found.
    pub fn completed(&self, tried: domain::Rule) -> domain::Rule {
        match self.rule.parse::<domain::Rule>() {
            Ok(full) => domain::Rule { image: full.image, instead: full.instead.or(tried.instead), ..tried },
            Err(_) => tried,
        }
    }

    /// The result of testing a rule against past pulls, as one sentence without its full stop.
    pub fn summary(&self, effect: Effect) -> String {
        let verb = match effect {
            Effect::Deny | Effect::Require => "refused",
            Effect::Replace => "replaced the image in",
            Effect::Warn => "added a warning to",
            Effect::Allow | Effect::Pin | Effect::Cooldown => "applied to",
        };

        let period = format!("in the last {}", counted(self.days, "day"));
        let teams = counted(self.teams, "team");

        match (self.pullers, self.pulls) {
            (0, _) if self.upstream_pulls == 0 => format!("It would have {verb} no pulls {period}"),
            (0, _) => {
                format!(
                    "It would have {verb} no pulls {period}, out of {} in total",
                    counted(self.upstream_pulls, "pull")
                )
            }
            (_, 0) => format!(
                "It would have applied to {teams} that requested these images {period} without downloading them"
            ),
            _ => format!("It would have {verb} {} by {teams} {period}", counted(self.pulls, "pull")),
        }
    }
}

/// The line in the result of a recall that says who can still get the image.
pub const MIRROR_FALLBACK_WARNING: &str = "A mirror client that is not in `enforce` mode may fall back to the origin.";

//! Groups, virtual registries and their ordered links to upstreams.

use std::str::FromStr;

pub use super::id::*;
use super::prefix::{BY_NUMBER, Prefix};
use super::rule::GroupRules;
use super::team::{Teams, account_named};
use super::webhook::Webhook;
use crate::epoch::Revision;
use crate::image::namespace::Namespace;
use crate::limits;
use crate::time::Timestamp;

/// Longest region name: a DNS label, because region names appear in host names.
const REGION_NAME_MAX: usize = 63;

/// A region: gateways of one region share an object store. 1 to 63 lower-case letters, digits and `-`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RegionId(String);

/// The text is not a region name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid region `{0}`: expected 1 to 63 lower-case letters, digits or `-`")]
pub struct RegionError(String);

impl RegionId {
    /// The region if none is configured.
    pub fn default_region() -> Self {
        Self("default".to_owned())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for RegionId {
    type Err = RegionError;

    fn from_str(text: &str) -> Result<Self, RegionError> {
        let valid = (1..=REGION_NAME_MAX).contains(&text.len())
            && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        if valid { Ok(Self(text.to_owned())) } else { Err(RegionError(text.chars().take(64).collect())) }
    }
}

display_as_str!(RegionId);

/// A reference to a group, by id or by path. A text of digits is an id.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum GroupRef {
    Id(GroupId),
    Path(GroupPath),
}

/// The path of a group: segments of letters, digits, `_`, `-` and `.`, separated by `/`; never a number.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GroupPath(String);

/// The text is not a group reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid group: expected a number from 1, or a path of letters, digits, `_`, `-` and `.`, separated by `/`")]
pub struct GroupError;

impl GroupPath {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for GroupPath {
    type Err = GroupError;

    fn from_str(text: &str) -> Result<Self, GroupError> {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.');
        let is_segment = |segment: &str| !matches!(segment, "" | "." | "..") && segment.bytes().all(allowed);
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
        let valid = text.len() <= limits::GROUP_PATH_MAX && !is_number && text.split('/').all(is_segment);
        if valid { Ok(Self(text.to_owned())) } else { Err(GroupError) }
    }
}

impl GroupId {
    /// Validates an id that a client sent. GitLab's ids have 63 bits and start at 1.
    pub fn from_number(number: u64) -> Option<Self> {
        (1..=u64::MAX >> 1).contains(&number).then_some(Self(number))
    }
}

impl FromStr for GroupRef {
    type Err = GroupError;

    fn from_str(text: &str) -> Result<Self, GroupError> {
        if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
            return text.parse().ok().and_then(GroupId::from_number).map(Self::Id).ok_or(GroupError);
        }
        text.parse().map(Self::Path)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    pub id: GroupId,
    /// The path of the group, such as `default` or `platform/ci`.
    pub path: String,
    /// The rules and pins, which hold in all registries of the group.
    pub rules: GroupRules,
    pub teams: Teams,
    /// Sorted by name.
    pub webhooks: Vec<Webhook>,
    /// When the group was created.
    pub created_at: Timestamp,
}

impl Group {
    /// A group with these rules and no teams. Its path is `default` or like `team-2`.
    #[cfg(any(test, feature = "test-util"))]
    pub fn with_rules(id: u64, rules: &[&str]) -> Self {
        let rules = rules.iter().map(|text| text.parse().expect("a valid rule")).collect();
        Self {
            id: GroupId(id),
            path: if GroupId(id) == GroupId::COMPANY { "default".to_owned() } else { format!("team-{id}") },
            rules: GroupRules::new(rules).expect("valid rules"),
            teams: Teams::default(),
            webhooks: Vec::new(),
            created_at: Timestamp(0),
        }
    }

    /// An account that stands for a team or project, to explain what its pulls would get. Rules are matched against
    /// accounts, such as `job:shop/checkout` or `token:ci`.
    pub fn example_account(&self, team: &str) -> String {
        let named = self.teams.as_slice().iter().filter(|named| named.name == team);
        let members = named.flat_map(|named| &named.members).map(|member| account_named(member.as_str()));
        let members = members.filter(|member| self.teams.all_of(member).contains(&team));
        // A member that is in other teams too would add their rules.
        if let Some(member) = members.min_by_key(|member| self.teams.all_of(member).len()) {
            return member;
        }

        // A token that is in no named team is a team of its own, which people call by the token's name.
        let (account, token) = (account_named(team), format!("token:{team}"));
        let patterns = || self.rules.by_precedence().iter().flat_map(|entry| &entry.rule.teams);
        let means_token = patterns().any(|pattern| pattern.as_str() == token)
            && !patterns().any(|pattern| pattern.selects(&account, &self.teams.all_of(&account)));
        if means_token { token } else { account }
    }
}

/// A virtual registry: one pull address for an ordered list of upstreams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registry {
    /// The registry's ID, which clients can pull by: `virtual_registries/container/<id>`.
    pub id: RegistryId,
    pub group: GroupId,
    /// The registry's name, which is unique within its group.
    pub name: String,
    /// A free-text description of the registry.
    pub description: Option<String>,
    /// The prefix that selects this registry in image names. `None` if no valid prefix can be derived from the
    /// registry's name, or if the derived one is taken.
    pub prefix: Option<Prefix>,
    /// The prefix that an admin has set. It overrides the prefix derived from the registry's name.
    pub chosen_prefix: Option<Prefix>,
    /// Whether a one-word name such as `python` falls back to `library/python` at Docker Hub if no upstream has it.
    pub official_images: bool,
    /// Whether the first pull from a public host creates an upstream for it. See [`Self::automatic_host`].
    pub auto_upstreams: bool,
    /// The normalised hosts that get no automatic upstream, because a person has removed their upstream. Sorted.
    pub removed_hosts: Vec<Namespace>,
    /// Whether pulls without a token are allowed.
    pub anonymous_pull: bool,
    /// Images that are downloaded regularly, before a client pulls them.
    pub warm_up: Option<WarmUp>,
    /// The revision (raft log index) at which the registry's upstreams, their order or their rules last changed. A
    /// change invalidates the cached records of which upstream serves each tag.
    pub routing: Revision,
    /// When the registry was created.
    pub created_at: Timestamp,
    /// When the registry's settings last changed.
    pub updated_at: Timestamp,
}

/// Images that are downloaded regularly, before a client pulls them. The management API validates the values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WarmUp {
    /// Image references, as they are written in a Kubernetes manifest.
    pub images: Vec<String>,
    /// Platforms such as `linux/amd64`.
    pub platforms: Vec<String>,
    pub every_hours: u32,
    /// Also downloads the tags that clients have pulled in this many days.
    pub pulled_days: Option<u32>,
    pub last_run: Option<WarmUpRun>,
}

/// The result of a scheduled warm-up.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WarmUpRun {
    pub ended_at: Timestamp,
    /// The number of images that failed.
    pub failed: u64,
    /// The first images that failed.
    pub images: Vec<String>,
    /// The error of each image in `images`, in the same order.
    pub errors: Vec<String>,
}

impl WarmUp {
    /// Whether both schedules download the same images and platforms at the same interval. Their last runs are not
    /// compared.
    pub fn has_settings_of(&self, other: &Self) -> bool {
        (&self.images, &self.platforms) == (&other.images, &other.platforms)
            && (self.every_hours, self.pulled_days) == (other.every_hours, other.pulled_days)
    }
}

/// Reserves a current or former prefix of a virtual registry. Pulls with the prefix go to that registry. After the
/// registry is deleted, the prefix stays reserved for its group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrefixClaim {
    pub prefix: Prefix,
    /// The group is identified by its path and not by its ID, so that a group that is deleted and created again gets
    /// the same prefixes.
    pub group_path: String,
    pub registry: RegistryId,
    pub since: Revision,
}

impl Registry {
    /// A registry with default settings, which has no prefix yet.
    pub fn new(id: RegistryId, group: GroupId, name: String, routing: Revision, now: Timestamp) -> Self {
        Self {
            id,
            group,
            name,
            description: None,
            prefix: None,
            chosen_prefix: None,
            official_images: false,
            auto_upstreams: false,
            removed_hosts: Vec::new(),
            anonymous_pull: false,
            warm_up: None,
            routing,
            created_at: now,
            updated_at: now,
        }
    }

    /// The path between the host and the repository in the name of an image.
    pub fn pull_prefix(&self) -> String {
        match &self.prefix {
            Some(prefix) => prefix.to_string(),
            None => format!("{BY_NUMBER}{}", self.id),
        }
    }
}

/// The position of an upstream in a registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    pub id: LinkId,
    pub registry: RegistryId,
    pub upstream: UpstreamId,
    /// The upstream's position in the registry, from 1 and without gaps, or [`Self::AUTOMATIC`]. The upstream at 1 is
    /// asked first.
    pub position: u32,
}

impl Link {
    /// The position of every automatic upstream. They follow all others, and are no part of the order that people edit.
    pub const AUTOMATIC: u32 = u32::MAX;

    pub fn is_automatic(&self) -> bool {
        self.position == Self::AUTOMATIC
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_a_number_or_a_path() {
        for (text, number) in [("1", 1), ("785414", 785_414), ("007", 7), ("9223372036854775807", u64::MAX >> 1)] {
            assert_eq!(text.parse(), Ok(GroupRef::Id(GroupId(number))), "{text}");
        }
        for path in ["default", "platform/ci", "a.b", "7up", "1/2", "A_b-c/d"] {
            assert!(matches!(path.parse(), Ok(GroupRef::Path(parsed)) if parsed.as_str() == path), "{path}");
        }

        let long = "a".repeat(256);
        for text in [
            "",
            "0",
            "9223372036854775808",
            "99999999999999999999",
            "/a",
            "a/",
            "a//b",
            "..",
            "a/../b",
            "a b",
            "ä",
            &long,
        ] {
            assert_eq!(text.parse::<GroupRef>(), Err(GroupError), "{text}");
        }
    }
}

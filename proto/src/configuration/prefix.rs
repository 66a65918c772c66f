//! The address of a virtual registry by name: `ci` in `cache.example/ci/library/python`.
//!
//! Docker sends a request for `docker.io/bitnami/redis` to its mirror as `/v2/bitnami/redis`, with no sign that it means Docker Hub.
//! So a prefix that follows from a name is never one that an account at Docker Hub could have.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;

use super::registry::RegistryId;
use crate::epoch::Revision;
use crate::image::name::RepositoryName;

/// The path of virtual registries by number, which every one has.
pub const BY_NUMBER: &str = "virtual_registries/container/";
/// The prefix of the registry that the first start creates.
pub const FIRST: &str = "all";
const LENGTH_MAX: usize = 100;
/// The first segments of other paths, and the one host without a dot.
const RESERVED: [&str; 7] = ["api", "jwt", "localhost", "ui", "v1", "v2", "virtual_registries"];
/// Docker's own accounts that are shorter than any other may be.
const SHORT_HUB_ACCOUNTS: [&str; 3] = ["ai", "dhi", "mcp"];

/// One segment of a repository name. It has no dot, which would make it a host.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Prefix(String);

/// The text is not a valid [`Prefix`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be at most {LENGTH_MAX} lower-case letters and digits, with `-` or `_` between them, and none of {}", RESERVED.join(", "))]
pub struct PrefixError;

/// A prefix that a registry has, or has had. It leads to that registry, and stays with the group after the registry is deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrefixClaim {
    pub prefix: Prefix,
    /// Not its ID, so that a group that is deleted and created again gets the same prefixes.
    pub group_path: String,
    pub registry: RegistryId,
    pub since: Revision,
}

impl Prefix {
    /// The prefix that follows from the name of a registry: `GROUP_NAME`, or in the first group the name alone if that is safe.
    pub fn of_name(group_path: &str, is_first_group: bool, name: &str) -> Option<Self> {
        // No part has an underscore, so no name spells the prefix of another group.
        let slug = |text: &str| {
            let words = text.split(|char: char| !char.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
            words.collect::<Vec<_>>().join("-").to_ascii_lowercase()
        };
        // The first registry of a group has the name of the group.
        let name = if name == group_path { FIRST.to_owned() } else { slug(name) };
        let alone = name.parse::<Self>().ok().filter(|alone| is_first_group && !alone.may_be_hub_account());
        alone.or_else(|| {
            format!("{}_{name}", group_path.split('/').map(slug).collect::<Vec<_>>().join("--")).parse().ok()
        })
    }

    /// Parses the prefix of a setting, which an empty text removes.
    pub fn optional(text: &str) -> Result<Option<Self>, PrefixError> {
        (!text.is_empty()).then(|| text.parse()).transpose()
    }

    /// A Docker ID has 4 to 30 letters and digits.
    pub fn may_be_hub_account(&self) -> bool {
        (4..=30).contains(&self.0.len()) && !self.0.contains(['-', '_']) || SHORT_HUB_ACCOUNTS.contains(&self.as_str())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Prefix {
    type Err = PrefixError;

    fn from_str(text: &str) -> Result<Self, PrefixError> {
        let is_segment = text.parse::<RepositoryName>().is_ok() && !text.contains(['.', '/']);
        let is_valid = is_segment && text.len() <= LENGTH_MAX && !RESERVED.contains(&text);
        is_valid.then(|| Self(text.to_owned())).ok_or(PrefixError)
    }
}

impl Borrow<str> for Prefix {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_gives_a_prefix_that_belongs_neither_to_docker_hub_nor_to_another_group() {
        for (group, name, prefix) in [
            ("default", "default", Some("all")),
            ("default", "CI", Some("ci")),
            ("default", "Platform images", Some("platform-images")),
            ("default", "bitnami", Some("default_bitnami")),
            ("default", "api", Some("default_api")),
            ("default", "ghcr.io", Some("ghcr-io")),
            ("default", "shop_ci", Some("shop-ci")),
            ("shop", "ci", Some("shop_ci")),
            ("shop", "shop", Some("shop_all")),
            ("shop/web", "ci", Some("shop--web_ci")),
            ("virtual", "registries", None),
            ("shop", "★", None),
        ] {
            assert_eq!(Prefix::of_name(group, group == "default", name).as_ref().map(Prefix::as_str), prefix);
        }
    }
}

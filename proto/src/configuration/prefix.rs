//! The prefix that selects a virtual registry in an image name: `ci` in `cache.example/ci/library/python`.
//!
//! Prefixes can collide with account names at Docker Hub. Docker asks its mirror for `docker.io/bitnami/redis` as
//! `/v2/bitnami/redis`, so a virtual registry with the prefix `bitnami` would capture that request. Automatically
//! derived prefixes therefore avoid all names that could be Docker Hub accounts.

use std::borrow::Borrow;
use std::str::FromStr;

use crate::image::name::RepositoryName;

/// The path that addresses a virtual registry by its ID, as in `virtual_registries/container/7`. It works whether or
/// not the registry also has a named prefix.
pub const BY_NUMBER: &str = "virtual_registries/container/";
/// The path prefix of the virtual registry that is created when the server starts for the first time.
pub const FIRST: &str = "all";
const LENGTH_MAX: usize = 100;
/// Names that cannot be a prefix: the first segments of the gateway's other URL paths, and `localhost`, which clients
/// take for a host.
const RESERVED: [&str; 7] = ["api", "jwt", "localhost", "ui", "v1", "v2", "virtual_registries"];
/// Docker Hub accounts with fewer than the usual minimum of four characters. They belong to Docker itself.
const SHORT_HUB_ACCOUNTS: [&str; 3] = ["ai", "dhi", "mcp"];

/// The first segment of a repository name, which selects a virtual registry. It contains no dot, because clients take a
/// first segment with a dot for a host.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Prefix(String);

/// The text is not a valid [`Prefix`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be at most {LENGTH_MAX} lower-case letters and digits, optionally separated by `-` or `_`, and must not \
         be one of {}", RESERVED.join(", "))]
pub struct PrefixError;

impl Prefix {
    /// Derives a prefix of the form `<group>_<name>` from the name of a registry. In the cluster's first group, the
    /// name alone is used, unless it could be an account name at Docker Hub.
    pub fn of_name(group_path: &str, is_first_group: bool, name: &str) -> Option<Self> {
        // Reduces a name to lower-case words joined by hyphens. The result has no underscore, so a registry's name
        // cannot imitate the `<group>_<name>` prefix of another group.
        let slug = |text: &str| {
            let words = text.split(|char: char| !char.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
            words.collect::<Vec<_>>().join("-").to_ascii_lowercase()
        };

        // A group's first registry has the same name as the group. Its prefix becomes, for example, `shop_all` instead
        // of `shop_shop`.
        let name = if name == group_path { FIRST.to_owned() } else { slug(name) };
        if is_first_group
            && let Ok(alone) = name.parse::<Self>()
            && !alone.may_be_hub_account()
        {
            return Some(alone);
        }

        let group = group_path.split('/').map(slug).collect::<Vec<_>>().join("--");
        format!("{group}_{name}").parse().ok()
    }

    /// Parses the value of the `prefix` setting. An empty text means that no prefix is set.
    pub fn optional(text: &str) -> Result<Option<Self>, PrefixError> {
        if text.is_empty() { Ok(None) } else { text.parse().map(Some) }
    }

    /// Whether this could be the name of an account at Docker Hub. A Docker ID has 4 to 30 letters and digits.
    pub fn may_be_hub_account(&self) -> bool {
        let is_docker_id = (4..=30).contains(&self.0.len()) && !self.0.contains(['-', '_']);
        is_docker_id || SHORT_HUB_ACCOUNTS.contains(&self.as_str())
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
        if is_valid { Ok(Self(text.to_owned())) } else { Err(PrefixError) }
    }
}

impl Borrow<str> for Prefix {
    fn borrow(&self) -> &str {
        &self.0
    }
}

display_as_str!(Prefix);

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

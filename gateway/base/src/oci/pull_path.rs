//! Parses the virtual registry and repository in the path of a pull. The scopes of tokens use the same format.
//!
//! | path | used by |
//! |---|---|
//! | `/v2/virtual_registries/container/7/<repository>/…` | image names that contain the prefix |
//! | `/virtual_registries/container/7/v2/<repository>/…` | mirrors: engines append `/v2/` to the configured address |
//! | `/v2/<repository>/…` | mirrors of the one registry that the gateway is configured with |
//!
//! The prefix of a registry, such as `ci`, may take the place of `virtual_registries/container/7`.

use std::collections::HashMap;
use std::fmt;

use roadstead_proto::configuration::prefix::{BY_NUMBER, Prefix};
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::image::namespace::Namespace;

/// Stands for a prefix that does not exist, so that its requests are answered like those for a registry of another group.
pub const NO_REGISTRY: RegistryId = RegistryId(u64::MAX);

/// The text is not a valid registry id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NoRegistryId;

/// A repository in a virtual registry, or without one, in the registry that the gateway serves to mirrors.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RepositoryAddress {
    pub registry: Option<RegistryId>,
    pub repository: RepositoryName,
}

/// The path before `/v2/` and before the token endpoint: empty, or that of a virtual registry. Engines that use a
/// virtual registry as a mirror see it as an API of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApiBase(pub Option<RegistryId>);

impl ApiBase {
    /// Splits a path into its base and the rest.
    pub fn split(path: &str) -> (Self, &str) {
        let registry = path.strip_prefix('/').and_then(|path| path.strip_prefix(BY_NUMBER)).and_then(|below| {
            let (registry, rest) = below.split_at(below.find('/')?);
            Some((registry_id(registry).ok()?, rest))
        });
        match registry {
            Some((registry, rest)) => (Self(Some(registry)), rest),
            None => (Self(None), path),
        }
    }
}

impl fmt::Display for ApiBase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |registry| write!(f, "/{BY_NUMBER}{registry}"))
    }
}

/// The registries by their prefixes, current and former ones. A registry may have been deleted.
#[derive(Debug, Default)]
pub struct Prefixes(pub HashMap<Prefix, RegistryId>);

impl Prefixes {
    pub fn get(&self, prefix: &str) -> Option<RegistryId> {
        self.0.get(prefix).copied()
    }

    /// Splits off the prefix that a name begins with. `mirrored` is the `ns` of a request that may be meant for the mirror at `/v2/`:
    /// its name counts as having a prefix only if it cannot be one of that host.
    pub fn split(&self, name: &RepositoryName, mirrored: Option<&Namespace>) -> Option<RepositoryAddress> {
        let (prefix, rest) = name.as_str().split_once('/')?;
        // Names at Docker Hub have two segments.
        let is_unmistakable = |host: &Namespace| {
            rest.split_once('/').is_some_and(|(next, _)| host.is_docker_hub() || next == host.as_str())
        };
        let registry = self.get(prefix).filter(|_| mirrored.is_none_or(is_unmistakable))?;
        Some(RepositoryAddress { registry: Some(registry), repository: rest.parse().ok()? })
    }

    /// An address without a registry, with that of its prefix if it has one.
    pub fn locate(&self, address: &RepositoryAddress) -> RepositoryAddress {
        let by_prefix = address.registry.is_none().then(|| self.split(&address.repository, None));
        by_prefix.flatten().unwrap_or_else(|| address.clone())
    }
}

/// Splits a path below `/v2/` into the virtual registry, if it names one, and the rest.
pub fn split(path: &str) -> Result<(Option<RegistryId>, &str), NoRegistryId> {
    let Some(below) = path.strip_prefix(BY_NUMBER) else { return Ok((None, path)) };
    let (registry, rest) = below.split_once('/').unwrap_or((below, ""));
    Ok((Some(registry_id(registry)?), rest))
}

/// Accepts one spelling per registry: no sign and no leading zero.
fn registry_id(text: &str) -> Result<RegistryId, NoRegistryId> {
    let digits = !text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| digits).ok_or(NoRegistryId)
}

impl RepositoryAddress {
    /// Parses a name such as `virtual_registries/container/7/library/alpine`.
    pub fn parse(name: &str) -> Option<Self> {
        let (registry, repository) = split(name).ok()?;
        Some(Self { registry, repository: repository.parse().ok()? })
    }
}

impl fmt::Display for RepositoryAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.registry {
            Some(registry) => write!(f, "{BY_NUMBER}{registry}/{}", self.repository),
            None => fmt::Display::fmt(&self.repository, f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_base_of_a_path_is_split_off() {
        let seven = ApiBase(Some(RegistryId(7)));
        assert_eq!(ApiBase::split("/virtual_registries/container/7/v2/a/tags/list"), (seven, "/v2/a/tags/list"));
        assert_eq!(ApiBase::split("/virtual_registries/container/7/jwt/auth"), (seven, "/jwt/auth"));
        assert_eq!(seven.to_string(), "/virtual_registries/container/7");
        for path in [
            "/v2/virtual_registries/container/7/a/tags/list",
            "/virtual_registries/container/07/v2/",
            "/virtual_registries/container/7",
            "/jwt/auth",
            "",
        ] {
            assert_eq!(ApiBase::split(path), (ApiBase(None), path));
        }
        assert_eq!(ApiBase(None).to_string(), "");
    }

    #[test]
    fn each_address_has_one_spelling() {
        for name in ["virtual_registries/container/7/library/alpine", "library/alpine", "alpine"] {
            assert_eq!(RepositoryAddress::parse(name).unwrap().to_string(), name);
        }
        for name in [
            "virtual_registries/container/07/a",
            "virtual_registries/container/+7/a",
            "virtual_registries/container/7",
            "A",
        ] {
            assert_eq!(RepositoryAddress::parse(name), None, "{name}");
        }
    }
}

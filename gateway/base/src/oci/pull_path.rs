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

/// A placeholder registry ID for an unknown path prefix. No registry has this ID, so an unknown prefix gets the same
/// response as a registry that is hidden from the client.
pub const NO_REGISTRY: RegistryId = RegistryId(u64::MAX);

/// The text is not a valid registry id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NoRegistryId;

/// A repository and its virtual registry. If `registry` is `None`, the gateway uses the registry that is configured for
/// mirror requests.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RepositoryAddress {
    pub registry: Option<RegistryId>,
    pub repository: RepositoryName,
}

/// The part of a URL path before `/v2/` or the token endpoint. It is either empty or selects a virtual registry, as in
/// `/virtual_registries/container/7`. Container engines send such paths if the registry is configured as their mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApiBase(pub Option<RegistryId>);

impl ApiBase {
    /// Splits a URL path into the leading part that selects a virtual registry, if it has one, and the rest.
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

/// The virtual registries by their current and former path prefixes. An entry may refer to a deleted registry.
#[derive(Debug, Default)]
pub struct Prefixes(pub HashMap<Prefix, RegistryId>);

impl Prefixes {
    pub fn get(&self, prefix: &str) -> Option<RegistryId> {
        self.0.get(prefix).copied()
    }

    /// Splits a name such as `ci/library/alpine` into the virtual registry with the prefix `ci`, and the repository
    /// `library/alpine`. Returns `None` if the first segment is not a registry's prefix.
    ///
    /// `mirrored` is the host in the request's `?ns=` parameter, if any. The name is not split if, as a whole, it could
    /// be a repository at that host.
    pub fn split(&self, name: &RepositoryName, mirrored: Option<&Namespace>) -> Option<RepositoryAddress> {
        let (prefix, rest) = name.as_str().split_once('/')?;
        // Whether the name cannot be a real repository at `host`, so that its first segment must be a registry prefix.
        // At Docker Hub, this holds for a name with more than two segments. At other hosts, it holds if the second
        // segment repeats the host, as in `ci/quay.io/org/app`.
        let is_unmistakable = |host: &Namespace| {
            rest.split_once('/').is_some_and(|(next, _)| host.is_docker_hub() || next == host.as_str())
        };
        let registry = self.get(prefix).filter(|_| mirrored.is_none_or(is_unmistakable))?;
        Some(RepositoryAddress { registry: Some(registry), repository: rest.parse().ok()? })
    }

    /// If `address` has no registry and its repository name begins with a registry's prefix, selects that registry and
    /// removes the prefix. Other addresses are returned unchanged.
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

/// Parses a registry ID. A sign or a leading zero is refused, so that each ID has only one spelling.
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

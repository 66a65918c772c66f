//! Parses the virtual registry and repository in the path of a pull. The scopes of tokens use the same format.
//!
//! | path | used by |
//! |---|---|
//! | `/v2/virtual_registries/container/7/<repository>/…` | image names that contain the prefix |
//! | `/virtual_registries/container/7/v2/<repository>/…` | mirrors: engines append `/v2/` to the configured address |
//! | `/v2/<repository>/…` | mirrors of the one registry that the gateway is configured with |
//!
//! The prefix of a registry, such as `ci`, may take the place of `virtual_registries/container/7`.

use std::fmt;

use roadstead_proto::configuration::prefix::BY_NUMBER;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::name::RepositoryName;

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
        if let Some(relative) = path.strip_prefix('/')
            && let Some(below) = relative.strip_prefix(BY_NUMBER)
            && let Some(slash) = below.find('/')
            && let Ok(registry) = parse_registry_id(&below[..slash])
        {
            return (Self(Some(registry)), &below[slash..]);
        }

        (Self(None), path)
    }
}

impl fmt::Display for ApiBase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(registry) => write!(f, "/{BY_NUMBER}{registry}"),
            None => Ok(()),
        }
    }
}

/// Splits a path below `/v2/` into the virtual registry, if it names one, and the rest.
pub fn split(path: &str) -> Result<(Option<RegistryId>, &str), NoRegistryId> {
    let Some(below) = path.strip_prefix(BY_NUMBER) else { return Ok((None, path)) };
    let (registry, rest) = below.split_once('/').unwrap_or((below, ""));
    Ok((Some(parse_registry_id(registry)?), rest))
}

/// Parses a registry ID. A sign or a leading zero is refused, so that each ID has only one spelling.
fn parse_registry_id(text: &str) -> Result<RegistryId, NoRegistryId> {
    if text.starts_with('0') || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(NoRegistryId);
    }
    text.parse().map_err(|_| NoRegistryId)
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

//! Selects a virtual registry by the first segment of an image name.

use super::pull_path::RepositoryAddress;
use roadstead_proto::configuration::prefix::Prefix;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::image::namespace::Namespace;
use std::collections::HashMap;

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

//! The *source* of a repository: the host that has served its name without a host in a virtual registry.
//!
//! The order of a registry's upstreams decides only the first pull of such a name. After that the name stays with its
//! source, so that nobody can take it over by publishing it at a public registry. Sources are kept apart from the cache
//! entries, and outlast them.

use std::sync::Arc;

use crate::configuration::registry::{RegistryId, UpstreamId};
use crate::configuration::upstream::UpstreamSettings;
use crate::day::Day;
use crate::image::name::RepositoryName;

/// The most former sources that are kept for a name. A name rarely has even one.
pub const FORMER_SOURCES_MAX: usize = 4;

/// A name without a host in a virtual registry.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SourceKey {
    pub registry: RegistryId,
    /// The name as clients write it. For an official image, it may lack `library/`.
    pub repository: RepositoryName,
}

/// Where a name without a host comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepositorySource {
    pub current: SourceHost,
    /// The hosts that served the name before, the latest first.
    pub former: Vec<SourceHost>,
    /// The searched upstreams that were ahead of `current` when it became the source. If another one is ahead of it
    /// now, the order has changed.
    pub passed: Vec<UpstreamId>,
    /// See [`UpstreamSettings::keeps_private`]. It is stored, because it matters most when the upstream is gone.
    pub is_private: bool,
    /// When the name was last served. At the limit, this decides which sources are dropped.
    pub used_on: Day,
}

impl RepositorySource {
    /// Notes that another host has served the name, unless that is already known.
    pub fn add_former(&mut self, host: SourceHost) {
        if self.former.iter().chain([&self.current]).all(|known| known.host != host.host) {
            self.former.insert(0, host);
            self.former.truncate(FORMER_SOURCES_MAX);
        }
    }
}

/// A host that has served a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceHost {
    /// The start of its images' full names, such as `docker.io`.
    pub host: Arc<str>,
    /// The upstream through which it did so first.
    pub upstream: UpstreamId,
}

impl UpstreamSettings {
    /// Whether the name of a repository at this upstream is *private*: the upstream is not public or has an account.
    /// Docker Hub's official images are not private.
    pub fn keeps_private(&self, repository: &RepositoryName) -> bool {
        let is_official = repository.is_official() && self.is_docker_hub();
        !is_official && (self.has_account() || !self.is_public())
    }
}

/// Asks for the source of one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceQuery(pub SourceKey);

/// Asks for the next page of a registry's sources, in the order of their names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourcesQuery {
    pub registry: RegistryId,
    pub after: Option<RepositoryName>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourcesPage {
    pub sources: Vec<NamedSource>,
    /// The value of `after` for the next page. `None` if this is the last one.
    pub next: Option<RepositoryName>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedSource {
    pub repository: RepositoryName,
    pub source: RepositorySource,
}

/// The number of a registry's sources.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SourceCount {
    pub sources: u64,
}

/// How far the sources have been derived from the data of a release that did not record them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SourceDerivation {
    /// The last name that was examined.
    pub after: Option<SourceKey>,
    pub is_complete: bool,
}

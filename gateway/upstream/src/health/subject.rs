//! What a request asks an upstream for. A failure pauses the requests that have its cause in common.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use roadstead_proto::image::name::RepositoryName;

use super::namespace_limits::NamespaceKey;
use crate::request_kind::RequestKind;

/// What a request asks for.
#[derive(Debug, Clone)]
pub(crate) struct Subject {
    pub(super) kind: RequestKind,
    pub(super) repository: RepositoryName,
    /// Hash of the repository and the path below it.
    pub(super) content: u64,
}

impl Subject {
    /// `path` follows the repository in the URL, such as `manifests/latest`.
    pub(crate) fn new(kind: RequestKind, repository: &RepositoryName, path: &str) -> Self {
        Self { kind, repository: repository.clone(), content: hash((repository.as_str(), path)) }
    }
}

/// The namespace of a repository. A name with one segment is its own namespace.
pub(super) fn namespace_of(repository: &RepositoryName) -> NamespaceKey {
    let name = repository.as_str();
    NamespaceKey(hash(name.rsplit_once('/').map_or(name, |(namespace, _)| namespace)))
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

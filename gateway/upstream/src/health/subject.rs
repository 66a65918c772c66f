//! What a request asks an upstream for. A failure is attributed to the repository, namespace or upstream of its request.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use roadstead_proto::image::name::RepositoryName;

use crate::request_kind::{Purpose, RequestKind};

/// Most scopes whose failures or limits are remembered. Those of the whole upstream always are.
pub(super) const SCOPES_MAX: usize = 1000;

/// What a request asks for, and why.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub(crate) kind: RequestKind,
    pub(crate) purpose: Purpose,
    pub(crate) repository: &'a RepositoryName,
    /// Whether the request continues a running download. That has a retry budget of its own, so the request is never
    /// refused or repeated, and only its success is recorded.
    pub(crate) is_resume: bool,
}

/// A repository and its namespace, as hashes. The namespace is the name without its last segment, such as `library` for
/// `library/ubuntu`. A name with one segment is its own namespace.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    repository: u64,
    pub(super) namespace: u64,
}

impl Place {
    pub(super) fn of(repository: &RepositoryName) -> Self {
        let name = repository.as_str();
        let namespace = name.rsplit_once('/').map_or(name, |(namespace, _)| namespace);
        Self { repository: hash(name), namespace: hash(namespace) }
    }

    /// The scopes that contain this place, the narrowest first.
    pub(super) fn scopes(self) -> [Scope; 3] {
        [Scope::Repository(self.repository), Scope::Namespace(self.namespace), Scope::Upstream]
    }
}

/// The part of an upstream that a failure is attributed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    Repository(u64),
    Namespace(u64),
    Upstream,
}

pub(crate) fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

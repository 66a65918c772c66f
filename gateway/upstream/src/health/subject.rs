//! What a request asks an upstream for. A failure pauses the requests that have its cause in common.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use roadstead_proto::image::name::RepositoryName;

use crate::request_kind::{Purpose, RequestKind};

/// What a request asks for, and why.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subject {
    pub(super) kind: RequestKind,
    pub(super) purpose: Purpose,
    pub(super) place: Place,
    /// Hash of the repository and the path below it.
    pub(super) content: u64,
    /// Whether the request continues a running download. That has a retry budget of its own, so the request is never
    /// refused or repeated, and only its success is recorded.
    pub(crate) is_resume: bool,
}

impl Subject {
    /// `path` follows the repository in the URL, such as `manifests/latest`.
    pub(crate) fn new(kind: RequestKind, purpose: Purpose, repository: &RepositoryName, path: &str) -> Self {
        let content = hash((repository.as_str(), path));
        Self { kind, purpose, place: Place::of(repository), content, is_resume: false }
    }
}

/// A repository and its namespace, as hashes. The namespace is the name without its last segment, such as `library` for
/// `library/ubuntu`. A name with one segment is its own namespace.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Place {
    pub(super) repository: u64,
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

    pub(super) fn is_in(self, scope: Scope) -> bool {
        self.scopes().contains(&scope)
    }
}

/// The part of an upstream that a failure is attributed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    Repository(u64),
    Namespace(u64),
    Upstream,
}

impl Scope {
    /// The next narrower part of this scope that `place` is in. A repository has no parts.
    pub(super) fn part(self, place: Place) -> Option<u64> {
        match self {
            Self::Repository(_) => None,
            Self::Namespace(_) => Some(place.repository),
            Self::Upstream => Some(place.namespace),
        }
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

//! The content of the upstream: repositories with tags, manifests and blobs.

use std::collections::{BTreeMap, HashMap};

use crate::content::Content;
use crate::image::{Blob, Manifest};
use crate::index::Bundle;

#[derive(Debug, Default)]
pub(super) struct Repositories {
    repositories: BTreeMap<String, Repository>,
}

#[derive(Debug, Default)]
pub(super) struct Repository {
    tags: BTreeMap<String, String>,
    manifests: HashMap<String, Manifest>,
    blobs: HashMap<String, Blob>,
}

impl Repositories {
    pub(super) fn push(&mut self, repository: &str, tag: &str, bundle: Bundle) {
        let repository = self.repositories.entry(repository.to_owned()).or_default();
        repository.tags.insert(tag.to_owned(), bundle.top.digest().to_owned());

        for manifest in bundle.inner.into_iter().chain([bundle.top]) {
            // Most registries store manifests as blobs and also serve them as blobs.
            let blob = Blob::new(manifest.media_type(), Content::literal(manifest.bytes().clone()));
            repository.blobs.insert(manifest.digest().to_owned(), blob);
            repository.manifests.insert(manifest.digest().to_owned(), manifest);
        }
        for blob in bundle.blobs {
            repository.blobs.insert(blob.digest().to_owned(), blob);
        }
    }

    /// Points the tag at the manifest. Returns false if the repository has no such manifest.
    pub(super) fn retag(&mut self, repository: &str, tag: &str, digest: &str) -> bool {
        let Some(repository) = self.repositories.get_mut(repository) else {
            return false;
        };

        let exists = repository.manifests.contains_key(digest);
        if exists {
            repository.tags.insert(tag.to_owned(), digest.to_owned());
        }
        exists
    }

    /// Returns whether the tag, manifest or blob existed.
    pub(super) fn remove(&mut self, repository: &str, reference: &str) -> bool {
        let Some(repository) = self.repositories.get_mut(repository) else {
            return false;
        };

        let manifest = repository.manifests.remove(reference).is_some();
        let blob = repository.blobs.remove(reference).is_some();
        let before = repository.tags.len();
        repository.tags.retain(|tag, digest| tag != reference && (!manifest || digest != reference));
        manifest || blob || repository.tags.len() < before
    }

    pub(super) fn repository(&self, name: &str) -> Option<&Repository> {
        self.repositories.get(name)
    }

    /// Finds a blob in any repository. The simulated CDN needs this, because its URLs contain no repository name.
    pub(super) fn any_blob(&self, digest: &str) -> Option<&Blob> {
        self.repositories.values().find_map(|repository| repository.blob(digest))
    }
}

impl Repository {
    pub(super) fn manifest(&self, reference: &str) -> Option<&Manifest> {
        let digest = self.tags.get(reference).map_or(reference, String::as_str);
        self.manifests.get(digest)
    }

    pub(super) fn blob(&self, digest: &str) -> Option<&Blob> {
        self.blobs.get(digest)
    }

    pub(super) fn tags(&self) -> impl Iterator<Item = &str> {
        self.tags.keys().map(String::as_str)
    }

    /// Each tag, with the digest that it points at.
    pub(super) fn tagged_digests(&self) -> impl Iterator<Item = (&str, &str)> {
        self.tags.iter().map(|(tag, digest)| (tag.as_str(), digest.as_str()))
    }

    pub(super) fn manifests(&self) -> impl Iterator<Item = &Manifest> {
        self.manifests.values()
    }

    /// The manifests whose subject is the digest `subject`. They are sorted by digest, so that the response is
    /// deterministic.
    pub(super) fn referrers(&self, subject: &str) -> Vec<&Manifest> {
        let mut referrers: Vec<&Manifest> =
            self.manifests.values().filter(|manifest| manifest.subject() == Some(subject)).collect();
        referrers.sort_by_key(|manifest| manifest.digest());
        referrers
    }
}

//! The cached images of a group with their sizes and pulls. A listing of all images reads the record of every stored
//! object, so it is cached. A listing of one repository is computed for each request.

use std::collections::{BTreeMap, HashMap};

use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::cache::object::ReferencedObject;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::time::Timestamp;

use crate::adoption::weeks::AccountPulls;

/// The maximum number of images in one listing.
const IMAGES_MAX: usize = 100_000;
/// The maximum number of manifests by whose digest an image in the listing can be found.
const MANIFESTS_MAX: usize = 200_000;
/// Maximum number of per-tag and per-team pull counts in one listing.
const PULL_ROWS_MAX: usize = 500_000;

/// A repository of an upstream.
pub(super) type ImageKey = (RepositoryName, UpstreamId);

#[derive(Debug, Default)]
pub(super) struct ListedImage {
    pub(super) bytes: u64,
    pub(super) shared_bytes: u64,
    pub(super) pulls: u64,
    /// How many of the pulls were of signature tags and other attachments.
    attachment_pulls: u64,
    /// When the image was last used, as `(is_from_manifest, time)`. The flag comes first, so that `max` prefers the use
    /// of a manifest to that of a layer. A layer may have been used by another image.
    last_used: (bool, Timestamp),
    pub(super) is_hardened: bool,
    pub(super) is_replaceable: bool,
    /// When a pull of the image last failed. `None` if none failed, or if the image has been used since.
    pub(super) failed_at: Option<Timestamp>,
}

impl ListedImage {
    pub(super) fn last_used(&self) -> Timestamp {
        self.last_used.1
    }

    /// Whether the repository was pulled from, but only for signatures and other attachments.
    pub(super) fn has_only_attachments(&self) -> bool {
        self.pulls > 0 && self.attachment_pulls == self.pulls
    }
}

#[derive(Debug, Default)]
pub(super) struct ImagePulls {
    pub(super) tags: BTreeMap<Tag, u64>,
    pub(super) teams: BTreeMap<String, u64>,
    /// Maps each pulled tag to the hardened image that could replace it, by its full name and tag.
    pub(super) counterparts: BTreeMap<String, String>,
}

#[derive(Debug, Default)]
pub struct ImageListing {
    pub(super) images: BTreeMap<ImageKey, ListedImage>,
    /// The pull counts. They include images that are not stored, and images from upstreams of other groups.
    pub(super) pulls: HashMap<ImageKey, ImagePulls>,
    /// The index for the search by digest. It is sorted, because the stored objects are read in the order of their
    /// digests.
    manifests: Vec<(Digest, ImageKey)>,
    /// Whether there were too many manifests for that index, so that a search by digest may miss an image.
    pub(super) lacks_digests: bool,
    pull_rows: usize,
    pub(super) bytes: u64,
    pub(super) is_cut: bool,
    /// How many stored objects and statistics rows were processed, including those that do not appear in the listing.
    pub(super) rows_read: usize,
}

impl ImageListing {
    /// Adds a stored blob or manifest to the images that use it. `hardened` maps each upstream of the listing to
    /// whether it serves hardened images. Images of other upstreams are ignored, and so are repositories other than
    /// `only`, if that is set.
    pub(super) fn add_object(
        &mut self,
        object: &ReferencedObject,
        hardened: &HashMap<UpstreamId, bool>,
        only: Option<&RepositoryName>,
    ) {
        self.rows_read += 1;
        let size = object.stored.size;
        let is_manifest = object.stored.kind == ContentKind::Manifest;
        let listed = object.references.iter().zip(&object.last_uses);
        let mut listed: Vec<_> = listed.filter(|((upstream, _), _)| hardened.contains_key(upstream)).collect();
        let is_shared = listed.len() > 1;
        listed.retain(|((_, repository), _)| only.is_none_or(|only| only == repository));
        if !listed.is_empty() {
            self.bytes += size;
        }

        for &((upstream, repository), used) in &listed {
            let key = (repository.clone(), *upstream);
            if self.images.len() >= IMAGES_MAX && !self.images.contains_key(&key) {
                self.is_cut = true;
                continue;
            }
            if is_manifest && self.manifests.len() < MANIFESTS_MAX {
                self.manifests.push((object.object.digest, key.clone()));
            } else if is_manifest {
                self.lacks_digests = true;
            }

            let image = self.images.entry(key).or_default();
            image.bytes += size;
            if is_shared {
                image.shared_bytes += size;
            }
            image.last_used = image.last_used.max((is_manifest, *used));
            image.is_hardened = hardened.get(upstream) == Some(&true);
        }
    }

    /// Adds the pulls of one account to their image. Must be called after all stored objects were added.
    pub(super) fn add_pulls(&mut self, AccountPulls { image, counts, .. }: &AccountPulls, team: String) {
        self.rows_read += 1;
        let key = (image.repository.clone(), image.upstream);
        if let Some(listed) = self.images.get_mut(&key) {
            listed.pulls = listed.pulls.saturating_add(counts.pulls);
            if image.tag.as_ref().is_some_and(|tag| tag.subject().is_some()) {
                listed.attachment_pulls = listed.attachment_pulls.saturating_add(counts.pulls);
            }
            listed.last_used.1 = listed.last_used.1.max(counts.last_pulled_at.unwrap_or_default());
        }

        if self.pull_rows >= PULL_ROWS_MAX {
            self.is_cut = true;
            return;
        }

        let ImagePulls { tags, teams, .. } = self.pulls.entry(key).or_default();
        let before = tags.len() + teams.len();
        if let Some(tag) = &image.tag {
            let of_tag = tags.entry(tag.clone()).or_default();
            *of_tag = of_tag.saturating_add(counts.pulls);
        }
        let of_team = teams.entry(team).or_default();
        *of_team = of_team.saturating_add(counts.pulls);
        self.pull_rows += tags.len() + teams.len() - before;
    }

    pub(super) fn add_counterpart(&mut self, key: &ImageKey, tag: String, counterpart: String) {
        if let Some(listed) = self.images.get_mut(key) {
            listed.is_replaceable = true;
        }
        if let Some(pulls) = self.pulls.get_mut(key) {
            pulls.counterparts.insert(tag, counterpart);
        }
    }

    /// Marks an image as failing, unless it was used after the failure. Must be called after all pulls were added.
    pub(super) fn add_failure(&mut self, key: &ImageKey, at: Timestamp) {
        if let Some(listed) = self.images.get_mut(key).filter(|listed| listed.last_used() <= at) {
            listed.failed_at = listed.failed_at.max(Some(at));
        }
    }

    pub(super) fn rows(&self) -> usize {
        self.images.len() + self.manifests.len() + self.pull_rows
    }

    /// Finds the manifests whose digest begins with `start`. Returns their images, each with one matching digest.
    pub(super) fn with_digest(&self, start: &str) -> HashMap<&ImageKey, Digest> {
        let first = self.manifests.partition_point(|(digest, _)| digest.to_string().as_str() < start);
        let rest = &self.manifests[first..];
        let matching = &rest[..rest.partition_point(|(digest, _)| digest.to_string().starts_with(start))];
        matching.iter().map(|(digest, key)| (key, *digest)).collect()
    }

    /// Finds a repository for a "did you mean" hint. Its name, or the last segment of its name, differs from `text` by
    /// at most one typing error.
    pub(super) fn similar(&self, text: &str) -> Option<&ImageKey> {
        self.images.keys().find(|(name, _)| {
            let mut spellings = name.as_str().rsplit('/').take(1).chain([name.as_str()]);
            spellings.any(|spelling| is_typing_error(spelling.as_bytes(), text.as_bytes()))
        })
    }
}

/// Whether one character is missing, added or replaced, or two neighbours are swapped.
fn is_typing_error(name: &[u8], typed: &[u8]) -> bool {
    let start = name.iter().zip(typed).take_while(|(a, b)| a == b).count();
    let (name, typed) = (&name[start..], &typed[start..]);
    let end = name.iter().rev().zip(typed.iter().rev()).take_while(|(a, b)| a == b).count();
    match (&name[..name.len() - end], &typed[..typed.len() - end]) {
        ([] | [_], [] | [_]) => true,
        ([first, second], swapped) => swapped == [*second, *first],
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typing_error_is_one_edit() {
        for (typed, expected) in [
            ("pyhton", true),
            ("pyton", true),
            ("pythons", true),
            ("pithon", true),
            ("pytohn3", false),
            ("ruby", false),
        ] {
            assert_eq!(is_typing_error(b"python", typed.as_bytes()), expected, "{typed}");
        }
    }
}

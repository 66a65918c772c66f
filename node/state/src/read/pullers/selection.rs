//! Decides whose pulls answer a search for digests.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::records::statistics::UNKNOWN_DIGEST;

use super::page::{Flow, PageReader, WantedDigests};
use crate::read::related_manifests::RelatedManifests;
use crate::records::pull_indexes::PulledImage;
use crate::rows::{Rows, RowsError};
use crate::table::{PULLED_DIGESTS, PULLS, PrefixOf};

/// The images whose rows are read, and the pulls in those rows that count.
pub(super) struct Selection {
    pub(super) images: BTreeSet<PulledImage>,
    pub(super) wanted: WantedDigests,
}

impl Selection {
    /// A runner that only checks a tag gets the digest of the index, and runs the platform. A client with a lock file may
    /// get only the platform, and runs the same image as those that got the index. So `digests` lead to their indexes
    /// and to their platforms, whereas `others` stand only for themselves.
    pub(super) fn new(
        rows: &dyn Rows,
        related: &RelatedManifests<'_>,
        group: Option<GroupId>,
        digests: &[Digest],
        others: &[Digest],
    ) -> Result<Self, RowsError> {
        let named = BTreeSet::from_iter(digests.iter().copied());
        let mut with_indexes = named.clone();
        let mut platforms = BTreeSet::from_iter(others.iter().copied());
        let mut repositories = BTreeSet::new();
        for digest in &named {
            for place in related.places(digest)? {
                with_indexes.extend(related.outer_indexes(&place, digest)?);
                platforms.extend(RelatedManifests::nested_platforms(rows, &place, digest)?);
                repositories.insert(place.repository);
            }
        }

        // The records also know the indexes that have left the cache.
        let mut images = BTreeSet::new();
        let mut pending = Vec::from_iter(with_indexes.iter().copied());
        while let Some(digest) = pending.pop() {
            for image in linked_images(rows, group, (digest,))? {
                if with_indexes.insert(image.digest) {
                    pending.push(image.digest);
                }
                if named.contains(&digest) {
                    repositories.insert(image.repository.clone());
                }
                images.insert(image);
            }
        }
        for platform in platforms.difference(&with_indexes) {
            images.extend(linked_images(rows, group, (platform,))?);
        }

        // A client that was refused by name may have pulled any digest of the repository from the origin.
        for repository in &repositories {
            images.extend(linked_images(rows, group, (UNKNOWN_DIGEST, repository))?);
        }

        let alone = with_indexes.into_iter().chain(platforms).chain([UNKNOWN_DIGEST]).collect();
        Ok(Self { images, wanted: WantedDigests { with_platforms: named, alone } })
    }

    pub(super) fn read(&self, reader: &mut PageReader<'_>) -> Result<Flow, RowsError> {
        for image in &self.images {
            let range = PULLS.start_of((image.group, &image.repository, image.digest));
            let flow = reader.read(&range, Some(&self.wanted))?;
            if flow.is_break() {
                return Ok(flow);
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// The images of one group, or of all, to which a digest leads.
pub(super) fn linked_images(
    rows: &dyn Rows,
    only_group: Option<GroupId>,
    prefix: impl PrefixOf<(Digest, RepositoryName, GroupId, Digest)>,
) -> Result<Vec<PulledImage>, RowsError> {
    let mut images = Vec::new();
    for row in PULLED_DIGESTS.scan(rows, prefix, None, usize::MAX)? {
        let (_, repository, group, digest) = row.key()?;
        if only_group.is_none_or(|id| id == group) {
            images.push(PulledImage { group, repository, digest });
        }
    }
    Ok(images)
}

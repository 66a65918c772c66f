//! Derives the platforms in use for a repository that has no record of them, because it was last pulled before version
//! 0.3. Its next pull stores the result.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use roadstead_base::oci::manifest;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStoreExt as _};
use roadstead_proto::records::facts::InUseQuery;
use roadstead_proto::records::platforms::{PlatformPulls, PlatformsQuery};
use roadstead_proto::time::Timestamp;

use super::StoredImages;
use super::in_use::pull_of_entry;

/// The most pages of a repository's images that are read. They are ordered by digest, so these are a fair sample.
const PAGES_MAX: usize = 3;
/// The most indexes that are read to learn the names of platforms.
const INDEXES_MAX: usize = 100;

/// When each entry of an index was last pulled.
type PulledEntries = BTreeMap<Digest, Timestamp>;

impl StoredImages<'_> {
    pub(super) async fn earlier_pulls(&self) -> Result<PlatformPulls, MetaError> {
        let mut indexes = Vec::from_iter(self.pulled_indexes().await?);
        // A rarely used platform is most likely in an index from which many entries were pulled.
        indexes.sort_by_key(|(_, pulled)| Reverse((pulled.len(), pulled.values().max().copied())));
        indexes.truncate(INDEXES_MAX);

        let mut pulls = PlatformPulls::default();
        for (index, pulled) in indexes {
            let Some(index) = self.manifest(index).await else { continue };
            let entries = manifest::index_entries(&index.bytes);
            for pull in pulled.into_iter().filter_map(|(digest, at)| pull_of_entry(&entries, digest, at)) {
                pulls.add(pull);
            }
        }
        Ok(pulls)
    }

    async fn pulled_indexes(&self) -> Result<BTreeMap<Digest, PulledEntries>, MetaError> {
        let PlatformsQuery { group, name } = self.query();
        let now = self.manifests.clock.now();
        let mut query = InUseQuery { group, name: Some(name), now, with_platforms: true, after: None };

        let mut indexes = BTreeMap::<Digest, PulledEntries>::new();
        for _ in 0..PAGES_MAX {
            let page = self.manifests.metadata.meta.query(&query, Consistency::Local).await?;
            for image in &page.images {
                for index in &image.facts.indexes {
                    indexes.entry(*index).or_default().insert(image.facts.digest, image.last_used_at);
                }
            }

            query.after = page.next;
            if query.after.is_none() {
                break;
            }
        }
        Ok(indexes)
    }
}

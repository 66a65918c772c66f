//! Finds the platforms of a repository that clients use. A platform is in use if a client has requested its manifest
//! within [`IN_USE`](roadstead_proto::records::facts::IN_USE). Being cached is not enough, because Roadstead's own
//! downloads would then keep a platform in use for ever.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use roadstead_access::authorization::Permit;
use roadstead_api::Platform;
use roadstead_base::oci::manifest::{self, EntryPlatform, IndexEntry};
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStoreExt as _};
use roadstead_proto::records::facts::InUseQuery;
use roadstead_proto::time::Timestamp;

use super::WarmUp;

/// The most pages of a repository's images that are read. They are ordered by digest, so these are a fair sample.
const PAGES_MAX: usize = 3;
/// The most indexes that are read to learn the names of platforms.
const INDEXES_MAX: usize = 100;

/// What clients pull from the indexes of one repository.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlatformsInUse {
    /// Empty if no client has pulled a platform of an index that is still cached.
    pub platforms: Vec<Platform>,
}

/// The entries of one index that are in use.
#[derive(Default)]
struct PulledEntries {
    digests: BTreeSet<Digest>,
    last_used_at: Timestamp,
}

impl PlatformsInUse {
    fn add(&mut self, entry: IndexEntry) {
        if entry.subject.is_some() {
            return;
        }

        let Some(EntryPlatform { os, architecture, variant }) = entry.platform else { return };
        let platform = Platform { os, architecture, variant };
        if !self.platforms.contains(&platform) {
            self.platforms.push(platform);
        }
    }
}

impl WarmUp {
    /// The platforms that the permit's group uses of its repository at `view`. No upstream is asked.
    ///
    /// # Errors
    /// If the metadata is unavailable.
    pub async fn platforms_in_use(
        &self,
        permit: &Permit,
        view: &Arc<UpstreamView>,
    ) -> Result<PlatformsInUse, MetaError> {
        let mut indexes = Vec::from_iter(self.pulled_indexes(permit, view).await?);
        // A rarely used platform is most likely in an index from which many entries were pulled.
        indexes.sort_by_key(|(_, pulled)| Reverse((pulled.digests.len(), pulled.last_used_at)));
        indexes.truncate(INDEXES_MAX);

        let manifests = self.resolver.manifests();
        let mut in_use = PlatformsInUse::default();
        for (digest, pulled) in indexes {
            let Some(index) = manifests.cached(permit, view, &digest).await else { continue };
            for entry in manifest::index_entries(&index.bytes) {
                if pulled.digests.contains(&entry.digest) {
                    in_use.add(entry);
                }
            }
        }
        Ok(in_use)
    }

    async fn pulled_indexes(
        &self,
        permit: &Permit,
        view: &UpstreamView,
    ) -> Result<BTreeMap<Digest, PulledEntries>, MetaError> {
        self.statistics.flush().await;

        let name = Some(view.full_name(permit.repository()));
        let mut query =
            InUseQuery { group: permit.group(), name, now: self.clock.now(), with_platforms: true, after: None };
        let mut indexes = BTreeMap::<Digest, PulledEntries>::new();
        for _ in 0..PAGES_MAX {
            let page = self.meta.query(&query, Consistency::Local).await?;
            for image in &page.images {
                for index in &image.facts.indexes {
                    let pulled = indexes.entry(*index).or_default();
                    pulled.digests.insert(image.facts.digest);
                    pulled.last_used_at = pulled.last_used_at.max(image.last_used_at);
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

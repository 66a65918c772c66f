//! Waits for results that are recorded after an answer.

use roadstead_proto::cache::entry::BlobLocation;
use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, ContentQuery, TagEntryQuery};

use crate::support::gateway::{GatewayFixture, eventually};

impl GatewayFixture {
    /// The current location of a digest.
    pub(crate) async fn live(&self, digest: &str) -> Option<BlobLocation> {
        let query = ContentQuery {
            upstreams: Vec::new(),
            repository: "any".parse().unwrap(),
            digest: digest.parse().unwrap(),
            region: RegionId::default_region(),
        };
        self.meta.query(&query, Consistency::Local).await.unwrap().location
    }

    /// Whether a digest is stored and recorded.
    pub(crate) async fn is_recorded(&self, digest: &str) -> bool {
        self.live(digest).await.is_some()
    }

    /// Waits until a digest is stored and recorded.
    pub(crate) async fn settle(&self, digest: &str) {
        eventually("the digest is recorded", async || self.is_recorded(digest).await).await;
    }

    /// Waits until nothing is being written to the metadata. A write that lands after a jump of the clock would make an
    /// old answer of the upstream look fresh.
    pub(crate) async fn all_recorded(&self) {
        eventually("everything is recorded", async || self.counted("roadstead_unrecorded", " 0").await).await;
    }

    /// Waits until the latest answer of the first upstream about a tag is recorded.
    pub(crate) async fn tag_recorded(&self, repository: &str, tag: &str) {
        self.tag_recorded_at(UpstreamId(1), repository, tag).await;
    }

    /// Waits until the latest answer of this upstream about a tag is recorded.
    pub(crate) async fn tag_recorded_at(&self, upstream: UpstreamId, repository: &str, tag: &str) {
        let repository = repository.parse().unwrap();
        let tag = tag.parse().unwrap();
        eventually("the tag is recorded", async || {
            let query = TagEntryQuery::new(upstream, &repository, &tag);
            let entry = self.meta.query(&query, Consistency::Local).await.unwrap();
            entry.is_some_and(|entry| entry.checked_at == self.clock.now())
        })
        .await;
    }
}

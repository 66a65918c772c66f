//! Reads and writes the record of the platforms that a group uses of a repository.
//!
//! A platform is *in use* if a client has [pulled](crate::pulls) it in the last 90 days. Lookups, checks and Roadstead's
//! own downloads do not count, so a platform cannot keep itself in use.

use std::time::Duration;

use roadstead_api::Platform;
use roadstead_base::oci::manifest::{self, IndexEntry};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStoreExt as _};
use roadstead_proto::records::facts::{FactsQuery, IN_USE};
use roadstead_proto::records::platforms::{PlatformPulls, PlatformsQuery, PulledPlatform};
use roadstead_proto::time::Timestamp;

use super::{StoredImages, platform_of, select};

/// A pull is written to the metadata only if the record of its platform is at least this old.
const PRECISION: Duration = Duration::from_hours(1);

#[derive(Debug, Default)]
pub(crate) struct UsedPlatform {
    pub(crate) platform: Platform,
    /// Whether clients pull the platform's attestation too, as Docker 29 does.
    pub(crate) with_attestation: bool,
}

impl UsedPlatform {
    /// Whether an image with these index entries has the platform. A single image, which has none, is served to all.
    pub(crate) fn is_offered_by(&self, entries: &[IndexEntry]) -> bool {
        entries.is_empty() || !select(&self.platform, entries).is_empty()
    }
}

impl StoredImages<'_> {
    /// Empty if no client of the group has recently pulled a platform of an index.
    pub(crate) async fn platforms_in_use(&self) -> Result<Vec<UsedPlatform>, MetaError> {
        let mut pulls = self.recorded_pulls().await?;
        if pulls.platforms.is_empty() {
            pulls = self.earlier_pulls().await?;
        }

        let now = self.manifests.clock.now();
        let is_recent = |at: Option<Timestamp>| at.is_some_and(|at| now.since(at) <= IN_USE);
        let in_use = pulls.platforms.iter().filter(|pulled| is_recent(pulled.pulled_at)).filter_map(|pulled| {
            let with_attestation = is_recent(pulled.attestation_pulled_at);
            Some(UsedPlatform { platform: platform_named(&pulled.name)?, with_attestation })
        });
        Ok(in_use.collect())
    }

    /// Records that a client has just pulled a manifest, if an index lists it as a platform or as its attestation.
    pub(crate) async fn record_pull(&self, digest: Digest) -> Result<(), MetaError> {
        let now = self.manifests.clock.now();
        let Some(pull) = self.pull_of(digest, now).await? else { return Ok(()) };

        let recorded = self.recorded_pulls().await?;
        if recorded.includes(&pull, PRECISION) {
            return Ok(());
        }

        let mut pulls = if recorded.platforms.is_empty() { self.earlier_pulls().await? } else { Default::default() };
        pulls.add(pull);
        let PlatformsQuery { group, name } = self.query();
        let command = Command::RecordPlatforms { group, name, platforms: pulls.platforms };
        self.manifests.metadata.meta.propose(command).await.map(drop)
    }

    async fn recorded_pulls(&self) -> Result<PlatformPulls, MetaError> {
        self.manifests.metadata.meta.query(&self.query(), Consistency::Local).await
    }

    pub(super) fn query(&self) -> PlatformsQuery {
        PlatformsQuery { group: self.permit.group(), name: self.view.full_name(self.permit.repository()) }
    }

    async fn pull_of(&self, digest: Digest, at: Timestamp) -> Result<Option<PulledPlatform>, MetaError> {
        for index in self.indexes_of(digest).await? {
            let Some(index) = self.manifest(index).await else { continue };
            if let Some(pull) = pull_of_entry(&manifest::index_entries(&index.bytes), digest, at) {
                return Ok(Some(pull));
            }
        }
        Ok(None)
    }

    async fn indexes_of(&self, digest: Digest) -> Result<Vec<Digest>, MetaError> {
        let metadata = &self.manifests.metadata;
        let repository = self.permit.repository();
        let loaded = metadata.indexes(self.view, repository, digest);
        if !loaded.is_empty() {
            return Ok(loaded);
        }

        // The client may have got the index from another gateway.
        let PlatformsQuery { group, name } = self.query();
        let query = FactsQuery {
            group,
            name,
            upstreams: vec![self.view.upstream.id],
            repository: repository.clone(),
            digests: vec![digest],
            with_lineage: true,
            with_platforms: false,
        };
        let page = metadata.meta.query(&query, Consistency::Local).await?;
        Ok(page.facts.into_iter().filter(|facts| facts.digest == digest).flat_map(|facts| facts.indexes).collect())
    }
}

/// What a pull of `digest`, one of the `entries` of an index, says about its platform.
pub(super) fn pull_of_entry(entries: &[IndexEntry], digest: Digest, at: Timestamp) -> Option<PulledPlatform> {
    let entry_of = |digest| entries.iter().find(|entry| entry.digest == digest);
    let pulled = entry_of(digest)?;
    let image = entry_of(pulled.subject.unwrap_or(digest))?;

    let name = platform_of(image)?.to_string();
    let is_attestation = pulled.subject.is_some();
    let pull = PulledPlatform {
        name,
        pulled_at: (!is_attestation).then_some(at),
        attestation_pulled_at: is_attestation.then_some(at),
    };
    pull.has_valid_name().then_some(pull)
}

/// Accepts every name that a publisher may use, such as `linux/x86_64`, unlike the parser for the input of people.
fn platform_named(name: &str) -> Option<Platform> {
    let mut parts = name.splitn(3, '/').map(str::to_owned);
    Some(Platform { os: parts.next()?, architecture: parts.next()?, variant: parts.next() })
}

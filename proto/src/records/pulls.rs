//! The stored form of the records of who has pulled which digest. Queries return them as [`PullerRow`]s.

use super::statistics::{Counts, PullerKey, PullerRow};
use crate::configuration::registry::{GroupId, UpstreamId};
use crate::image::digest::Digest;
use crate::image::name::{RepositoryName, Tag};
pub use crate::pb::meta::v1::{MigrationStage, RecordMigration};

/// Identifies how one account has pulled one image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullsKey {
    pub group: GroupId,
    pub repository: RepositoryName,
    pub digest: Digest,
    /// Usually `None`. An image that stays the same may get a tag with every commit, and the tags for which the
    /// account's row has no room get a row each.
    pub overflow_tag: Option<Tag>,
    /// See [`PullerKey::account`].
    pub account: String,
}

/// The value under a [`PullsKey`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AccountPulls {
    pub variants: Vec<PullVariant>,
}

/// The pulls of one account that have the same labels, which are those of a [`PullerKey`]. Docker leaves three: the tag,
/// the index by its digest, and the platform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullVariant {
    pub upstream: Option<UpstreamId>,
    pub host: Option<String>,
    pub tag: Option<Tag>,
    pub rule: Option<String>,
    /// The pulled digest, if the row is that of the index that lists it.
    pub platform: Option<Digest>,
    pub counts: Counts,
}

/// Asks whether `Command::MigrateRecords` has nothing left to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MigrationQuery;

impl PullVariant {
    /// Whether the two differ at most in their counts.
    pub fn has_labels_of(&self, other: &Self) -> bool {
        let Self { upstream, host, tag, rule, platform, counts: _ } = self;
        (upstream, host, tag, rule, platform)
            == (&other.upstream, &other.host, &other.tag, &other.rule, &other.platform)
    }

    /// Adds the labels that are in the key of the stored row.
    pub fn into_row(self, stored: &PullsKey) -> PullerRow {
        let Self { upstream, host, tag, rule, platform, counts } = self;
        let key = PullerKey {
            group: stored.group,
            repository: stored.repository.clone(),
            digest: platform.unwrap_or(stored.digest),
            upstream,
            host,
            account: stored.account.clone(),
            tag,
            rule,
        };
        PullerRow { key, counts }
    }
}

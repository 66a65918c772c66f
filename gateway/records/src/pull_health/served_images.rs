//! The images that have been served before.
//!
//! Jobs look for build caches and tags that do not exist yet all the time. "Not found" is a sign of an outage only for
//! an image that clients used to get.

use std::hash::BuildHasher as _;
use std::time::Duration;

use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::records::statistics::{Series, StatisticsQuery, StatisticsRow};
use roadstead_proto::records::story::Story;
use roadstead_proto::time::Timestamp;
use tracing::debug;

use crate::statistics::Statistics;

/// The most entries, about 100 bytes each. An image has two. Those that are pulled most are kept.
const SERVED_IMAGES_MAX: u64 = 60_000;
/// How far back the statistics are read at startup. An outage that began on a Friday is still known on Monday.
const LOADED_PERIOD: Duration = Duration::from_hours(4 * 24);
/// Takes the place of the caller's group in the limit on concurrent queries. No group has this ID.
const NO_CALLER: GroupId = GroupId(0);

/// A bounded set of repositories with tags, for each group and for all together. A group must not learn what others have
/// pulled. The set does not know registries, because an outage may begin when one is deleted.
pub(super) struct ServedImages {
    hashes: Cache<u64, ()>,
    hasher: SeededHasher,
}

impl Default for ServedImages {
    fn default() -> Self {
        Self { hashes: Cache::new(SERVED_IMAGES_MAX), hasher: SeededHasher::default() }
    }
}

impl ServedImages {
    /// Without a tag, the image stands for all manifests of the repository.
    pub(super) fn insert(&self, group: Option<GroupId>, repository: &RepositoryName, tag: Option<&Tag>) {
        for group in [group, None] {
            self.hashes.get_or_default(&self.hash(group, repository.as_str(), tag));
        }
    }

    /// Whether the image that a failed request has asked for was served before. Tools probe for blobs, and a pull that
    /// is affected by an outage fails at its manifest.
    pub(super) fn contains(&self, story: &Story) -> bool {
        let Some(repository) = story.repository.as_ref().filter(|_| story.operation != "blob") else { return false };
        let tag = story.reference.as_ref().and_then(Reference::tag);

        // If a registry's prefix no longer exists, it is taken for the start of the repository's name.
        let name = repository.as_str();
        let without_prefix = name.match_indices('/').map(|(at, _)| &name[at + 1..]).filter(|rest| rest.contains('/'));
        let official = repository.official();

        let mut names = [name].into_iter().chain(without_prefix).chain(official.as_ref().map(RepositoryName::as_str));
        names.any(|name| self.hashes.contains_key(&self.hash(story.group, name, tag)))
    }

    pub(super) async fn load(&self, statistics: &Statistics, now: Timestamp) {
        let period = StatisticsQuery::total(Series::Images, now.before(LOADED_PERIOD), now);
        let insert_all = |rows: Vec<StatisticsRow>| {
            for row in rows {
                if let Some(repository) = &row.repository {
                    self.insert(row.group, repository, row.tag.as_ref());
                }
            }
        };

        let query = StatisticsQuery { by_image: true, by_group: true, ..period };
        if let Err(error) = statistics.read_slices(NO_CALLER, &query, insert_all).await {
            debug!(%error, "could not read which images were served before this gateway started");
        }
    }

    fn hash(&self, group: Option<GroupId>, repository: &str, tag: Option<&Tag>) -> u64 {
        self.hasher.hash_one((group, repository, tag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(group: Option<u64>, repository: &str, tag: Option<&str>) -> Story {
        Story {
            group: group.map(GroupId),
            operation: "manifest".to_owned(),
            repository: repository.parse().ok(),
            reference: tag.map(|tag| Reference::Tag(tag.parse().unwrap())),
            ..Story::sample("a", Timestamp(0))
        }
    }

    #[test]
    fn an_image_is_recognised_in_its_group_under_its_short_name_and_behind_a_former_prefix() {
        let served = ServedImages::default();
        served.insert(Some(GroupId(1)), &"library/alpine".parse().unwrap(), Some(&"3".parse().unwrap()));

        for (group, repository, tag, expected) in [
            (Some(1), "library/alpine", "3", true),
            (Some(1), "alpine", "3", true),
            (None, "ci/docker.io/library/alpine", "3", true),
            (Some(1), "library/alpine", "4", false),
            (Some(1), "team/alpine", "3", false),
            (Some(2), "library/alpine", "3", false),
        ] {
            assert_eq!(
                served.contains(&request(group, repository, Some(tag))),
                expected,
                "{group:?} {repository}:{tag}"
            );
        }
    }

    #[test]
    fn a_missing_blob_has_never_been_served() {
        let served = ServedImages::default();
        served.insert(Some(GroupId(1)), &"library/alpine".parse().unwrap(), None);

        let by_digest = request(Some(1), "library/alpine", None);
        assert!(served.contains(&by_digest));
        assert!(!served.contains(&Story { operation: "blob".to_owned(), ..by_digest }));
    }
}

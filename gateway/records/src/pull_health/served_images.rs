//! The images that have been served before.
//!
//! Jobs look for build caches and tags that do not exist yet all the time. "Not found" is a sign of an outage only for
//! an image that clients used to get, or if the upstream that served its repository has stopped doing so.

use std::hash::BuildHasher as _;
use std::time::Duration;

use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::records::statistics::{Series, StatisticsQuery, StatisticsRow};
use roadstead_proto::records::story::Story;
use roadstead_proto::time::Timestamp;
use tracing::debug;

use super::definition::Upstreams;
use crate::statistics::Statistics;

/// The most entries, about 100 bytes each. A repository, its upstream and each of its tags have two.
/// Those that are pulled most are kept.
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

/// What is remembered about a repository.
#[derive(Hash)]
enum Served<'a> {
    Anything,
    Tag(&'a Tag),
    From(UpstreamId),
}

impl Default for ServedImages {
    fn default() -> Self {
        Self { hashes: Cache::new(SERVED_IMAGES_MAX), hasher: SeededHasher::default() }
    }
}

impl ServedImages {
    pub(super) fn insert(
        &self,
        group: Option<GroupId>,
        upstream: Option<UpstreamId>,
        repository: &RepositoryName,
        tag: Option<&Tag>,
    ) {
        for served in [Some(Served::Anything), tag.map(Served::Tag), upstream.map(Served::From)].iter().flatten() {
            for group in [group, None] {
                self.hashes.get_or_default(&self.hash(group, repository.as_str(), served));
            }
        }
    }

    /// Whether a request that found nothing has asked for something that clients should be able to get.
    pub(super) fn is_lost(&self, story: &Story, upstreams: &Upstreams) -> bool {
        let names_host = upstreams.of_named_host.is_some();
        let was_served = |served| self.contains(story, names_host, &served);
        let has_source = |among: &[UpstreamId]| among.iter().any(|upstream| was_served(Served::From(*upstream)));

        // A repository of the same name at another host is another image, such as a company's private copy.
        if let Some(own) = &upstreams.of_named_host
            && !own.is_empty()
            && !has_source(own)
            && has_source(&upstreams.linked)
        {
            return false;
        }

        // Other upstreams deny access to every repository that they lack.
        if has_source(&upstreams.denying) {
            return true;
        }
        if story.operation == "blob" {
            return has_source(&upstreams.eligible);
        }

        match story.reference.as_ref().and_then(Reference::tag) {
            // Another host may have a repository of the same name, so only an unlinked source makes a new tag count.
            Some(tag) => was_served(Served::Tag(tag)) || was_served(Served::Anything) && !has_source(&upstreams.linked),
            None => was_served(Served::Anything) && !has_source(&upstreams.eligible),
        }
    }

    fn contains(&self, story: &Story, names_host: bool, served: &Served<'_>) -> bool {
        let Some(repository) = &story.repository else { return false };

        // If a registry's prefix no longer exists, it is taken for the start of the repository's name. A client
        // that names a host puts the prefix before that host, so `ghcr.io/acme/bitnami/redis` has none.
        let name = repository.as_str();
        let may_be_prefix =
            |start: &str| !names_host || start.rsplit('/').next().is_some_and(|last| last.contains('.'));
        let ends_of_prefixes = name.match_indices('/').map(|(at, _)| at).filter(|at| may_be_prefix(&name[..*at]));
        let without_prefix = ends_of_prefixes.map(|at| &name[at + 1..]).filter(|rest| rest.contains('/'));
        let official = repository.official();

        let mut names = [name].into_iter().chain(without_prefix).chain(official.as_ref().map(RepositoryName::as_str));
        names.any(|name| self.hashes.contains_key(&self.hash(story.group, name, served)))
    }

    pub(super) async fn load(&self, statistics: &Statistics, now: Timestamp) {
        let period = StatisticsQuery::total(Series::Images, now.before(LOADED_PERIOD), now);
        let insert_all = |rows: Vec<StatisticsRow>| {
            for row in rows {
                if let Some(repository) = &row.repository {
                    self.insert(row.group, row.upstream, repository, row.tag.as_ref());
                }
            }
        };

        let query = StatisticsQuery { by_image: true, by_group: true, by_upstream: true, ..period };
        if let Err(error) = statistics.read_slices(NO_CALLER, &query, insert_all).await {
            debug!(%error, "could not read which images were served before this gateway started");
        }
    }

    fn hash(&self, group: Option<GroupId>, repository: &str, served: &Served<'_>) -> u64 {
        self.hasher.hash_one((group, repository, served))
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

    const HUB: UpstreamId = UpstreamId(1);
    const OTHER: UpstreamId = UpstreamId(2);

    fn with_alpine() -> ServedImages {
        let served = ServedImages::default();
        served.insert(Some(GroupId(1)), Some(HUB), &"library/alpine".parse().unwrap(), Some(&"3".parse().unwrap()));
        served
    }

    fn upstreams(linked: &[UpstreamId], eligible: &[UpstreamId], denying: &[UpstreamId]) -> Upstreams {
        Upstreams {
            linked: linked.to_vec(),
            eligible: eligible.to_vec(),
            denying: denying.to_vec(),
            of_named_host: None,
        }
    }

    #[test]
    fn a_tag_is_recognised_in_its_group_under_its_short_name_and_behind_a_former_prefix() {
        let served = with_alpine();

        for (group, repository, tag, expected) in [
            (Some(1), "library/alpine", "3", true),
            (Some(1), "alpine", "3", true),
            (None, "ci/docker.io/library/alpine", "3", true),
            (Some(1), "library/alpine", "4", false),
            (Some(1), "team/alpine", "3", false),
            (Some(2), "library/alpine", "3", false),
        ] {
            let is_lost = served.is_lost(&request(group, repository, Some(tag)), &upstreams(&[HUB], &[HUB], &[]));
            assert_eq!(is_lost, expected, "{group:?} {repository}:{tag}");
        }
    }

    #[test]
    fn a_private_copy_of_a_served_image_is_not_lost() {
        let served = with_alpine();
        let at_host_of = |own| Upstreams { of_named_host: Some(vec![own]), ..upstreams(&[HUB, OTHER], &[own], &[own]) };

        for (repository, upstreams, expected) in [
            ("acme/library/alpine", at_host_of(OTHER), false),
            ("acme/library/alpine", at_host_of(HUB), false),
            ("library/alpine", at_host_of(OTHER), false),
            ("library/alpine", at_host_of(HUB), true),
            ("ci/docker.io/library/alpine", at_host_of(HUB), true),
        ] {
            let is_lost = served.is_lost(&request(Some(1), repository, Some("3")), &upstreams);
            assert_eq!(is_lost, expected, "{repository} {upstreams:?}");
        }
    }

    #[test]
    fn new_content_is_lost_only_if_the_source_of_its_repository_no_longer_serves_it() {
        let served = with_alpine();
        let tag = request(Some(1), "library/alpine", Some("new"));
        let digest = request(Some(1), "library/alpine", None);
        let layer = Story { operation: "blob".to_owned(), ..digest.clone() };

        let both = &[HUB, OTHER];
        for (case, upstreams, expected) in [
            ("the source lacks it", upstreams(both, both, &[]), [false, false, true]),
            ("another upstream denies access", upstreams(both, both, &[OTHER]), [false, false, true]),
            ("the source denies access", upstreams(both, both, &[HUB]), [true, true, true]),
            ("the source is not asked", upstreams(both, &[OTHER], &[OTHER]), [false, true, false]),
            ("the source is unlinked", upstreams(&[OTHER], &[OTHER], &[]), [true, true, false]),
        ] {
            assert_eq!([&tag, &digest, &layer].map(|story| served.is_lost(story, &upstreams)), expected, "{case}");
        }
    }
}

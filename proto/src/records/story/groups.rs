//! Groups the records of failed and slow requests ("stories") by image and cause.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use super::search::StoryQuery;
use super::{Cause, Story};
use crate::image::name::Reference;
use crate::limits;
use crate::time::Timestamp;

/// The requests for one image that had the same cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoryGroup {
    /// The number of failed pulls. It is 0 if none of the requests counts as one, for example because they were only
    /// slow.
    pub pulls: u64,
    /// The latest failed pull, or else the latest request.
    pub latest: Story,
}

/// Digests are not part of the key, so that the layers and platforms of a repository form one group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct GroupKey {
    repository: Option<String>,
    tag: Option<String>,
    cause: Cause,
}

impl GroupKey {
    fn of(story: &Story) -> Self {
        let name = story.name.as_ref().map(|name| name.as_str());
        let repository = name.or(story.repository.as_ref().map(|repository| repository.as_str()));
        let tag = story.reference.as_ref().and_then(Reference::tag);
        Self { repository: repository.map(str::to_owned), tag: tag.map(ToString::to_string), cause: story.cause }
    }
}

impl StoryGroup {
    /// The image's name, with its tag if it was requested by tag. `None` for sign-ins that name no image.
    pub fn image(&self) -> Option<String> {
        let GroupKey { repository, tag, .. } = GroupKey::of(&self.latest);
        let repository = repository?;
        Some(match tag {
            Some(tag) => format!("{repository}:{tag}"),
            None => repository,
        })
    }
}

/// Recorded requests, grouped by image and cause.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoryGroups {
    groups: BTreeMap<GroupKey, StoryGroup>,
    /// Whether groups were dropped because of a limit.
    pub is_truncated: bool,
}

impl StoryGroups {
    pub fn new(groups: impl IntoIterator<Item = StoryGroup>, is_truncated: bool) -> Self {
        let groups = groups.into_iter().map(|group| (GroupKey::of(&group.latest), group)).collect();
        Self { groups, is_truncated }
    }

    pub(super) fn add(&mut self, story: &Story) {
        let group =
            self.groups.entry(GroupKey::of(story)).or_insert_with(|| StoryGroup { pulls: 0, latest: story.clone() });
        group.pulls += u64::from(story.is_failed_pull);
        if precedence(story) > precedence(&group.latest) {
            group.latest = story.clone();
        }
    }

    /// Whether `story` cannot have been added yet, because it would represent its group.
    pub(super) fn is_new(&self, story: &Story) -> bool {
        self.groups.get(&GroupKey::of(story)).is_none_or(|group| precedence(story) > precedence(&group.latest))
    }

    /// Keeps the `limit` most relevant groups. Recent groups come before old ones, and failed pulls before other
    /// requests. Among these, every repository gets one group before any gets a second, so that a repository with a tag
    /// for each commit does not hide the others.
    pub(super) fn truncate(&mut self, query: &StoryQuery, limit: usize) {
        if self.groups.len() <= limit {
            return;
        }

        let tier = |group: &StoryGroup| {
            let is_old = query.now.since(group.latest.at) >= limits::RECENT_FAILURE_AGE;
            (group.latest.is_unauthorized(), is_old, group.pulls == 0)
        };
        let mut groups: Vec<_> = std::mem::take(&mut self.groups).into_iter().collect();
        groups.sort_by_key(|(_, group)| (tier(group), query.order(&group.latest)));

        let mut seen: HashMap<Option<String>, usize> = HashMap::new();
        let mut ranked = Vec::new();
        for (key, group) in groups {
            let turn = seen.entry(key.repository.clone()).or_default();
            *turn += 1;
            ranked.push(((tier(&group), *turn), key, group));
        }
        ranked.sort_by_key(|(rank, ..)| *rank);

        self.groups = ranked.into_iter().take(limit).map(|(_, key, group)| (key, group)).collect();
        self.is_truncated = true;
    }

    /// The groups of failed pulls, followed by the others. Both parts are sorted newest first.
    pub fn sorted(&self) -> Vec<&StoryGroup> {
        let mut groups: Vec<_> = self.groups.values().collect();
        groups.sort_by_key(|group| (group.pulls == 0, Reverse(group.latest.at)));
        groups
    }
}

/// The story with the highest value represents its group.
fn precedence(story: &Story) -> (bool, bool, Timestamp, &str) {
    (story.is_failed_pull, !story.is_unauthorized(), story.at, story.request_id.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::story::search::FoundStories;

    fn story(at: u64, repository: &str, reference: &str) -> Story {
        Story {
            name: None,
            repository: repository.parse().ok(),
            reference: reference.parse().ok(),
            ..Story::sample(&format!("id-{at}"), Timestamp(at))
        }
    }

    fn search(stories: &[Story], limit: usize) -> (StoryQuery, FoundStories) {
        let query = StoryQuery { now: Timestamp(1000), limit, ..StoryQuery::default() };
        let mut found = FoundStories::default();
        for story in stories {
            found.search(&query, [story.clone()]);
        }
        found.finish(&query);
        (query, found)
    }

    fn rows(found: &FoundStories) -> Vec<String> {
        let row =
            |group: &StoryGroup| format!("{} {} {}", group.image().unwrap(), group.pulls, group.latest.request_id);
        found.groups.sorted().into_iter().map(row).collect()
    }

    #[test]
    fn a_pull_counts_once_and_the_layers_of_a_repository_share_a_group() {
        let layer = |at: u64, is_failed_pull| Story { is_failed_pull, ..story(at, "a", &format!("sha256:{at:064}")) };
        let slow = Story { is_failed_pull: false, has_failed: false, cause: Cause::Slow, ..story(9, "a", "1") };

        let (_, found) = search(&[layer(1, true), layer(2, false), layer(3, true), layer(4, false), slow], 20);

        assert_eq!(rows(&found), ["a 2 id-3", "a:1 0 id-9"]);
        assert!(!found.groups.is_truncated);
    }

    #[test]
    fn a_flood_in_one_repository_does_not_hide_the_others() {
        let mut stories = vec![story(1, "a", "1"), story(2, "b", "1")];
        stories.extend((10..200).map(|at| story(at, "flood", &format!("commit-{at}"))));
        stories.extend((200..400).map(|at| story(at, "flood", "latest")));

        let (_, found) = search(&stories, 4);

        assert_eq!(rows(&found), ["flood:latest 200 id-399", "flood:commit-199 1 id-199", "b:1 1 id-2", "a:1 1 id-1"]);
        assert!(found.groups.is_truncated);
    }

    #[test]
    fn a_story_that_is_both_stored_and_unconfirmed_counts_once() {
        let stories = [story(1, "a", "1"), story(2, "a", "1"), story(3, "a", "1")];
        let (query, mut found) = search(&stories[..2], 20);

        found.merge_unconfirmed(&query, stories[1..].to_vec());

        assert_eq!(rows(&found), ["a:1 3 id-3"]);
        assert_eq!(found.causes[&stories[0].cause].requests, 3);
    }
}

//! Groups the records of failed and slow requests ("stories") by image and cause.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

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
    /// for each commit does not hide the others. `order` breaks ties.
    pub(super) fn truncate<O: Ord>(&mut self, limit: usize, now: Timestamp, order: impl Fn(&Story) -> O) {
        if self.groups.len() <= limit {
            return;
        }

        let tier = |group: &StoryGroup| {
            let is_old = now.since(group.latest.at) >= limits::RECENT_FAILURE_AGE;
            (group.latest.is_unauthorized(), is_old, group.pulls == 0)
        };
        let mut groups: Vec<_> = std::mem::take(&mut self.groups).into_iter().collect();
        groups.sort_by_key(|(_, group)| (tier(group), order(&group.latest)));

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

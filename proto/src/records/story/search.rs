//! Searches the records of failed and slow requests ("stories"): which ones match, and in which order they are
//! returned.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;

use super::groups::StoryGroups;
use super::search_terms::SearchTerms;
use super::{Cause, STORY_KEPT, Story};
use crate::configuration::registry::GroupId;
use crate::limits;
use crate::time::Timestamp;

/// One search returns at most this many records of failed or slow requests.
pub const STORIES_FOUND_MAX: usize = 100;

/// A search in the records of failed and slow requests.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoryQuery {
    /// If set, only requests that belong to this group (tenant) are searched.
    pub group: Option<GroupId>,
    /// If set, only requests of this account, such as `token:ci`, are searched.
    pub account: Option<String>,
    /// If set, only requests from this IP address are searched.
    pub client: Option<IpAddr>,
    pub cause: Option<Cause>,
    pub terms: SearchTerms,
    /// If set, only requests that failed at or after this time are searched, and only the latest failure of each tag or
    /// digest is returned.
    pub last_failures_since: Option<Timestamp>,
    pub now: Timestamp,
    pub limit: usize,
}

/// How many pulls failed with one cause, and when the first of them did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CauseCount {
    pub requests: u64,
    pub first_at: Timestamp,
}

/// The result of a [`StoryQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FoundStories {
    /// The records of the matching requests. If a request id in the search terms matches, the other terms are ignored.
    ///
    /// Recent requests of authenticated clients come first, and unauthorised requests come last. Requests of equal rank
    /// are sorted newest first.
    pub stories: Vec<Story>,
    /// The number of failed pulls by cause within the last [`limits::RECENT_FAILURE_AGE`], regardless of the search
    /// terms.
    pub causes: BTreeMap<Cause, CauseCount>,
    /// All matching requests by image and cause, if the query [is a list](StoryQuery::is_list).
    pub groups: StoryGroups,
}

impl FoundStories {
    /// Adds the request records in `stories` that match `query` to this result. Call [`Self::finish`] after the last
    /// ones.
    pub fn search(&mut self, query: &StoryQuery, stories: impl IntoIterator<Item = Story>) {
        for story in stories.into_iter().filter(|story| query.includes(story)) {
            self.count(query, &story);
            self.stories.extend(query.matches(&story).then_some(story));
        }
        self.truncate_stories(query);
    }

    /// Cuts the groups to the query's limit. This must wait until all records are counted.
    pub fn finish(&mut self, query: &StoryQuery) {
        self.groups.truncate(query.limit.min(STORIES_FOUND_MAX), query.now, |story| query.order(story));
    }

    /// Adds records that a gateway is still sending to the metadata, and that this finished result may therefore
    /// already include. A record that may have been counted is not counted again.
    pub fn merge_unconfirmed(&mut self, query: &StoryQuery, mut stories: Vec<Story>) {
        stories.retain(|story| query.includes(story));
        stories.sort_by(|left, right| (left.at, &left.request_id).cmp(&(right.at, &right.request_id)));

        let stored_causes: Vec<Cause> = self.causes.keys().copied().collect();
        for story in stories {
            let is_grouped = query.is_list() && query.matches(&story);
            let is_new = if is_grouped { self.groups.is_new(&story) } else { !stored_causes.contains(&story.cause) };
            if is_new {
                self.count(query, &story);
            }
            self.stories.extend(query.matches(&story).then_some(story));
        }

        self.truncate_stories(query);
        self.finish(query);
    }

    fn count(&mut self, query: &StoryQuery, story: &Story) {
        if story.is_failed_pull && query.now.since(story.at) < limits::RECENT_FAILURE_AGE {
            let count = self.causes.entry(story.cause).or_insert(CauseCount { requests: 0, first_at: story.at });
            count.requests += 1;
            count.first_at = count.first_at.min(story.at);
        }
        if query.is_list() && query.matches(story) {
            self.groups.add(story);
        }
    }

    fn truncate_stories(&mut self, query: &StoryQuery) {
        self.keep_closest_matches(&query.terms);
        self.sort_and_deduplicate(query);
        self.stories.truncate(query.limit.min(STORIES_FOUND_MAX));
    }

    /// If some records have the searched request id or host, drops those that do not.
    fn keep_closest_matches(&mut self, terms: &SearchTerms) {
        if self.stories.iter().any(|story| terms.singles_out(story)) {
            self.stories.retain(|story| terms.names(story));

            // Clients can choose their request ids. If an anonymous client reuses the id of an authenticated one, the
            // anonymous request's record is dropped, so that it cannot hide the real one.
            let with_token = self.stories.iter().filter(|story| story.has_token());
            let ids: HashSet<String> = with_token.map(|story| story.request_id.clone()).collect();
            self.stories.retain(|story| story.has_token() || !ids.contains(&story.request_id));
        }

        if self.stories.iter().any(|story| terms.has_host_of(story)) {
            self.stories.retain(|story| story.name.is_none() || terms.has_host_of(story));
        }
    }

    fn sort_and_deduplicate(&mut self, query: &StoryQuery) {
        self.stories.sort_by_key(|story| query.order(story));
        // A request's record can be found twice: in the metadata store, and in the gateway that has just sent it there.
        self.stories.dedup_by(|story, other| (story.at, &story.request_id) == (other.at, &other.request_id));
        if query.last_failures_since.is_some() {
            let mut seen = HashSet::new();
            self.stories.retain(|story| {
                seen.insert((story.registry, story.repository.clone(), story.name.clone(), story.reference.clone()))
            });
        }
    }

    /// Whether the result is full, and a request that ended at `at` would rank below all requests in it. The caller can
    /// then skip that request's record without decoding it.
    pub fn is_full_before(&self, query: &StoryQuery, has_token: bool, at: Timestamp) -> bool {
        let is_before = |last: &Story| query.order(last) < (false, query.order_of_authorized(has_token, at));
        self.stories.len() >= query.limit.min(STORIES_FOUND_MAX) && self.stories.last().is_none_or(is_before)
    }
}

impl StoryQuery {
    /// Whether the query asks for an overview of all failures, and not for particular requests.
    pub fn is_list(&self) -> bool {
        self.terms.is_empty() && self.last_failures_since.is_none()
    }

    fn matches(&self, story: &Story) -> bool {
        self.cause.is_none_or(|cause| cause == story.cause) && (self.terms.names(story) || self.terms.fit(story))
    }

    fn order(&self, story: &Story) -> (bool, (bool, Reverse<Timestamp>)) {
        (story.is_unauthorized(), self.order_of_authorized(story.has_token(), story.at))
    }

    /// The sort key for a recorded request. Recent requests of authenticated clients come first, and all others follow;
    /// both parts are sorted newest first. Only recent requests get this priority, so that old ones cannot displace an
    /// anonymous pull that has just failed. If `last_failures_since` is set, every request counts as recent.
    fn order_of_authorized(&self, has_token: bool, at: Timestamp) -> (bool, Reverse<Timestamp>) {
        let is_recent = self.last_failures_since.is_some() || self.now.since(at) < limits::RECENT_FAILURE_AGE;
        (!(has_token && is_recent), Reverse(at))
    }

    fn includes(&self, story: &Story) -> bool {
        self.group.is_none_or(|group| story.group == Some(group))
            && self.account.as_ref().is_none_or(|account| *account == story.account)
            && self.client.is_none_or(|client| client == story.client)
            && self.last_failures_since.is_none_or(|since| story.has_failed && story.at >= since)
            && self.now.since(story.at) <= STORY_KEPT
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::team::ANONYMOUS;
    use crate::records::story::groups::StoryGroup;

    fn found(query: &StoryQuery, stories: &[Story]) -> Vec<String> {
        let mut found = FoundStories::default();
        for story in stories.iter() {
            found.search(query, [story.clone()]);
        }
        found.stories.into_iter().map(|story| story.request_id).collect()
    }

    #[test]
    fn a_request_id_outweighs_newer_stories_of_the_image() {
        let stories = [("a", 2), ("b", 1), ("c", 3)].map(|(id, at)| Story::sample(id, Timestamp(at)));
        let query = |text| StoryQuery { terms: SearchTerms::of(text), limit: 2, ..StoryQuery::default() };
        assert_eq!(found(&query("image library/alpine:3 502 Bad Gateway (request b)"), &stories), ["b"]);
        assert_eq!(found(&query("image library/alpine:3 502 Bad Gateway (request x)"), &stories), ["c", "a"]);
        assert_eq!(
            found(&query("alpine"), &[stories[2].clone(), Story::sample("alpine", Timestamp(0))]),
            ["c", "alpine"]
        );
        assert_eq!(found(&query("(request x)"), &stories), [""; 0]);
    }

    #[test]
    fn a_client_without_a_token_cannot_replace_a_story_by_using_its_request_id() {
        let forged = |account: &str| Story { account: account.to_owned(), ..Story::sample("a", Timestamp(1)) };
        let genuine = Story::sample("a", Timestamp(0));
        let query = StoryQuery { terms: SearchTerms::of("(request a)"), limit: 1, ..StoryQuery::default() };
        let mut found = FoundStories::default();
        found.search(&query, [forged(""), genuine.clone(), forged(ANONYMOUS)]);
        assert_eq!(found.stories, [genuine]);
    }

    #[test]
    fn a_request_id_opens_no_story_outside_the_query() {
        let story = [Story::sample("a", Timestamp(0))];
        let all = StoryQuery { terms: SearchTerms::of("a"), limit: 1, ..StoryQuery::default() };
        assert_eq!(found(&all, &story), ["a"]);
        for query in [
            StoryQuery { group: Some(GroupId(2)), ..all.clone() },
            StoryQuery { account: Some(ANONYMOUS.to_owned()), ..all.clone() },
            StoryQuery { client: Some(IpAddr::from([10, 0, 0, 2])), ..all.clone() },
            StoryQuery { now: Timestamp(1).after(STORY_KEPT), ..all.clone() },
        ] {
            assert_eq!(found(&query, &story), [""; 0], "{query:?}");
        }
    }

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

//! Which stories a search finds, and in which order.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;
use std::time::Duration;

use super::search_terms::SearchTerms;
use super::{Cause, STORY_KEPT, Story};
use crate::configuration::registry::GroupId;
use crate::time::Timestamp;

/// Most stories in the response to a search.
pub const STORIES_FOUND_MAX: usize = 100;
/// The time for which a search counts failed requests by cause.
pub const CAUSES_COUNTED_FOR: Duration = Duration::from_secs(3600);

/// A search for stories.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoryQuery {
    /// Only the stories of this group.
    pub group: Option<GroupId>,
    /// Only those of this account.
    pub account: Option<String>,
    /// Only those of clients with this address.
    pub client: Option<IpAddr>,
    pub cause: Option<Cause>,
    pub terms: SearchTerms,
    /// Only failed requests from this time on, and of those for one tag or digest only the last. Other stories are not read.
    pub last_failures_since: Option<Timestamp>,
    pub now: Timestamp,
    pub limit: usize,
}

/// The failed requests with one cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CauseCount {
    pub requests: u64,
    pub first_at: Timestamp,
}

/// The result of a [`StoryQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FoundStories {
    /// Those with a request id of the terms if there are any, else those that agree with the other terms. Recent ones of
    /// clients with a token come first, and those of clients without a right to the registry last; otherwise the newest.
    pub stories: Vec<Story>,
    /// The failed requests within [`CAUSES_COUNTED_FOR`], whatever the terms are.
    pub causes: BTreeMap<Cause, CauseCount>,
}

impl FoundStories {
    /// Adds the matches among `stories`.
    pub fn search(&mut self, query: &StoryQuery, stories: impl IntoIterator<Item = Story>) {
        let terms = &query.terms;
        for story in stories.into_iter().filter(|story| query.includes(story)) {
            if story.has_failed && query.now.since(story.at) < CAUSES_COUNTED_FOR {
                let count = self.causes.entry(story.cause).or_insert(CauseCount { requests: 0, first_at: story.at });
                count.requests += 1;
                count.first_at = count.first_at.min(story.at);
            }
            if query.cause.is_none_or(|cause| cause == story.cause) && (terms.names(&story) || terms.fit(&story)) {
                self.stories.push(story);
            }
        }
        if self.stories.iter().any(|story| terms.singles_out(story)) {
            self.stories.retain(|story| terms.names(story));
            // Clients can choose their request ids. One without a token must not hide the story of another.
            let with_token = self.stories.iter().filter(|story| story.has_token());
            let ids: HashSet<String> = with_token.map(|story| story.request_id.clone()).collect();
            self.stories.retain(|story| story.has_token() || !ids.contains(&story.request_id));
        }
        self.stories.sort_by_key(|story| query.order(story));
        // A gateway may still have a story that the metadata has just stored.
        self.stories.dedup_by(|one, other| (one.at, &one.request_id) == (other.at, &other.request_id));
        if query.last_failures_since.is_some() {
            let mut seen = HashSet::new();
            self.stories
                .retain(|story| seen.insert((story.registry, story.repository.clone(), story.reference.clone())));
        }
        self.stories.truncate(query.limit.min(STORIES_FOUND_MAX));
    }

    /// Whether the result is full of stories that come before one of the time `at`.
    pub fn is_full_before(&self, query: &StoryQuery, has_token: bool, at: Timestamp) -> bool {
        let is_before = |last: &Story| query.order(last) < (false, query.order_of_authorized(has_token, at));
        self.stories.len() >= query.limit.min(STORIES_FOUND_MAX) && self.stories.last().is_none_or(is_before)
    }
}

impl StoryQuery {
    fn order(&self, story: &Story) -> (bool, (bool, Reverse<Timestamp>)) {
        (story.is_unauthorized(), self.order_of_authorized(story.has_token(), story.at))
    }

    /// An old story does not hide the anonymous pull that has just failed, except in the last failures, which are a set.
    fn order_of_authorized(&self, has_token: bool, at: Timestamp) -> (bool, Reverse<Timestamp>) {
        let is_recent = self.last_failures_since.is_some() || self.now.since(at) < CAUSES_COUNTED_FOR;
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
    use crate::records::story::ANONYMOUS;

    fn found(query: &StoryQuery, stories: &[Story]) -> Vec<String> {
        let mut found = FoundStories::default();
        stories.iter().for_each(|story| found.search(query, [story.clone()]));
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
}

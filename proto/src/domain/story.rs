//! The story of a request that failed, was slow or met a fault: its steps, its cause, and how it is searched.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;
use std::time::Duration;

use super::clues::Clues;
use super::image::{Reference, RepositoryName};
use super::registry::{GroupId, RegistryId};
use super::time::Timestamp;

/// How long a story is kept, unless newer ones need its space.
pub const STORY_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);
/// The space of the stories of clients with a token: about 12,000 of them. The stories of other clients have as much again. A
/// search reads them all, and decodes few.
pub const STORIES_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Most stories in the response to a search.
pub const STORIES_FOUND_MAX: usize = 100;
/// The time for which a search counts failed requests by cause.
pub const CAUSES_COUNTED_FOR: Duration = Duration::from_secs(3600);
/// Longest text of a step, in bytes. Upstreams choose parts of it.
const STEP_TEXT_MAX: usize = 400;

/// The account of clients without a token.
pub const ANONYMOUS: &str = "anonymous";

/// Why a pull failed, was slow, or took another way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    UpstreamUnavailable,
    UpstreamTimeout,
    UpstreamCredentials,
    UpstreamRefusal,
    RateLimit,
    DamagedContent,
    NotFound,
    Rule,
    SignIn,
    InvalidRequest,
    Overload,
    Storage,
    GatewayStopped,
    Gateway,
    Slow,
    /// Only the text that a client printed shows this cause, and the next one.
    ClientDiskFull,
    ClientConnection,
}

impl Cause {
    /// Each cause with its name in keys, messages and metrics.
    pub const NAMES: [(Self, &'static str); 17] = [
        (Self::UpstreamUnavailable, "upstream_unavailable"),
        (Self::UpstreamTimeout, "upstream_timeout"),
        (Self::UpstreamCredentials, "upstream_credentials"),
        (Self::UpstreamRefusal, "upstream_refusal"),
        (Self::RateLimit, "rate_limit"),
        (Self::DamagedContent, "damaged_content"),
        (Self::NotFound, "not_found"),
        (Self::Rule, "rule"),
        (Self::SignIn, "sign_in"),
        (Self::InvalidRequest, "invalid_request"),
        (Self::Overload, "overload"),
        (Self::Storage, "storage"),
        (Self::GatewayStopped, "gateway_stopped"),
        (Self::Gateway, "gateway"),
        (Self::Slow, "slow"),
        (Self::ClientDiskFull, "client_disk_full"),
        (Self::ClientConnection, "client_connection"),
    ];

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    /// A cause that a later version has added counts as [`Cause::Gateway`].
    pub fn from_name(name: &str) -> Self {
        Self::NAMES.iter().find(|(_, known)| *known == name).map_or(Self::Gateway, |(cause, _)| *cause)
    }
}

/// One thing that happens in a pull, or that would happen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// From the arrival of the request.
    pub after: Duration,
    /// A sentence without internal addresses, and without the names of clients.
    pub text: String,
    /// What only admins may read, such as the address that refused a connection.
    pub detail: Option<String>,
    /// Set if the step is a failure.
    pub cause: Option<Cause>,
}

fn shortened(mut text: String) -> String {
    if text.len() > STEP_TEXT_MAX {
        text.truncate(text.floor_char_boundary(STEP_TEXT_MAX));
        text.push('…');
    }
    text
}

impl Step {
    pub fn new(text: impl Into<String>) -> Self {
        Self { after: Duration::ZERO, text: shortened(text.into()), detail: None, cause: None }
    }

    pub fn failure(cause: Cause, text: impl Into<String>) -> Self {
        Self { cause: Some(cause), ..Self::new(text) }
    }

    #[must_use]
    pub fn with_detail(self, detail: impl ToString) -> Self {
        Self { detail: Some(shortened(detail.to_string())), ..self }
    }
}

/// What happened to one request of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Story {
    /// When the request ended.
    pub at: Timestamp,
    pub request_id: String,
    pub gateway: String,
    /// The group that may read it. `None` if neither the registry nor the client is known.
    pub group: Option<GroupId>,
    pub registry: Option<RegistryId>,
    /// `None` for a sign-in that names no image.
    pub repository: Option<RepositoryName>,
    /// `None` for a sign-in or a list of tags.
    pub reference: Option<Reference>,
    /// `manifest`, `blob`, `tags`, `referrers` or `token`.
    pub operation: String,
    /// The token or job, such as `token:ci`. Empty if its credentials were not valid.
    pub principal: String,
    /// The same, but for a job only its project.
    pub account: String,
    pub client: IpAddr,
    /// The status of the response; 0 if none was sent.
    pub status: u16,
    /// Whether the client did not get what it requested.
    pub has_failed: bool,
    pub cause: Cause,
    /// The text of the step that explains the outcome.
    pub summary: String,
    pub steps: Vec<Step>,
    /// Set if its trace was exported.
    pub trace_id: Option<u128>,
}

impl Story {
    /// Whether the client has shown a valid token.
    pub fn has_token(&self) -> bool {
        !["", ANONYMOUS].contains(&self.account.as_str())
    }

    /// Whether the client has no right to the registry. Any client can cause such a story, for any image.
    fn is_unauthorized(&self) -> bool {
        self.account.is_empty() || (!self.has_token() && self.cause == Cause::SignIn)
    }
}

/// The space that stories of one group, cause and outcome take.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StorySpace {
    pub bytes: u64,
}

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
    pub clues: Clues,
    /// Only failed requests from this time on, and of those for one tag or digest only the last. Other stories are not read.
    /// Nodes of the previous version ignore it.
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
    /// Those with a request id of the clues if there are any, else those that agree with the other clues. Recent ones of
    /// clients with a token come first, and those of clients without a right to the registry last; otherwise the newest.
    pub stories: Vec<Story>,
    /// The failed requests within [`CAUSES_COUNTED_FOR`], whatever the clues are.
    pub causes: BTreeMap<Cause, CauseCount>,
}

impl FoundStories {
    /// Adds the matches among `stories`.
    pub fn search(&mut self, query: &StoryQuery, stories: impl IntoIterator<Item = Story>) {
        let clues = &query.clues;
        for story in stories.into_iter().filter(|story| query.includes(story)) {
            if story.has_failed && query.now.since(story.at) < CAUSES_COUNTED_FOR {
                let count = self.causes.entry(story.cause).or_insert(CauseCount { requests: 0, first_at: story.at });
                count.requests += 1;
                count.first_at = count.first_at.min(story.at);
            }
            if query.cause.is_none_or(|cause| cause == story.cause) && (clues.names(&story) || clues.fit(&story)) {
                self.stories.push(story);
            }
        }
        if self.stories.iter().any(|story| clues.singles_out(story)) {
            self.stories.retain(|story| clues.names(story));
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

#[cfg(any(test, feature = "test-util"))]
impl Story {
    /// A failed pull of `library/alpine:3` from registry 1 of group 1.
    pub fn sample(request_id: &str, at: Timestamp) -> Self {
        let failure = Step::failure(Cause::UpstreamUnavailable, "Upstream `hub` gives no answer.");
        Self {
            at,
            request_id: request_id.to_owned(),
            gateway: "gateway".to_owned(),
            group: Some(GroupId(1)),
            registry: Some(RegistryId(1)),
            repository: "library/alpine".parse().ok(),
            reference: "3".parse().ok().map(Reference::Tag),
            operation: "manifest".to_owned(),
            principal: "token:ci".to_owned(),
            account: "token:ci".to_owned(),
            client: IpAddr::from([10, 0, 0, 1]),
            status: 502,
            has_failed: true,
            cause: Cause::UpstreamUnavailable,
            summary: failure.text.clone(),
            steps: vec![Step::new("Upstream `hub` is asked."), failure.with_detail("connection refused")],
            trace_id: Some(7),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_is_found_by_its_name() {
        for (cause, name) in Cause::NAMES {
            assert_eq!((cause.name(), Cause::from_name(name)), (name, cause));
        }
    }

    #[test]
    fn a_long_text_is_cut_between_characters() {
        assert_eq!(Step::new(format!("a{}", "ä".repeat(1000))).text, format!("a{}…", "ä".repeat(199)));
    }

    fn found(query: &StoryQuery, stories: &[Story]) -> Vec<String> {
        let mut found = FoundStories::default();
        stories.iter().for_each(|story| found.search(query, [story.clone()]));
        found.stories.into_iter().map(|story| story.request_id).collect()
    }

    #[test]
    fn a_request_id_outweighs_newer_stories_of_the_image() {
        let stories = [("a", 2), ("b", 1), ("c", 3)].map(|(id, at)| Story::sample(id, Timestamp(at)));
        let query = |text| StoryQuery { clues: Clues::of(text), limit: 2, ..StoryQuery::default() };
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
        let query = StoryQuery { clues: Clues::of("(request a)"), limit: 1, ..StoryQuery::default() };
        let mut found = FoundStories::default();
        found.search(&query, [forged(""), genuine.clone(), forged(ANONYMOUS)]);
        assert_eq!(found.stories, [genuine]);
    }

    #[test]
    fn a_request_id_opens_no_story_outside_the_query() {
        let story = [Story::sample("a", Timestamp(0))];
        let all = StoryQuery { clues: Clues::of("a"), limit: 1, ..StoryQuery::default() };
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

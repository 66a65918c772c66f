//! Sends stories to the metadata, and searches them.
//!
//! A story is sent at once, so that every gateway finds it when the client has printed its error. While the metadata takes no
//! writes, only this gateway has it.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use roadstead_base::headers::client_address::ClientNetwork;
use roadstead_base::metadata::configuration_watch::Snapshots;
use roadstead_base::metrics::StoryMetrics;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::records::story::search::{FoundStories, StoryQuery};
use roadstead_proto::records::story::{Cause, Story};
use roadstead_proto::time::{Monotonic, Timestamp};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::statistics::{BatchSender, Buffer};

/// Most stories in one write. With the pause after it, a gateway adds four writes and some 150 KiB a second to the raft log, however
/// many pulls fail.
const BATCH_MAX: usize = 50;
/// Most stories that wait. The oldest ones are dropped, first those of clients without a token.
const UNSENT_MAX: usize = 1000;
/// Most stories of one client, group and cause in a minute.
const STORIES_OF_A_CLIENT_MAX: u32 = 120;
const MINUTE: Duration = Duration::from_secs(60);
/// Most clients whose stories are counted in a minute.
const CLIENTS_MAX: usize = 10_000;
/// How long a stopping gateway waits for its last requests to end, and then for the metadata to take their stories.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// See the module documentation.
pub struct StoryLog {
    gateway: String,
    meta: Arc<dyn MetaStore>,
    snapshots: Arc<Snapshots>,
    clock: Arc<dyn Clock>,
    metrics: StoryMetrics,
    sender: BatchSender<UnsentStories>,
    running: TaskTracker,
    /// When a draining gateway closes its connections.
    closes_at: OnceLock<Instant>,
}

#[derive(Debug, Default)]
struct UnsentStories {
    /// In the order in which they are sent: by whether the client has no token, and by number.
    stories: BTreeMap<(bool, u64), Story>,
    last_number: u64,
    counts: HashMap<(ClientNetwork, bool, Option<GroupId>, Cause), u32>,
    counted_since: Option<Monotonic>,
}

impl UnsentStories {
    /// Returns whether a story was dropped: this one, or the oldest.
    fn add(&mut self, story: Story, now: Monotonic) -> bool {
        if self.counted_since.is_none_or(|since| now.since(since) >= MINUTE) || self.counts.len() >= CLIENTS_MAX {
            self.counts.clear();
            self.counted_since = Some(now);
        }
        let count = self.counts.entry((story.client.into(), story.has_token(), story.group, story.cause)).or_default();
        if *count == STORIES_OF_A_CLIENT_MAX {
            return true;
        }
        *count += 1;
        self.last_number += 1;
        self.stories.insert((!story.has_token(), self.last_number), story);
        let oldest = self.stories.range((true, 0)..).chain(&self.stories).next().map(|(key, _)| *key);
        self.stories.len() > UNSENT_MAX && oldest.and_then(|key| self.stories.remove(&key)).is_some()
    }
}

impl Buffer for UnsentStories {
    const CONTENT: &'static str = "stories";
    const INTERVAL: Duration = MINUTE;
    const PAUSE: Duration = Duration::from_millis(250);
    const RETRY_PAUSE: Duration = Duration::from_secs(2);

    fn is_due(&self) -> bool {
        !self.stories.is_empty()
    }

    fn take_commands(&mut self) -> Vec<Command> {
        let stories: Vec<_> = std::iter::from_fn(|| Some(self.stories.pop_first()?.1)).take(BATCH_MAX).collect();
        if stories.is_empty() { vec![] } else { vec![Command::RecordStories(stories)] }
    }
}

impl StoryLog {
    pub fn new(
        gateway: String,
        meta: Arc<dyn MetaStore>,
        snapshots: Arc<Snapshots>,
        clock: Arc<dyn Clock>,
        metrics: StoryMetrics,
    ) -> Self {
        Self {
            gateway,
            sender: BatchSender::new(Arc::clone(&meta), UnsentStories::default()),
            meta,
            snapshots,
            clock,
            metrics,
            running: TaskTracker::new(),
            closes_at: OnceLock::new(),
        }
    }

    pub(super) fn gateway(&self) -> &str {
        &self.gateway
    }

    pub(super) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    pub(super) fn group_of(&self, registry: RegistryId) -> Option<GroupId> {
        self.snapshots.current().registries.get(&registry).map(|view| view.registry.group)
    }

    pub(super) fn running(&self) -> TaskTrackerToken {
        self.running.token()
    }

    /// Notes the end of the drain. Responses that break off from then on were ended by this gateway, and not by their clients.
    pub fn connections_close_at(&self, deadline: Instant) {
        let _ = self.closes_at.set(deadline);
    }

    pub(super) fn has_closed_connections(&self) -> bool {
        self.closes_at.get().is_some_and(|deadline| Instant::now() >= *deadline)
    }

    pub(super) fn add(&self, story: Story) {
        self.metrics.added(story.cause);
        if self.sender.with_buffer(|unsent| unsent.add(story, self.clock.monotonic())) {
            self.metrics.dropped();
        }
    }

    /// Searches the stories of all gateways. Also returns whether the result is complete: without a quorum, the newest stories of
    /// other gateways are missing.
    pub async fn search(&self, query: &StoryQuery) -> (FoundStories, bool) {
        let mut unsent: Vec<Story> = self.sender.with_buffer(|unsent| unsent.stories.values().cloned().collect());
        for command in self.sender.unconfirmed() {
            if let Command::RecordStories(stories) = command {
                unsent.extend(stories);
            }
        }
        let current = self.meta.stories(query, Consistency::Linearizable).await;
        let is_complete = current.is_ok();
        let mut found = match current {
            Ok(found) => found,
            Err(_) => self.meta.stories(query, Consistency::Local).await.unwrap_or_default(),
        };
        let causes = found.causes.clone();
        found.search(query, unsent);
        // With a quorum, most of them were stored meanwhile, and would count twice.
        if is_complete {
            found.causes.extend(causes);
        }
        (found, is_complete)
    }

    /// Sends stories until `stop`, and the last ones after it.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let ended = CancellationToken::new();
        let last_requests = async {
            stop.cancelled().await;
            self.running.close();
            let _ = timeout(END_TIMEOUT, self.running.wait()).await;
            ended.cancel();
            tokio::time::sleep(END_TIMEOUT).await;
        };
        tokio::select! {
            () = last_requests => {}
            () = self.sender.run(&ended) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_client(number: u32) -> Story {
        Story { client: number.to_be_bytes().into(), ..Story::sample(&number.to_string(), Timestamp(0)) }
    }

    #[test]
    fn a_client_with_many_failures_loses_only_its_own_stories_of_that_cause_and_minute() {
        let mut unsent = UnsentStories::default();
        let dropped = (0..1000).filter(|_| unsent.add(of_client(1), Monotonic(0))).count();
        assert_eq!(dropped, 1000 - STORIES_OF_A_CLIENT_MAX as usize);
        assert!(!unsent.add(of_client(2), Monotonic(0)));
        assert!(!unsent.add(Story { cause: Cause::Rule, ..of_client(1) }, Monotonic(0)));
        assert!(!unsent.add(of_client(1), Monotonic(0).after(MINUTE)));
    }

    #[test]
    fn without_the_metadata_the_newest_stories_wait() {
        let mut unsent = UnsentStories::default();
        let dropped = (0..30_000).filter(|number| unsent.add(of_client(*number), Monotonic(0))).count();
        assert_eq!((dropped, &*unsent.stories.values().next().unwrap().request_id), (30_000 - UNSENT_MAX, "29000"));
        assert!(unsent.counts.len() <= CLIENTS_MAX);
    }

    #[test]
    fn clients_without_a_token_neither_displace_nor_delay_the_story_of_one_with_a_token() {
        let mut unsent = UnsentStories::default();
        for number in (0..2000).chain([1; 200]) {
            unsent.add(Story { account: String::new(), ..of_client(number) }, Monotonic(0));
        }
        unsent.add(of_client(1), Monotonic(0));
        assert!(unsent.stories.values().next().unwrap().has_token());
    }
}

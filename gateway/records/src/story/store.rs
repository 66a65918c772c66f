//! Writes the diagnostic records of failed or slow requests (*stories*) to the metadata, and searches them.
//!
//! A story is sent at once, so that every gateway finds it by the time that the client has printed its error. While the
//! metadata accepts no writes, only this gateway has the story.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use roadstead_base::headers::client_address::ClientNetwork;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaStore, MetaStoreExt as _};
use roadstead_proto::records::story::search::{FoundStories, StoryQuery};
use roadstead_proto::records::story::{Cause, Story};
use roadstead_proto::time::{MINUTE, Monotonic};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::audit::queue::AuditLog;
use crate::pull_health::PullHealth;
use crate::statistics::{BatchSender, Buffer, FLUSH_TIMEOUT};

/// Maximum number of diagnostic records in one write to the metadata. Each describes a failed or slow request. A
/// gateway writes at most four times a second, so it adds at most about 150 KiB a second to the raft log, however many
/// pulls fail.
const BATCH_MAX: usize = 50;
/// Maximum number of unsent diagnostic records, each of a failed or slow request. Beyond that, the oldest are dropped,
/// beginning with those of clients without a token.
const UNSENT_MAX: usize = 1000;
/// At most this many failed or slow requests are recorded per minute for one combination of client, tenant and cause.
const STORIES_OF_A_CLIENT_MAX: u32 = 120;
/// Maximum number of counters for the per-client limit on recorded requests. When it is reached, all counters are
/// reset.
const CLIENTS_MAX: usize = 10_000;

/// Writes the diagnostic records of failed or slow requests to the metadata, and searches the records of all gateways.
pub struct StoryLog {
    pub(super) gateway: String,
    meta: Arc<dyn MetaStore>,
    pub(super) snapshots: Arc<Snapshots>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) pull_health: Arc<PullHealth>,
    pub(super) audit: Arc<AuditLog>,
    sender: BatchSender<UnsentStories>,
    pub(super) running: TaskTracker,
    /// Set at shutdown: the time at which the gateway closes its remaining connections.
    closes_at: OnceLock<Instant>,
}

#[derive(Debug, Default)]
struct UnsentStories {
    /// The records of failed or slow requests, in sending order: those of clients with a token first, and within each
    /// kind the oldest first.
    stories: BTreeMap<(bool, u64), Story>,
    last_number: u64,
    counts: HashMap<(ClientNetwork, bool, Option<GroupId>, Cause), u32>,
    counted_since: Option<Monotonic>,
}

impl UnsentStories {
    /// Queues the record of a failed or slow request, unless its client has exceeded the limit per minute. If the queue
    /// is full, the oldest record is dropped, preferably one of a client without a token.
    fn add(&mut self, story: Story, now: Monotonic) {
        if self.counted_since.is_none_or(|since| now.since(since) >= MINUTE) || self.counts.len() >= CLIENTS_MAX {
            self.counts.clear();
            self.counted_since = Some(now);
        }

        let count = self.counts.entry((story.client.into(), story.has_token(), story.group, story.cause)).or_default();
        if *count == STORIES_OF_A_CLIENT_MAX {
            return;
        }
        *count += 1;

        self.last_number += 1;
        self.stories.insert((!story.has_token(), self.last_number), story);

        let oldest = self.stories.range((true, 0)..).chain(&self.stories).next().map(|(key, _)| *key);
        if let Some(key) = oldest
            && self.stories.len() > UNSENT_MAX
        {
            self.stories.remove(&key);
        }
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
        pull_health: Arc<PullHealth>,
        audit: Arc<AuditLog>,
    ) -> Self {
        Self {
            gateway,
            sender: BatchSender::new(Arc::clone(&meta), UnsentStories::default()),
            meta,
            snapshots,
            clock,
            pull_health,
            audit,
            running: TaskTracker::new(),
            closes_at: OnceLock::new(),
        }
    }

    /// Sets the time at which a shutdown closes the remaining connections. Responses that break off from then on were
    /// ended by this gateway, and not by their clients.
    pub fn connections_close_at(&self, deadline: Instant) {
        let _ = self.closes_at.set(deadline);
    }

    pub(super) fn has_closed_connections(&self) -> bool {
        self.closes_at.get().is_some_and(|deadline| Instant::now() >= *deadline)
    }

    pub(super) fn add(&self, story: Story) {
        self.sender.with_buffer(|unsent| unsent.add(story, self.clock.monotonic()));
    }

    /// Searches the records of failed or slow requests of all gateways. Also returns whether the result is complete:
    /// without a raft quorum, the newest records of other gateways are missing.
    pub async fn search(&self, query: &StoryQuery) -> (FoundStories, bool) {
        self.pull_health.catch_up().await;
        let mut unsent: Vec<Story> = self.sender.with_buffer(|unsent| unsent.stories.values().cloned().collect());
        for command in self.sender.unconfirmed() {
            if let Command::RecordStories(stories) = command {
                unsent.extend(stories);
            }
        }

        let current = self.meta.query(query, Consistency::Linearizable).await;
        let is_complete = current.is_ok();
        let mut found = match current {
            Ok(found) => found,
            Err(_) => self.meta.query(query, Consistency::Local).await.unwrap_or_default(),
        };

        found.merge_unconfirmed(query, unsent);
        (found, is_complete)
    }

    /// Sends the records of failed or slow requests to the metadata until `stop` is cancelled. Then waits briefly for
    /// running requests, and sends the remaining records.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let ended = CancellationToken::new();
        let last_requests = async {
            stop.cancelled().await;
            self.running.close();
            let _ = timeout(FLUSH_TIMEOUT, self.running.wait()).await;
            ended.cancel();
            tokio::time::sleep(FLUSH_TIMEOUT).await;
        };

        tokio::select! {
            () = last_requests => {}
            () = self.sender.run(&ended) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::time::Timestamp;

    use super::*;

    fn of_client(number: u32) -> Story {
        Story { client: number.to_be_bytes().into(), ..Story::sample(&number.to_string(), Timestamp(0)) }
    }

    #[test]
    fn a_client_with_many_failures_loses_only_its_own_stories_of_that_cause_and_minute() {
        let mut unsent = UnsentStories::default();
        for _ in 0..1000 {
            unsent.add(of_client(1), Monotonic(0));
        }
        unsent.add(of_client(2), Monotonic(0));
        unsent.add(Story { cause: Cause::Rule, ..of_client(1) }, Monotonic(0));
        unsent.add(of_client(1), Monotonic(0).after(MINUTE));
        assert_eq!(unsent.stories.len(), STORIES_OF_A_CLIENT_MAX as usize + 3);
    }

    #[test]
    fn without_the_metadata_the_newest_stories_wait() {
        let mut unsent = UnsentStories::default();
        for number in 0..30_000 {
            unsent.add(of_client(number), Monotonic(0));
        }
        assert_eq!((unsent.stories.len(), &*unsent.stories.values().next().unwrap().request_id), (UNSENT_MAX, "29000"));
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

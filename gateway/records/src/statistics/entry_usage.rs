//! The download counts and last uses of cache entries, and the last uses of tokens. Cleanups and evictions use them to
//! decide what to delete.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authentication::AuthenticatedPrincipal;
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_proto::cache::entry::{EntryRef, Touch};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, RegionId, TokenId};
use roadstead_proto::configuration::token::TokenUse;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::time::{Monotonic, Timestamp};
use tokio_util::sync::CancellationToken;

use super::batch_sender::{BatchSender, Buffer};

/// When the uses of this many cache entries are buffered, they are sent to the metadata without waiting for the next
/// interval. The buffer holds at most twice this many entries, and ignores the uses of any others.
const TOUCH_BATCH_MAX: usize = 10_000;

/// Buffers the uses of cache entries and tokens, and sends them to the metadata in batches.
pub struct UsageLog {
    entries: BatchSender<EntryUses>,
    tokens: BatchSender<TokenUses>,
    clock: Arc<dyn Clock>,
}

struct EntryUses {
    region: RegionId,
    clock: Arc<dyn Clock>,
    /// The number of downloads, and the time of the last use.
    uses: HashMap<(GroupId, EntryRef), (u64, Monotonic), SeededHasher>,
}

impl Buffer for EntryUses {
    const CONTENT: &'static str = "download counts";
    const INTERVAL: Duration = Duration::from_secs(5);

    fn is_due(&self) -> bool {
        self.uses.len() >= TOUCH_BATCH_MAX
    }

    fn take_commands(&mut self) -> Vec<Command> {
        let now = self.clock.now();
        let monotonic = self.clock.monotonic();
        let touch = |((group, entry), (downloads, at))| Touch {
            entry,
            group,
            downloads,
            downloaded_at: now.before(monotonic.since(at)),
        };
        let touches: Vec<_> = std::mem::take(&mut self.uses).into_iter().map(touch).collect();
        if touches.is_empty() { vec![] } else { vec![Command::RecordUsage { region: self.region.clone(), touches }] }
    }
}

/// The last use of each token. The map needs no limit of its own, because the configuration bounds the number of
/// tokens.
struct TokenUses(HashMap<TokenId, Timestamp>);

impl Buffer for TokenUses {
    const CONTENT: &'static str = "the last uses of tokens";
    const INTERVAL: Duration = EntryUses::INTERVAL;

    fn take_commands(&mut self) -> Vec<Command> {
        let uses: Vec<_> = self.0.drain().map(|(token, used_at)| TokenUse { token, used_at }).collect();
        if uses.is_empty() { vec![] } else { vec![Command::RecordTokenUses(uses)] }
    }
}

impl UsageLog {
    pub fn new(meta: &Arc<dyn MetaStore>, clock: Arc<dyn Clock>, region: RegionId) -> Self {
        let entries = EntryUses { region, clock: Arc::clone(&clock), uses: HashMap::default() };
        Self {
            entries: BatchSender::new(Arc::clone(meta), entries),
            tokens: BatchSender::new(Arc::clone(meta), TokenUses(HashMap::new())),
            clock,
        }
    }

    /// Counts a download of an entry by a client of `group`.
    pub fn record_download(&self, group: GroupId, entry: EntryRef) {
        self.count((group, entry), 1);
    }

    /// Records that a client revalidated an entry that it already has. The entry is in use, but was not downloaded.
    pub fn record_revalidation(&self, group: GroupId, entry: EntryRef) {
        self.count((group, entry), 0);
    }

    fn count(&self, key: (GroupId, EntryRef), additional: u64) {
        let now = self.clock.monotonic();
        self.entries.with_buffer(|EntryUses { uses, .. }| {
            if let Some((downloads, at)) = uses.get_mut(&key) {
                *downloads += additional;
                *at = now;
            } else if uses.len() < 2 * TOUCH_BATCH_MAX {
                uses.insert(key, (additional, now));
            }
        });
    }

    /// Records the use of a token.
    pub fn used(&self, signed: &AuthenticatedPrincipal) {
        let Some(token) = signed.token() else { return };
        self.tokens.with_buffer(|uses| uses.0.insert(token.id, self.clock.now()));
    }

    /// Triggers an early send of the buffered uses of cache entries. Called when a prefetched layer is first read:
    /// until the metadata knows of that use, the layer is among the first to be evicted.
    pub fn send_soon(&self) {
        self.entries.send_soon();
    }

    /// Sends the buffered uses of cache entries to the metadata now, and waits for its answer.
    pub async fn send(&self) {
        self.entries.send().await;
    }

    /// Sends the buffered uses to the metadata every few seconds until `stop` is cancelled, and then one last time.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        tokio::join!(self.entries.run(&stop), self.tokens.run(&stop));
    }
}

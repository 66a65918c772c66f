//! Applied changes as ordered, resumable streams. A watcher that is too slow is disconnected, so that it never blocks
//! others.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::{broadcast, mpsc};

use super::error::MetaError;
use super::outcome::{Change, WatchEvent};
use crate::epoch::Revision;

/// Publishes the changes that the metadata's state machine has applied to all watchers.
#[derive(Debug)]
pub struct ChangeFeed {
    window: Mutex<Window>,
    sender: broadcast::Sender<WatchItem>,
    capacity: usize,
}

#[derive(Debug)]
struct Window {
    /// The latest changes, oldest first.
    changes: VecDeque<Change>,
    /// Changes at or below this revision are no longer kept, so a watch cannot start before it.
    compacted: Revision,
    /// Every change at or below this revision has been published.
    reached: Revision,
}

/// An event, or a gap in the history that ends the watch.
type WatchItem = Result<WatchEvent, Skipped>;

#[derive(Debug, Clone, Copy)]
struct Skipped;

/// The event stream of one watcher.
#[derive(Debug)]
pub struct Watch(Source);

#[derive(Debug)]
enum Source {
    Feed { after: Revision, backlog: VecDeque<WatchEvent>, receiver: broadcast::Receiver<WatchItem> },
    Relay(mpsc::Receiver<Result<WatchEvent, MetaError>>),
}

impl ChangeFeed {
    /// Creates a feed that keeps the last `capacity` changes. Changes up to the revision `compacted` are not available
    /// from it.
    pub fn new(capacity: usize, compacted: Revision) -> Self {
        let (sender, _) = broadcast::channel(capacity);
        let window = Window { changes: VecDeque::new(), compacted, reached: compacted };
        Self { window: Mutex::new(window), sender, capacity }
    }

    /// Publishes a change. Revisions must not decrease between calls.
    pub fn publish(&self, change: Change) {
        let mut window = self.window.lock();
        window.changes.push_back(change.clone());
        if window.changes.len() > self.capacity
            && let Some(oldest) = window.changes.pop_front()
        {
            window.compacted = oldest.revision;
        }

        // The change is sent while the lock is held. So a watcher that subscribes at the same time cannot miss it: the
        // watcher gets it either from the stored history or from the channel.
        let _ = self.sender.send(Ok(WatchEvent::Changed(change)));
    }

    /// Records that every change up to `revision` has been published. Watchers are informed by the next
    /// [`ChangeFeed::send_heartbeat`].
    pub fn reached(&self, revision: Revision) {
        let mut window = self.window.lock();
        window.reached = window.reached.max(revision);
    }

    /// Sends the latest published revision to all watchers. It uses the same channel as the changes, so that it cannot
    /// overtake a change.
    pub fn send_heartbeat(&self) {
        let window = self.window.lock();
        let _ = self.sender.send(Ok(WatchEvent::Progress(window.reached)));
    }

    /// Discards the history of changes, so that new watches cannot start before `revision`. This is needed when a raft
    /// snapshot is installed. Running watches deliver their pending changes, and then end with
    /// [`MetaError::Compacted`].
    pub fn compact(&self, revision: Revision) {
        let mut window = self.window.lock();
        window.changes.clear();
        window.compacted = revision;
        window.reached = window.reached.max(revision);
        let _ = self.sender.send(Err(Skipped));
    }

    /// Subscribes to the changes after the revision `after`. The watch first replays the changes that the feed has
    /// kept, then reports the latest published revision, and then delivers new changes.
    ///
    /// # Errors
    /// [`MetaError::Compacted`] if some of the changes were dropped.
    pub fn watch(&self, after: Revision) -> Result<Watch, MetaError> {
        let window = self.window.lock();
        if after < window.compacted {
            return Err(MetaError::Compacted);
        }

        let backlog = window.changes.iter().filter(|change| change.revision > after).cloned();
        let backlog = backlog.map(WatchEvent::Changed).chain([WatchEvent::Progress(window.reached)]).collect();
        Ok(Watch(Source::Feed { after, backlog, receiver: self.sender.subscribe() }))
    }
}

impl Watch {
    /// Creates a watch that forwards the events of a channel, such as those from a remote raft member. It ends with the
    /// first error.
    pub fn relay(events: mpsc::Receiver<Result<WatchEvent, MetaError>>) -> Self {
        Self(Source::Relay(events))
    }

    /// The next event. Cancel safe: no event is lost.
    ///
    /// # Errors
    /// [`MetaError::Compacted`] if this watcher was too slow, or history was skipped. [`MetaError::Unavailable`] if the
    /// host has stopped.
    pub async fn next(&mut self) -> Result<WatchEvent, MetaError> {
        match &mut self.0 {
            Source::Feed { after, backlog, receiver } => {
                if let Some(event) = backlog.pop_front() {
                    return Ok(event);
                }
                next_after(receiver, *after).await
            }
            Source::Relay(events) => events.recv().await.unwrap_or_else(|| Err(stopped())),
        }
    }
}

/// A change can be read before it is published, so the feed may still send changes that the watcher has seen.
async fn next_after(receiver: &mut broadcast::Receiver<WatchItem>, after: Revision) -> Result<WatchEvent, MetaError> {
    loop {
        match receiver.recv().await {
            Ok(Ok(WatchEvent::Changed(change))) if change.revision <= after => {}
            Ok(Ok(event)) => return Ok(event),
            Ok(Err(Skipped)) | Err(broadcast::error::RecvError::Lagged(_)) => return Err(MetaError::Compacted),
            Err(broadcast::error::RecvError::Closed) => return Err(stopped()),
        }
    }
}

fn stopped() -> MetaError {
    MetaError::Unavailable("the node has stopped".to_owned())
}

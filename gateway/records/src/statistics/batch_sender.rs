//! Sends a gateway's buffered data, such as the uses of cache entries, to the metadata store, in batches and with retries.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::{MetaError, MetaStore};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::debug;

/// How long a query or a stopping gateway waits for buffered items to reach the metadata. Without a quorum, a query is
/// answered without the newest counts.
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Collects items in memory until they are sent to the metadata as a batch. An implementation has to limit its own
/// size, because the metadata may be unavailable for a long time.
pub(crate) trait Buffer: Send + 'static {
    /// A description of the buffered items for log messages, such as "statistics".
    const CONTENT: &'static str;
    /// The time between two sends, unless the buffer [is due](Self::is_due) earlier.
    const INTERVAL: Duration;
    /// The shortest time between two sends.
    const PAUSE: Duration = Duration::ZERO;
    /// The time from a failed send to the next attempt, unless [`BatchSender::send_soon`] asks for it earlier.
    const RETRY_PAUSE: Duration = Self::INTERVAL;

    /// Whether the buffered items should be sent now, without waiting for `INTERVAL` to pass.
    fn is_due(&self) -> bool {
        false
    }

    /// Takes the next batch of items out of the buffer, as commands for the metadata.
    fn take_commands(&mut self) -> Vec<Command>;
}

/// Sends the items of a [`Buffer`] to the metadata store, and retries each write until it is confirmed. Delivery is at
/// least once: if a write times out after it was applied, the retry counts its items a second time.
pub(crate) struct BatchSender<B> {
    meta: Arc<dyn MetaStore>,
    buffer: Mutex<B>,
    unconfirmed: Mutex<VecDeque<Command>>,
    /// Held during a send.
    sending: tokio::sync::Mutex<()>,
    due: Notify,
}

impl<B: Buffer> BatchSender<B> {
    pub fn new(meta: Arc<dyn MetaStore>, buffer: B) -> Self {
        let sending = tokio::sync::Mutex::new(());
        Self { meta, buffer: Mutex::new(buffer), unconfirmed: Mutex::default(), sending, due: Notify::new() }
    }

    /// Calls `access` with the locked buffer.
    pub(crate) fn with_buffer<T>(&self, access: impl FnOnce(&mut B) -> T) -> T {
        let mut buffer = self.buffer.lock();
        let was_due = buffer.is_due();
        let result = access(&mut buffer);
        if !was_due && buffer.is_due() {
            self.send_soon();
        }
        result
    }

    /// The commands that have left the buffer, and that the metadata has not confirmed yet.
    pub fn unconfirmed(&self) -> Vec<Command> {
        self.unconfirmed.lock().iter().cloned().collect()
    }

    /// Makes [`Self::run`] send without waiting for the interval, or for the pause after a failed send.
    pub fn send_soon(&self) {
        self.due.notify_one();
    }

    /// Sends the buffered items now. Returns whether the metadata has confirmed all of them.
    pub async fn send(&self) -> bool {
        let _sending = self.sending.lock().await;
        let sent = self.propose_all().await;
        if let Err(error) = &sent {
            debug!(%error, "{} could not be sent to the metadata; retrying later", B::CONTENT);
        }
        sent.is_ok()
    }

    async fn propose_all(&self) -> Result<(), MetaError> {
        // Earlier commands are retried first, and new ones are taken from the buffer only once those are confirmed.
        // During an outage the counts thus add up in the buffer, and the list of unconfirmed commands does not grow.
        self.propose_unconfirmed().await?;
        self.with_buffer(|buffer| self.unconfirmed.lock().extend(buffer.take_commands()));
        self.propose_unconfirmed().await
    }

    async fn propose_unconfirmed(&self) -> Result<(), MetaError> {
        let next = || self.unconfirmed.lock().front().cloned();
        while let Some(command) = next() {
            self.meta.propose(command).await?;
            self.unconfirmed.lock().pop_front();
        }
        Ok(())
    }

    /// Sends batches until `stop` is cancelled, and then sends what is left.
    pub async fn run(&self, stop: &CancellationToken) {
        let mut has_succeeded = true;
        while stop.run_until_cancelled(self.until_next_send(has_succeeded)).await.is_some() {
            has_succeeded = self.send().await;
        }
        while self.send().await && self.is_due() {}
    }

    async fn until_next_send(&self, has_succeeded: bool) {
        if !has_succeeded {
            let _ = timeout(B::RETRY_PAUSE, self.due.notified()).await;
            return;
        }

        sleep(B::PAUSE).await;
        if !self.is_due() {
            let _ = timeout(B::INTERVAL, self.due.notified()).await;
        }
    }

    fn is_due(&self) -> bool {
        self.with_buffer(|buffer| buffer.is_due())
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::clock::ManualClock;
    use roadstead_proto::metadata::query::Consistency;
    use roadstead_proto::time::Timestamp;
    use roadstead_state::memory::InMemoryMeta;

    use super::*;

    /// The paths of groups to create. The metadata refuses to create one twice.
    impl Buffer for Vec<&'static str> {
        const CONTENT: &'static str = "groups";
        const INTERVAL: Duration = Duration::from_secs(60);

        fn take_commands(&mut self) -> Vec<Command> {
            self.drain(..).map(|path| Command::CreateGroup(path.parse().unwrap())).collect()
        }
    }

    #[tokio::test]
    async fn commands_outlast_an_outage_and_are_sent_once() {
        let meta = Arc::new(InMemoryMeta::new(Arc::new(ManualClock::at(Timestamp(0)))));
        let groups = async || meta.configuration(Consistency::Local).await.unwrap().groups.len();
        let sender = Arc::new(BatchSender::new(Arc::clone(&meta) as _, vec!["a"]));
        meta.set_outage(true);
        assert!(!sender.send().await);
        sender.with_buffer(|paths| paths.push("b"));
        assert!(!sender.send().await);
        assert_eq!(sender.unconfirmed().len(), 1, "later items stay in the buffer");
        meta.set_outage(false);
        assert!(sender.send().await && sender.send().await);
        assert_eq!(groups().await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_send_is_retried_after_a_pause_or_on_request() {
        const MOMENT: Duration = Duration::from_secs(1);
        let meta = Arc::new(InMemoryMeta::new(Arc::new(ManualClock::at(Timestamp(0)))));
        let sender = Arc::new(BatchSender::new(Arc::clone(&meta) as _, Vec::new()));
        let running = Arc::clone(&sender);
        tokio::spawn(async move { running.run(&CancellationToken::new()).await });

        let fail_to_send = async |path| {
            meta.set_outage(true);
            sender.with_buffer(|paths| paths.push(path));
            sender.send_soon();
            sleep(MOMENT).await;

            meta.set_outage(false);
            sleep(MOMENT).await;
            assert!(!sender.unconfirmed().is_empty(), "a retry may count twice, so it does not follow at once");
        };

        fail_to_send("a").await;
        sleep(<Vec<&str>>::RETRY_PAUSE).await;
        assert!(sender.unconfirmed().is_empty(), "the pause is over");

        fail_to_send("b").await;
        sender.send_soon();
        sleep(MOMENT).await;
        assert!(sender.unconfirmed().is_empty(), "the request ends the pause");
    }
}

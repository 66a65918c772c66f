//! Limits the requests that go on although no pull waits for them any more. Their answers update the cache, but at an
//! upstream that hangs they would take up all connections.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

const UNATTENDED_MAX: usize = 64;

/// The unattended requests of one account, the oldest first. Dropping a sender cancels its request.
#[derive(Debug, Default)]
pub(super) struct Unattended(VecDeque<(Instant, oneshot::Sender<()>)>);

impl Unattended {
    /// Adds a request. The receiver resolves when it has to end.
    ///
    /// The oldest request makes room for it, unless that one has been here for less than `shortest`. A busy gateway would
    /// otherwise cancel every request before it shows whether the upstream is silent or merely slow.
    pub(super) fn add(&mut self, shortest: Duration) -> oneshot::Receiver<()> {
        self.0.retain(|(_, request)| !request.is_closed());
        if self.0.len() == UNATTENDED_MAX {
            self.0.pop_front_if(|(since, _)| since.elapsed() >= shortest);
        }

        let (sender, receiver) = oneshot::channel();
        if self.0.len() < UNATTENDED_MAX {
            self.0.push_back((Instant::now(), sender));
        }
        receiver
    }
}

//! Limits how often a message is logged whose cause can occur with every request.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Time between two messages of the same kind.
const LOG_EVERY: Duration = Duration::from_secs(600);

/// The limit for one message.
#[derive(Debug, Default)]
pub struct LogLimit(Mutex<Option<Instant>>);

impl LogLimit {
    pub const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Whether the message may be logged now.
    pub fn allows(&self) -> bool {
        let mut last = self.0.lock();
        let now = Instant::now();
        let is_allowed = last.is_none_or(|last| now.duration_since(last) >= LOG_EVERY);
        if is_allowed {
            *last = Some(now);
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_message_is_allowed_again_after_a_while() {
        let limit = LogLimit::new();
        assert_eq!([limit.allows(), limit.allows()], [true, false]);
        tokio::time::advance(LOG_EVERY).await;
        assert_eq!([limit.allows(), limit.allows()], [true, false]);
    }
}

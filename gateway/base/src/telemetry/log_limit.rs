//! Rate-limits log messages that could otherwise be written for every request.

use parking_lot::Mutex;
use roadstead_proto::limits;
use tokio::time::Instant;

/// The rate limit of one log message. Holds the time at which the message was last logged.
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
        let is_allowed = last.is_none_or(|last| now.duration_since(last) >= limits::WARNING_EVERY);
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
        tokio::time::advance(limits::WARNING_EVERY).await;
        assert_eq!([limit.allows(), limit.allows()], [true, false]);
    }
}

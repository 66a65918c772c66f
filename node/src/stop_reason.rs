//! The reason why a member must stop although its raft instance still runs.

use tokio::sync::watch;

/// Holds the reason why this raft member has to stop. Only the first reason is kept.
#[derive(Debug)]
pub(crate) struct StopReason(watch::Sender<Option<String>>);

impl Default for StopReason {
    fn default() -> Self {
        Self(watch::Sender::new(None))
    }
}

impl StopReason {
    /// Stops the member for this reason, unless a reason is already set.
    pub(crate) fn set(&self, reason: String) {
        self.0.send_if_modified(|current| {
            let is_first = current.is_none();
            if is_first {
                tracing::error!(reason, "the metadata node has to stop");
                *current = Some(reason);
            }
            is_first
        });
    }

    pub(crate) fn reason(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    pub(crate) async fn wait(&self) -> String {
        let mut reasons = self.0.subscribe();
        // The reason is cloned so that no borrow is held across an await: the future stays `Send`.
        let reason = reasons.wait_for(Option::is_some).await.map(|reason| reason.clone());
        match reason {
            Ok(reason) => reason.unwrap_or_default(),
            // Unreachable: `self` owns the sender.
            Err(_) => std::future::pending().await,
        }
    }
}

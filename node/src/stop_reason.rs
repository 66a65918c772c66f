//! The reason why a member must stop although its raft instance still runs.

use tokio::sync::SetOnce;

/// Holds the reason why this raft member has to stop. Only the first reason is kept.
#[derive(Debug, Default)]
pub(crate) struct StopReason(SetOnce<String>);

impl StopReason {
    /// Stops the member for this reason, unless a reason is already set.
    pub(crate) fn set(&self, reason: String) {
        if !self.0.initialized() {
            tracing::error!(reason, "the metadata node has to stop");
            let _ = self.0.set(reason);
        }
    }

    pub(crate) fn reason(&self) -> Option<String> {
        self.0.get().cloned()
    }

    pub(crate) async fn wait(&self) -> String {
        self.0.wait().await.clone()
    }
}

//! Whether a download runs for a client or as a prefetch.

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Whether a download runs for a client or as a prefetch. A prefetch becomes a client download as soon as a client
/// requests the blob.
#[derive(Debug, Default)]
pub(crate) struct DownloadPriority {
    /// For a prefetch: the size stated by the manifest.
    prefetch: Option<u64>,
    /// Whether a client has requested the blob.
    is_requested: watch::Sender<bool>,
    /// Cancelled when the task of the download has ended.
    ended: CancellationToken,
    /// Cancel this token to abort the download.
    pub(crate) abandoned: CancellationToken,
}

impl DownloadPriority {
    pub(crate) fn client() -> Self {
        Self { is_requested: watch::Sender::new(true), ..Self::default() }
    }

    /// The priority of a prefetch. `size` is the size of the blob according to the manifest.
    pub(crate) fn prefetch(size: u64) -> Self {
        Self { prefetch: Some(size), ..Self::default() }
    }

    /// Whether the download started as a prefetch.
    pub(crate) fn began_as_prefetch(&self) -> bool {
        self.prefetch.is_some()
    }

    /// Whether no client has requested the blob yet.
    pub(crate) fn is_prefetch(&self) -> bool {
        !*self.is_requested.borrow()
    }

    /// The blob size that the manifest states, while this download is a prefetch. A prefetch must have exactly this
    /// size, so that a manifest cannot trigger a huge download by stating a small size. `None` once a client has
    /// requested the blob.
    pub(crate) fn required_size(&self) -> Option<u64> {
        if self.is_prefetch() { self.prefetch } else { None }
    }

    /// Turns a prefetch into a client download.
    pub(crate) fn promote(&self) {
        self.is_requested.send_if_modified(|is_requested| !std::mem::replace(is_requested, true));
    }

    /// Notes that the download's task has ended, including its work of storing the blob and writing the metadata.
    pub(crate) fn end(&self) {
        self.ended.cancel();
    }

    /// Waits until the download ends or a client requests the blob. Returns whether it ended as a prefetch.
    pub(crate) async fn ended_as_prefetch(&self) -> bool {
        let mut is_requested = self.is_requested.subscribe();
        tokio::select! {
            () = self.ended.cancelled() => self.is_prefetch(),
            _ = is_requested.wait_for(|is_requested| *is_requested) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_prefetch_becomes_a_client_download_when_a_client_requests_the_blob() {
        let priority = DownloadPriority::prefetch(7);
        assert!(priority.is_prefetch() && priority.ended_as_prefetch().now_or_never().is_none());
        assert_eq!(priority.required_size(), Some(7));
        priority.promote();
        assert!(!priority.is_prefetch() && priority.began_as_prefetch());
        assert_eq!((priority.required_size(), priority.ended_as_prefetch().now_or_never()), (None, Some(false)));
        priority.end();
        assert_eq!(priority.ended_as_prefetch().now_or_never(), Some(false));
        let unused = DownloadPriority::prefetch(7);
        unused.end();
        assert_eq!(unused.ended_as_prefetch().now_or_never(), Some(true));
        assert!(!DownloadPriority::client().is_prefetch() && !DownloadPriority::client().began_as_prefetch());
    }
}

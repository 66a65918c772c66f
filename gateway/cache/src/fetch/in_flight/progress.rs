//! The states of a download, and how far each kind of reader may read.

use roadstead_proto::cache::entry::BlobLocation;
use roadstead_storage::part_sizes::{BUCKET_PART_BYTES, part_at};
use roadstead_upstream::error::UpstreamMiss;

use crate::fetch::error::FetchError;
use crate::fetch::holdback::HELD_BACK_BYTES;
use crate::metadata_cache::AccessibleContent;

#[derive(Debug, Clone)]
pub(crate) enum DownloadState {
    /// The upstream has not answered yet, or this gateway is still acquiring the cluster-wide lease to download the
    /// blob.
    Pending,
    /// Nothing to download: the blob is already stored, and the metadata says that the repository may use it.
    AlreadyStored(Box<AccessibleContent>),
    NotHere(UpstreamMiss),
    /// Bytes are arriving.
    Receiving {
        /// Size of the whole blob, if the upstream states it.
        size: Option<u64>,
    },
    /// All bytes have arrived and match the digest.
    Verified {
        size: u64,
    },
    Failed(FetchError),
}

/// Whether a downloaded blob was written to the object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StorageResult {
    Undecided,
    /// The blob is in the object store. Its location is written to the metadata, or is queued to be written.
    Stored(BlobLocation),
    NotStored,
}

/// Whether other gateways can read the blob from this gateway while it is being downloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Followable {
    /// Not known yet: this gateway is still asking for the cluster-wide lease to download the blob.
    Undecided,
    Yes,
    No,
}

/// What decides whether a client keeps waiting for a download.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Supply {
    /// The download is making almost no progress.
    pub(super) is_too_slow: bool,
    /// The download relies on another repository than the one that it was started for. Another gateway is downloading
    /// the blob from that repository, or has supplied the first bytes from it.
    pub(super) is_foreign: bool,
}

/// How far a reader may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadLimit {
    /// For clients: all received bytes except the last ones, which are withheld until the digest is verified. The value
    /// is the blob size that was announced to the client, if any.
    Released(Option<u64>),
    /// All received bytes: for other gateways.
    Received,
    /// For the multipart upload to the object store: the upload may read a part only once the whole part has arrived.
    /// Otherwise it would hold a part's buffer in memory while it waits for a slow upstream. The value is the blob size
    /// that the upload expects, if known.
    Parts(Option<u64>),
}

#[derive(Debug, Clone)]
pub(super) struct DownloadProgress {
    pub(super) state: DownloadState,
    /// Number of bytes of the blob that have arrived so far.
    pub(super) received: u64,
    /// Bytes that clients may read.
    pub(super) released: u64,
}

impl DownloadState {
    pub(super) fn is_running(&self) -> bool {
        matches!(self, Self::Pending | Self::Receiving { .. })
    }

    pub(super) fn size(&self) -> Option<u64> {
        match self {
            Self::Receiving { size } => *size,
            Self::Verified { size } => Some(*size),
            Self::AlreadyStored(content) => Some(content.access.size),
            Self::Pending | Self::NotHere(_) | Self::Failed(_) => None,
        }
    }
}

impl DownloadProgress {
    /// How many of the received bytes a multipart upload may read while the download is still running: all complete
    /// parts, plus one byte. The upload needs that extra byte, because it sends a part only after it has seen the start
    /// of the next one.
    pub(super) fn whole_parts(&self, size: Option<u64>) -> u64 {
        match part_at(BUCKET_PART_BYTES, size, self.received.saturating_sub(1)).start {
            0 => 0,
            start => start + 1,
        }
    }

    /// How many bytes a client may read, given the blob size that was announced to it (`promised`, which may come from
    /// a manifest). Fails if the blob turns out to have another size. The last bytes are withheld until the real size
    /// is known.
    pub(super) fn released_under(&self, promised: Option<u64>) -> Result<u64, FetchError> {
        let Some(before) = promised else { return Ok(self.released) };
        match self.state {
            DownloadState::Receiving { size: Some(now) } | DownloadState::Verified { size: now } if now != before => {
                Err(FetchError::SizeChanged { before, now })
            }
            DownloadState::Receiving { size: None } => Ok(self.released.min(before.saturating_sub(HELD_BACK_BYTES))),
            _ => Ok(self.released),
        }
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::cache::entry::{ContentAccess, ContentKind};
    use roadstead_proto::epoch::{Epoch, Revision};
    use roadstead_proto::image::media_type::MediaType;
    use roadstead_proto::time::Timestamp;

    use super::*;

    #[test]
    fn stored_content_has_a_size_to_compare_with() {
        let access = ContentAccess {
            size: 7,
            media_type: MediaType::octet_stream(),
            kind: ContentKind::Blob,
            created_at: Timestamp(0),
            create_revision: Revision::default(),
            upstream_epoch: Epoch::default(),
        };
        let stored = DownloadState::AlreadyStored(Box::new(AccessibleContent { access, location: None }));
        for (state, size) in
            [(stored, Some(7)), (DownloadState::Pending, None), (DownloadState::Receiving { size: None }, None)]
        {
            assert_eq!(state.size(), size, "{state:?}");
        }
    }

    #[test]
    fn an_upload_begins_a_part_only_when_all_of_it_has_arrived() {
        const MIB: u64 = 1 << 20;
        for (size, received, expected) in [
            (None, 8 * MIB, 0),
            (None, 20 * MIB, 16 * MIB + 1),
            (None, 8015 * MIB, 8000 * MIB + 1),
            (Some(640_000 * MIB), 64 * MIB, 0),
            (Some(640_000 * MIB), 100 * MIB, 64 * MIB + 1),
        ] {
            let progress = DownloadProgress { state: DownloadState::Receiving { size }, received, released: 0 };
            assert_eq!(progress.whole_parts(size), expected, "{received} of {size:?}");
        }
    }

    #[test]
    fn a_client_that_was_promised_a_size_gets_nothing_of_a_body_of_another_size() {
        let released = |state, promised| {
            let progress = DownloadProgress { state, received: 9_000_000, released: 8_000_000 };
            progress.released_under(promised).ok()
        };
        let held_back = 1_000_000 - HELD_BACK_BYTES;

        for (state, promised, expected) in [
            (DownloadState::Receiving { size: Some(9_000_000) }, None, Some(8_000_000)),
            (DownloadState::Receiving { size: Some(9_000_000) }, Some(9_000_000), Some(8_000_000)),
            (DownloadState::Receiving { size: Some(9_000_000) }, Some(1_000), None),
            (DownloadState::Verified { size: 9_000_000 }, Some(1_000), None),
            (DownloadState::Verified { size: 9_000_000 }, Some(9_000_000), Some(8_000_000)),
            // While the size is unknown, the promised end is held back until verification.
            (DownloadState::Receiving { size: None }, Some(1_000_000), Some(held_back)),
            (DownloadState::Receiving { size: None }, Some(1_000), Some(0)),
            (DownloadState::Receiving { size: None }, None, Some(8_000_000)),
        ] {
            assert_eq!(released(state.clone(), promised), expected, "{state:?}, promised {promised:?}");
        }
    }
}

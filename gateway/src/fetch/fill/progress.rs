//! The states of a download, and how many bytes clients may read before the digest is verified.

use roadstead_proto::domain::entry::BlobLocation;
use roadstead_proto::domain::limits;
use roadstead_storage::parts::{BUCKET_PART_BYTES, part_at};

use super::error::FillError;
use crate::metadata_cache::AccessibleContent;
use crate::upstream::error::UpstreamMiss;

#[derive(Debug, Clone)]
pub(in crate::fetch) enum FillState {
    /// No answer yet: the fill is acquiring a lease or asking the upstream.
    Pending,
    /// Nothing to download: the blob is stored and content access is recorded.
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
    Failed(FillError),
}

/// Whether the bytes were stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::fetch) enum StorageResult {
    Undecided,
    /// Stored, and recorded or queued to be recorded.
    Stored(BlobLocation),
    NotStored,
}

/// How far a reader may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::fetch) enum ReadLimit {
    /// Up to the released bytes: for clients. Holds the size that the client was promised, if any.
    Released(Option<u64>),
    /// All received bytes: for other gateways.
    Received,
    /// Whole parts as they are complete: for storage, which commits only after verification. An upload keeps memory for each part,
    /// and must not keep it while the upstream is slow. Holds the size that the upload was given.
    Parts(Option<u64>),
}

#[derive(Debug, Clone)]
pub(super) struct FillProgress {
    pub(super) state: FillState,
    /// Bytes in the spool.
    pub(super) received: u64,
    /// Bytes that clients may read.
    pub(super) released: u64,
}

impl FillState {
    pub(super) fn size(&self) -> Option<u64> {
        match self {
            Self::Receiving { size } => *size,
            Self::Verified { size } => Some(*size),
            Self::AlreadyStored(content) => Some(content.access.size),
            Self::Pending | Self::NotHere(_) | Self::Failed(_) => None,
        }
    }
}

impl FillProgress {
    /// How much of a body can be uploaded before its end. A part is sent only when another byte has arrived.
    pub(super) fn whole_parts(&self, size: Option<u64>) -> u64 {
        match part_at(BUCKET_PART_BYTES, size, self.received.saturating_sub(1)).start {
            0 => 0,
            start => start + 1,
        }
    }

    /// Bytes that may be released to a client that was promised a size (by a manifest, if the upstream states none).
    /// Fails if the body has another size. The end is released only when the size is known.
    pub(super) fn released_under(&self, promised: Option<u64>) -> Result<u64, FillError> {
        let Some(before) = promised else { return Ok(self.released) };
        match self.state {
            FillState::Receiving { size: Some(now) } | FillState::Verified { size: now } if now != before => {
                Err(FillError::SizeChanged { before, now })
            }
            FillState::Receiving { size: None } => {
                Ok(self.released.min(before.saturating_sub(limits::VERIFY_HOLD_BACK)))
            }
            _ => Ok(self.released),
        }
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::domain::entry::{ContentAccess, ContentKind};
    use roadstead_proto::domain::epoch::Epoch;
    use roadstead_proto::domain::media::MediaType;
    use roadstead_proto::domain::time::Timestamp;

    use super::*;

    #[test]
    fn stored_content_has_a_size_to_compare_with() {
        let access = ContentAccess {
            size: 7,
            media_type: MediaType::octet_stream(),
            kind: ContentKind::Blob,
            sha1: None,
            created_at: Timestamp(0),
            upstream_epoch: Epoch::default(),
        };
        let stored = FillState::AlreadyStored(Box::new(AccessibleContent { access, location: None }));
        for (state, size) in
            [(stored, Some(7)), (FillState::Pending, None), (FillState::Receiving { size: None }, None)]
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
            let progress = FillProgress { state: FillState::Receiving { size }, received, released: 0 };
            assert_eq!(progress.whole_parts(size), expected, "{received} of {size:?}");
        }
    }

    #[test]
    fn a_client_that_was_promised_a_size_gets_nothing_of_a_body_of_another_size() {
        let released = |state, promised| {
            let progress = FillProgress { state, received: 9_000_000, released: 8_000_000 };
            progress.released_under(promised).ok()
        };
        let held_back = 1_000_000 - limits::VERIFY_HOLD_BACK;
        for (state, promised, expected) in [
            (FillState::Receiving { size: Some(9_000_000) }, None, Some(8_000_000)),
            (FillState::Receiving { size: Some(9_000_000) }, Some(9_000_000), Some(8_000_000)),
            (FillState::Receiving { size: Some(9_000_000) }, Some(1_000), None),
            (FillState::Verified { size: 9_000_000 }, Some(1_000), None),
            (FillState::Verified { size: 9_000_000 }, Some(9_000_000), Some(8_000_000)),
            // While the size is unknown, the promised end is held back until verification.
            (FillState::Receiving { size: None }, Some(1_000_000), Some(held_back)),
            (FillState::Receiving { size: None }, Some(1_000), Some(0)),
            (FillState::Receiving { size: None }, None, Some(8_000_000)),
        ] {
            assert_eq!(released(state.clone(), promised), expected, "{state:?}, promised {promised:?}");
        }
    }
}

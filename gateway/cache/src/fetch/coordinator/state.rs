//! The states in which a gateway gets the missing bytes of a blob.

use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::cache::lease::Holder;
use roadstead_proto::epoch::FencingToken;
use tokio::time::Instant;

use crate::cluster::leases::HeldLease;
use crate::fetch::in_flight::Download;
use crate::fetch::in_flight::error::DownloadError;
use crate::metadata_cache::AccessibleContent;

/// What the task of a download does next. The bytes that have arrived, and their hash, are kept from one state to the next.
pub(crate) enum State {
    /// Asks the metadata for the lease.
    AcquireLease,
    /// Downloads from the upstream.
    Lead(Coordination),
    /// Reads the download of the gateway that holds the lease.
    Follow {
        holder: Holder,
        /// Set if earlier attempts to follow this holder have failed.
        lost_at: Option<Instant>,
    },
    /// The holder could not be followed. Asks for the lease again, and waits a limited time if the holder keeps it.
    HolderLost(LostHolder),
    /// Another gateway has stored the blob meanwhile. Reads the rest from the object store.
    ReadFromStore(Box<AccessibleContent>),
    /// The download has its result, and its readers have been notified.
    Ended,
}

impl State {
    pub(super) fn failed(download: &Download, failure: DownloadError) -> Self {
        download.fail(failure);
        Self::Ended
    }
}

/// A lease holder that could not be followed.
#[derive(Clone, Copy)]
pub(crate) struct LostHolder {
    /// Identifies the lease.
    pub(super) token: FencingToken,
    pub(super) at: Instant,
}

/// How a download from the upstream is coordinated with other gateways. Decides whether its result is stored.
pub(crate) enum Coordination {
    /// This gateway holds the lease and stores the blob. Only such a download can be followed by other gateways.
    Leased(HeldLease),
    /// The metadata takes no writes. The blob is served to local clients, stored under this provisional token, and recorded when
    /// the metadata is back. Other gateways may download it too: the first record wins, and the other objects are deleted.
    Deferred(FencingToken),
    /// The blob is served to local clients and not stored, because another download holds the lease or no lease is possible.
    Uncoordinated,
}

impl Coordination {
    /// The object that the bytes of `download` are stored as. `None` if they are not stored.
    pub(super) fn object(&self, download: &Download) -> Option<ObjectKey> {
        let token = match self {
            Self::Leased(lease) => lease.token,
            Self::Deferred(token) => *token,
            Self::Uncoordinated => return None,
        };
        Some(ObjectKey { digest: download.digest(), token })
    }

    pub(super) fn lease(&self) -> Option<&HeldLease> {
        if let Self::Leased(lease) = self { Some(lease) } else { None }
    }
}

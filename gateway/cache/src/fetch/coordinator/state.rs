//! The states in which a gateway gets the missing bytes of a blob.

use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::cache::lease::Holder;
use roadstead_proto::epoch::FencingToken;
use tokio::time::Instant;

use crate::cluster::session::HeldLease;
use crate::fetch::error::FetchError;
use crate::fetch::in_flight::Download;
use crate::metadata_cache::AccessibleContent;

/// What the task of a download does next. The bytes that have arrived, and their hash, are kept from one state to the
/// next.
pub(crate) enum CoordinatorState {
    /// Asks the metadata store for the lease: the exclusive right to download the blob for the region.
    /// After streaming from its holder has failed, this gateway waits a limited time if that holder keeps it.
    AcquireLease(Option<LostHolder>),
    /// Downloads from the upstream.
    Lead(Coordination),
    /// Streams the blob from the other gateway that is downloading it.
    Follow {
        holder: Holder,
        /// The time at which the other gateway became unreachable. `None` unless an earlier attempt to stream from it
        /// has failed.
        lost_at: Option<Instant>,
    },
    /// Another gateway has stored the blob meanwhile. Reads the rest from the object store.
    ReadFromStore(Box<AccessibleContent>),
    /// The download has its result, and its readers have been notified.
    Ended,
}

impl CoordinatorState {
    pub(super) fn failed(download: &Download, failure: FetchError) -> Self {
        download.fail(failure);
        Self::Ended
    }
}

/// Another gateway holds the download lease for a blob, but streaming the blob from it has failed. This describes that
/// gateway.
#[derive(Clone, Copy)]
pub(crate) struct LostHolder {
    /// The number that identifies the other gateway's download lease.
    pub(super) token: FencingToken,
    pub(super) at: Instant,
}

/// How a download from the upstream is coordinated with other gateways. Decides whether its result is stored.
pub(crate) enum Coordination {
    /// This gateway holds the lease (the exclusive right to download the blob) and stores the blob. Other gateways can
    /// stream a download only in this case.
    Leased(HeldLease),
    /// The gateway downloads without a lease (the exclusive right to download the blob), because the metadata store
    /// accepts no writes. It stores the blob under a key that contains this random token, and records that key when the
    /// metadata store is back. If several gateways do so, the copy that is recorded first is kept and the others are
    /// deleted.
    Deferred(FencingToken),
    /// The blob is served to local clients and not stored. Either another gateway has the exclusive right (lease) to
    /// download and store it, or no such lease can be obtained.
    Uncoordinated,
}

impl Coordination {
    /// The key under which the bytes of `download` are stored. `None` if they are not stored.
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

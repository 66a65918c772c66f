//! Events in the download of a leading gateway.

use bytes::Bytes;
use roadstead_proto::cache::entry::BlobLocation;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::RepositoryName;
use roadstead_upstream::error::{UpstreamFault, UpstreamMiss};

/// The upstream and repository that a download was started for. The leader is responsible for their content access.
pub(crate) type UpstreamRepository = (UpstreamId, RepositoryName);

/// An event in the download of a leading gateway.
#[derive(Debug)]
pub(crate) enum FollowEvent {
    /// The upstream has answered.
    Opened {
        /// The size stated by the upstream.
        size: Option<u64>,
        /// The upstream and repository that were asked for the blob.
        from: UpstreamRepository,
        /// The revision at which the upstream was asked.
        began: Revision,
    },
    Data(Bytes),
    /// All bytes were sent and match the digest. Holds their number.
    Verified(u64),
    /// Where the blob is stored. `None` if it was not stored.
    Recorded(Option<BlobLocation>),
    /// The upstream does not have the blob in this repository.
    NotHere(UpstreamMiss, UpstreamRepository),
    Failed(UpstreamFault),
    /// The gateway does not lead the download, or no longer.
    Gone,
}

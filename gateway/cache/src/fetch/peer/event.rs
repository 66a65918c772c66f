//! The messages that a gateway receives while it reads a blob from another gateway's running download.

use bytes::Bytes;
use roadstead_proto::cache::entry::BlobLocation;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::RepositoryName;
use roadstead_upstream::error::{UpstreamFault, UpstreamMiss};

/// The upstream and repository that a download was started for. The downloading gateway records in the metadata that
/// this repository may use the blob.
pub(crate) type UpstreamRepository = (UpstreamId, RepositoryName);

/// A message that a gateway receives while it reads a blob from another gateway's running download.
#[derive(Debug)]
pub(crate) enum FollowEvent {
    /// The other gateway downloads the blob from this upstream and repository, which may not have answered yet.
    Leading(UpstreamRepository),
    /// The upstream has answered.
    Opened {
        /// The size stated by the upstream.
        size: Option<u64>,
        /// The upstream and repository that were asked for the blob.
        from: UpstreamRepository,
        /// The revision of the metadata when the upstream was asked for the blob.
        began: Revision,
    },
    Data(Bytes),
    /// The whole blob was sent and matches its digest. The value is its size in bytes.
    Verified(u64),
    /// Where the blob is stored. `None` if it was not stored.
    Recorded(Option<BlobLocation>),
    /// The upstream does not have the blob in this repository.
    NotHere(UpstreamMiss, UpstreamRepository),
    Failed(UpstreamFault),
    /// The other gateway has no download of this blob to share. It has either given up the download or never started
    /// it.
    Gone,
}

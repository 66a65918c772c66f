//! What one fill has learnt about the downloads of its blob at other gateways: which ones could not be followed.

use std::collections::HashSet;
use std::time::Duration;

use roadstead_proto::domain::epoch::FencingToken;
use roadstead_proto::domain::lease::{GatewayId, Holder};
use roadstead_proto::wire::pb::peer::v1 as pb;
use tokio::time::Instant;

/// Most changes of the leader without progress. If the third leader gets nothing either, the cause is the upstream. That leader
/// keeps the download until it times out, so that a slow upstream can still answer.
const LEADER_CHANGES_MAX: u32 = 2;

/// A download to follow at another gateway.
pub(in crate::fetch) struct PeerDownload {
    pub(in crate::fetch) address: String,
    /// The lease holder. `None` if the gateway was chosen without a lease.
    pub(in crate::fetch) holder: Option<Holder>,
    /// The gateway, if it was chosen without a lease.
    pub(super) chosen: Option<GatewayId>,
    /// The download that the gateway starts if none is running. Set only if it was chosen without a lease.
    pub(in crate::fetch) begin: Option<pb::BlobTarget>,
}

impl PeerDownload {
    pub(super) fn of_holder(holder: Holder) -> Self {
        Self { address: holder.address.clone(), holder: Some(holder), chosen: None, begin: None }
    }
}

/// What one fill has learnt about the downloads of its blob elsewhere.
#[derive(Default)]
pub(in crate::fetch) struct OtherDownloads {
    /// Another download of the source holds the lease, and this one cannot use it: its unbacked spool has dropped the
    /// beginning, or this repository may not read it. Or the store fails to read its objects. This one is served to its own clients only.
    pub(in crate::fetch) is_separate: bool,
    /// No probe has confirmed the blob for this repository. Its clients share a fill beside the running one.
    pub(in crate::fetch) is_not_admitted: bool,
    /// Another gateway chose this one to lead while no leases are granted.
    pub(super) is_chosen: bool,
    /// The missing or damaged object that this download replaces.
    pub(in crate::fetch) unreadable: Option<FencingToken>,
    /// The lease holder that could not be followed, and since when.
    pub(super) unreachable: Option<(FencingToken, Instant)>,
    /// Gateways without a lease that could not be followed.
    pub(super) tried: HashSet<GatewayId>,
    /// The last search found no gateway that works on the blob.
    pub(super) found_none: bool,
    /// The offset at which the leader last changed, and how often it changed there.
    changes: (u64, u32),
    /// This gateway has led and got nothing, so the others should acquire the lease first.
    pub(in crate::fetch) has_stalled: bool,
}

impl OtherDownloads {
    /// For a download that replaces this missing or damaged object, if any.
    pub(in crate::fetch) fn replacing(object: Option<FencingToken>) -> Self {
        Self { unreadable: object, ..Self::default() }
    }

    /// For a download that another gateway starts here while no leases are granted.
    pub(in crate::fetch) fn chosen() -> Self {
        Self { is_chosen: true, ..Self::default() }
    }

    /// Notes that a stored object could not be read. The first one is replaced. After a second one the store is bypassed.
    pub(in crate::fetch) fn cannot_read(&mut self, object: FencingToken) {
        self.is_separate |= self.unreadable.replace(object).is_some();
    }

    /// Notes that a gateway could not be followed beyond `offset`.
    pub(in crate::fetch) fn lost(&mut self, peer: &PeerDownload, offset: u64) {
        let mut is_new = peer.chosen.as_ref().is_some_and(|chosen| self.tried.insert(chosen.clone()));
        if let Some(holder) = &peer.holder
            && self.unreachable.is_none_or(|(token, _)| token != holder.token)
        {
            self.unreachable = Some((holder.token, Instant::now()));
            is_new = true;
        }
        if is_new {
            self.leader_changed(offset);
        }
    }

    /// Notes that this gateway hands its download over, because it got nothing beyond `offset`.
    pub(in crate::fetch) fn stalled(&mut self, offset: u64) {
        self.has_stalled = true;
        self.found_none = false;
        self.leader_changed(offset);
    }

    fn leader_changed(&mut self, offset: u64) {
        self.changes = (offset, self.changes_at(offset) + 1);
    }

    fn changes_at(&self, offset: u64) -> u32 {
        if self.changes.0 == offset { self.changes.1 } else { 0 }
    }

    /// Whether another gateway should try to get the bytes from `offset` on.
    pub(in crate::fetch) fn may_change_leader(&self, offset: u64) -> bool {
        self.changes_at(offset) < LEADER_CHANGES_MAX
    }

    /// Notes that a gateway is being followed, which clears earlier failures.
    pub(in crate::fetch) fn reached(&mut self) {
        self.unreachable = None;
        self.found_none = false;
    }

    /// How long this holder has been unreachable.
    pub(super) fn unreachable_for(&self, holder: &Holder) -> Option<Duration> {
        self.unreachable.filter(|(token, _)| *token == holder.token).map(|(_, since)| since.elapsed())
    }
}

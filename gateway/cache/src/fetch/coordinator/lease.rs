//! Requests the lease for a blob: the exclusive right to download it for the region. The response decides whether this
//! gateway downloads the blob, streams it from another gateway, or reads it from the object store.

use std::sync::Arc;
use std::time::Duration;

use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::cache::entry::{BlobLocation, ContentAccess};
use roadstead_proto::cache::lease::{Holder, LeaseKey};
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::query::Consistency;
use roadstead_upstream::error::UpstreamAnswer;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::state::{Coordination, CoordinatorState, LostHolder};
use crate::cluster::session::{HeldLease, LeaseResponse, Session};
use crate::fetch::content_access::ContentAccessChecker;
use crate::fetch::error::FetchError;
use crate::fetch::in_flight::{Download, DownloadState};
use crate::metadata_cache::{AccessibleContent, MetadataCache};

/// How long to wait for another gateway's lease to end before it is checked again.
const HOLDER_TIMEOUT: Duration = Duration::from_millis(500);

/// If the gateway with the download lease is unreachable for this long, this gateway downloads the blob too. A crashed
/// gateway loses its leases sooner, so only a network partition causes a second download.
const PEER_UNREACHABLE_MAX: Duration = Duration::from_secs(6);

pub struct LeaseAcquirer {
    pub session: Arc<Session>,
    pub metadata: Arc<MetadataCache>,
    pub snapshots: Arc<Snapshots>,
    pub access: Arc<ContentAccessChecker>,
}

/// The key of the lease (the exclusive right to download) for this blob. Gateways share one download if the region, the
/// upstream's address and account, and the digest are all equal.
pub(super) fn lease_key(session: &Session, download: &Download) -> LeaseKey {
    LeaseKey::Blob { region: session.region().clone(), source: download.source.clone(), digest: download.digest() }
}

fn end(download: &Download, result: DownloadState) -> CoordinatorState {
    download.enter(result);
    CoordinatorState::Ended
}

/// The next state if this gateway holds the lease for an earlier download, which the clients could not join. Only that
/// download stores the blob.
fn beside_own_download(download: &Download) -> CoordinatorState {
    if download.priority.is_prefetch() {
        return end(download, DownloadState::Failed(FetchError::Abandoned));
    }

    CoordinatorState::Lead(Coordination::Uncoordinated)
}

impl LeaseAcquirer {
    /// Requests the lease (the exclusive right to download the blob) until the response decides the download's next
    /// state. `has_bytes` is set if a part of the blob has already arrived.
    pub(super) async fn acquire(
        &self,
        download: &Download,
        lost: Option<LostHolder>,
        has_bytes: bool,
    ) -> CoordinatorState {
        let target = &download.target;
        let until = Instant::now() + self.access.answer_timeout;
        while !self.session.is_unavailable() {
            let key = lease_key(&self.session, download);
            let response =
                self.session.acquire(key, target.entry(), target.view.upstream.epoch, download.replaces()).await;
            let next = match response {
                Ok(LeaseResponse::Held(lease)) => Some(self.with_lease(download, lease, has_bytes).await),
                Ok(LeaseResponse::HeldHere) => Some(beside_own_download(download)),
                Ok(LeaseResponse::HeldElsewhere(holder)) => self.behind_holder(download, holder, lost, until).await,
                Ok(LeaseResponse::Stored(stored)) => self.with_stored(download, *stored),
                // The lease is refused because the upstream was changed or removed. The blob is still downloaded for
                // the waiting clients, but is not stored.
                Err(MetaError::Refused(refusal)) => {
                    debug!(%refusal, digest = %download.digest(), "no lease: downloading without recording");
                    Some(CoordinatorState::Lead(Coordination::Uncoordinated))
                }
                // `Session::acquire` has marked the metadata store as unavailable, so the loop condition is now false.
                Err(error) => {
                    debug!(%error, digest = %download.digest(), "no lease");
                    None
                }
            };
            if let Some(next) = next {
                return next;
            }
        }

        self.without_metadata(download)
    }

    /// Returns the next state of a download while the metadata store accepts no writes. The store then cannot choose
    /// one gateway to download the blob, so each gateway downloads it for its own clients. Such outages are too rare
    /// and short to justify a second way of choosing that gateway.
    fn without_metadata(&self, download: &Download) -> CoordinatorState {
        // No client waits for a prefetch, so it is not worth a download that other gateways may repeat.
        if download.priority.is_prefetch() {
            return end(download, DownloadState::Failed(FetchError::Abandoned));
        }

        // Notes the metadata revision at which the download began, so that a later purge of the cache also discards its
        // result. The revision normally comes with the download lease. There is no lease here, so the latest revision
        // known to this gateway is used.
        download.began_at(self.snapshots.applied_revision());
        CoordinatorState::Lead(Coordination::Deferred(self.session.provisional_token()))
    }

    /// The next state after this gateway got the lease: it downloads the blob, unless the blob was stored meanwhile.
    async fn with_lease(&self, download: &Download, lease: HeldLease, has_bytes: bool) -> CoordinatorState {
        if !has_bytes && download.replaces().is_none() {
            match self.stored_meanwhile(download).await {
                UpstreamAnswer::Here(Some(content)) => return CoordinatorState::ReadFromStore(Box::new(content)),
                UpstreamAnswer::Here(None) => {}
                UpstreamAnswer::NotHere(miss) => return end(download, DownloadState::NotHere(miss)),
            }
        }

        download.began_at(Revision(lease.token.0));
        CoordinatorState::Lead(Coordination::Leased(lease))
    }

    /// Decides the next state if another gateway holds the download lease. If that gateway is reachable, the blob is
    /// streamed from it. `None` tells the caller to request the lease again.
    async fn behind_holder(
        &self,
        download: &Download,
        holder: Holder,
        lost: Option<LostHolder>,
        until: Instant,
    ) -> Option<CoordinatorState> {
        let has_no_listener = holder.address.is_empty();
        // Another gateway is downloading the blob and will store it, so a prefetch has nothing left to do. A client's
        // request fails only if the blob cannot be streamed from that gateway (it has no listener for peers) and the
        // deadline `until` has passed.
        if download.priority.is_prefetch() || (has_no_listener && Instant::now() >= until) {
            return Some(end(download, DownloadState::Failed(FetchError::Elsewhere)));
        }

        let key = lease_key(&self.session, download);
        if has_no_listener {
            self.session.ended(&key, &holder, HOLDER_TIMEOUT).await;
            return None;
        }

        let lost_at = lost.filter(|lost| lost.token == holder.token).map(|lost| lost.at);
        if let Some(lost_at) = lost_at {
            // Another gateway holds the download lease and still renews it, but cannot be reached from here. The
            // network between the two is partitioned, so this gateway downloads the blob too.
            if lost_at.elapsed() >= PEER_UNREACHABLE_MAX {
                warn!(digest = %download.digest(), address = holder.address, "the gateway that leads a download is \
                     unreachable; downloading independently");
                return Some(CoordinatorState::Lead(Coordination::Uncoordinated));
            }

            // The other gateway may have stopped responding because it has just given up the download. If its lease
            // ends within the timeout, this gateway requests the lease again.
            if self.session.ended(&key, &holder, HOLDER_TIMEOUT).await {
                return None;
            }
        }

        download.began_at(Revision(holder.token.0));
        Some(CoordinatorState::Follow { holder, lost_at })
    }

    /// Returns the next state of a download if the metadata store says that the blob is already stored. Returns `None`
    /// if this gateway has found the stored object unreadable. The caller then asks for the right to download the blob
    /// again and replace that object.
    fn with_stored(
        &self,
        download: &Download,
        (location, access): (BlobLocation, ContentAccess),
    ) -> Option<CoordinatorState> {
        let token = location.key.token;
        if self.metadata.is_unreadable(&location.key) && download.set_replaces(token) != Some(token) {
            return None;
        }
        Some(CoordinatorState::ReadFromStore(Box::new(AccessibleContent { access, location: Some(location) })))
    }

    /// Checks whether the blob was stored for another repository while this gateway was waiting for the right to
    /// download it. In that case no download is needed: a HEAD request confirms that this repository has the blob too.
    /// The read is linearizable, because a stale read could miss a download that has just finished.
    async fn stored_meanwhile(&self, download: &Download) -> UpstreamAnswer<Option<AccessibleContent>> {
        let target = &download.target;
        let views = std::slice::from_ref(&target.view);
        let read = self.metadata.look_up_among(views, &target.repository, &target.digest, Consistency::Linearizable);
        let Ok(looked_up) = read.await else { return UpstreamAnswer::Here(None) };

        // Another request has meanwhile recorded that this repository may use the stored blob, so the upstream need not
        // confirm that with a HEAD request.
        if let Some((_, content)) = looked_up.known.first() {
            return UpstreamAnswer::Here(Some(content.clone()));
        }
        if !self.access.may_reuse_stored(target, &looked_up) {
            return UpstreamAnswer::Here(None);
        }

        self.access.obtain(target, &looked_up).await
    }
}

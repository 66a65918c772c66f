//! Asks for the lease of a blob, and decides from the response whether this gateway downloads it, follows another gateway or reads
//! the object store.

use std::sync::Arc;
use std::time::Duration;

use roadstead_base::metadata::configuration_watch::Snapshots;
use roadstead_proto::cache::entry::{BlobLocation, ContentAccess};
use roadstead_proto::cache::lease::{Holder, LeaseKey};
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::query::Consistency;
use roadstead_upstream::error::UpstreamAnswer;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::state::{Coordination, LostHolder, State};
use crate::cluster::leases::{HeldLease, LeaseResponse, Session};
use crate::fetch::content_access::ContentAccessChecker;
use crate::fetch::in_flight::error::DownloadError;
use crate::fetch::in_flight::{Download, DownloadState};
use crate::metadata_cache::{AccessibleContent, MetadataCache};

/// How long to wait for another gateway's lease to end before it is checked again.
const HOLDER_TIMEOUT: Duration = Duration::from_millis(500);

/// How long to wait for a lease holder that is unreachable but keeps its session alive. Longer than the session
/// timeout, so that a gateway that is down loses its lease before this one downloads as well.
const PEER_UNREACHABLE_MAX: Duration = Duration::from_secs(6);

pub struct LeaseAcquirer {
    pub session: Arc<Session>,
    pub metadata: Arc<MetadataCache>,
    pub snapshots: Arc<Snapshots>,
    pub access: Arc<ContentAccessChecker>,
}

/// The gateways of a region share one download of a digest from a source.
pub(super) fn lease_key(session: &Session, download: &Download) -> LeaseKey {
    LeaseKey::Blob { region: session.region().clone(), source: download.source.clone(), digest: download.digest() }
}

fn end(download: &Download, result: DownloadState) -> State {
    download.enter(result);
    State::Ended
}

impl LeaseAcquirer {
    /// Asks for the lease until the response leads to another state. `has_bytes` is set if a part of the blob has arrived.
    pub(super) async fn acquire(&self, download: &Download, lost: Option<LostHolder>, has_bytes: bool) -> State {
        let target = download.target();
        let until = Instant::now() + self.access.answer_timeout;
        while !self.session.is_unavailable() {
            let key = lease_key(&self.session, download);
            let next = match self
                .session
                .acquire(key, target.entry(), target.view.upstream.epoch, download.replaces())
                .await
            {
                Ok(LeaseResponse::Held(lease)) => Some(self.with_lease(download, lease, has_bytes).await),
                Ok(LeaseResponse::HeldElsewhere(holder)) => self.behind_holder(download, holder, lost, until).await,
                Ok(LeaseResponse::Stored(stored)) => self.with_stored(download, *stored),
                // The upstream was changed or removed, so the result could not be recorded.
                Err(MetaError::Refused(refusal)) => {
                    debug!(%refusal, digest = %download.digest(), "no lease: downloading without recording");
                    Some(State::Lead(Coordination::Uncoordinated))
                }
                // The session has noted that the metadata is unavailable, which ends the loop.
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

    /// While the metadata takes no writes, each gateway downloads for its own clients. Such outages are rare and short, so a
    /// second way to elect one gateway would cost more than the downloads that it saves.
    fn without_metadata(&self, download: &Download) -> State {
        // No client waits for a prefetch, so it is not worth a download that other gateways may repeat.
        if download.priority().is_prefetch() {
            return end(download, DownloadState::Failed(DownloadError::Abandoned));
        }
        // The latest revision that this gateway has seen: it knows of no later purge.
        download.began_at(self.snapshots.applied_revision());
        State::Lead(Coordination::Deferred(self.session.provisional_token()))
    }

    /// The lease holder leads, unless the download has become unnecessary.
    async fn with_lease(&self, download: &Download, lease: HeldLease, has_bytes: bool) -> State {
        if !has_bytes && download.replaces().is_none() {
            match self.stored_meanwhile(download).await {
                UpstreamAnswer::Here(Some(content)) => return State::ReadFromStore(Box::new(content)),
                UpstreamAnswer::Here(None) => {}
                UpstreamAnswer::NotHere(miss) => return end(download, DownloadState::NotHere(miss)),
            }
        }
        download.began_at(Revision(lease.token.0));
        State::Lead(Coordination::Leased(lease))
    }

    /// Another gateway holds the lease. It is followed if it can be reached. `None` to ask for the lease again.
    async fn behind_holder(
        &self,
        download: &Download,
        holder: Holder,
        lost: Option<LostHolder>,
        until: Instant,
    ) -> Option<State> {
        let has_no_listener = holder.address.is_empty();
        // A prefetch does not follow: the lease holder stores the blob for all gateways.
        if download.priority().is_prefetch() || (has_no_listener && Instant::now() >= until) {
            return Some(end(download, DownloadState::Failed(DownloadError::Elsewhere)));
        }
        let key = lease_key(&self.session, download);
        if has_no_listener {
            self.session.ended(&key, &holder, HOLDER_TIMEOUT).await;
            return None;
        }
        match lost.filter(|lost| lost.token == holder.token).map(|lost| lost.at) {
            // The holder keeps its session alive but is unreachable: the network between the two gateways is partitioned.
            Some(lost_at) if lost_at.elapsed() >= PEER_UNREACHABLE_MAX => {
                warn!(digest = %download.digest(), address = holder.address, "the gateway that leads a download cannot be reached: downloading beside it");
                Some(State::Lead(Coordination::Uncoordinated))
            }
            // The holder may have just handed over. Then this gateway can acquire the lease.
            Some(_) if self.session.ended(&key, &holder, HOLDER_TIMEOUT).await => None,
            lost_at => {
                download.began_at(Revision(holder.token.0));
                Some(State::Follow { holder, lost_at })
            }
        }
    }

    /// The blob is stored. `None` if this gateway cannot read the object: it then asks for a lease to replace it.
    fn with_stored(&self, download: &Download, (location, access): (BlobLocation, ContentAccess)) -> Option<State> {
        let token = location.key.token;
        if self.metadata.is_unreadable(&location.key) && download.set_replaces(token) != Some(token) {
            return None;
        }
        Some(State::ReadFromStore(Box::new(AccessibleContent { access, location: Some(location) })))
    }

    /// Another download may have stored the blob for another repository between the metadata lookup and the lease. A HEAD request
    /// then suffices. The read is linearizable, because the nearest node may not have applied the result of the last holder yet.
    async fn stored_meanwhile(&self, download: &Download) -> UpstreamAnswer<Option<AccessibleContent>> {
        let target = download.target();
        let views = std::slice::from_ref(&target.view);
        let read = self.metadata.look_up_among(views, &target.repository, &target.digest, Consistency::Linearizable);
        let Ok(looked_up) = read.await else { return UpstreamAnswer::Here(None) };
        // Another request for this repository has made that HEAD request since the lease was granted.
        if let Some((_, content)) = looked_up.known.first() {
            return UpstreamAnswer::Here(Some(content.clone()));
        }
        if !looked_up.may_share.contains(&target.view.upstream.id) {
            return UpstreamAnswer::Here(None);
        }
        self.access.obtain(target, &looked_up).await
    }
}

//! Decides who supplies a blob: this gateway from the upstream, the gateway that holds the lease, or object storage.
//!
//! No leases are granted while the metadata accepts no writes. The gateways of the region then choose the leader by
//! rendezvous hashing over the members that they last knew.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `mod.rs` | whether to download, follow or read the store; how long an unreachable lease holder is waited for |
//! | `other_downloads` | the downloads of a blob elsewhere: which ones could not be followed, and how often the leader may change |
//! | `rendezvous` | which gateway downloads a blob while no leases are granted (pure) |

mod other_downloads;
mod rendezvous;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::domain::entry::{BlobLocation, ContentAccess, ObjectKey};
use roadstead_proto::domain::epoch::{FencingToken, Revision};
use roadstead_proto::domain::lease::{Holder, LeaseKey};
use roadstead_proto::domain::limits;
use roadstead_proto::domain::query::Consistency;
use roadstead_proto::meta::MetaError;
use roadstead_proto::rpc::Dialer;
use roadstead_proto::wire::pb::peer::v1 as pb;
use tokio::sync::SetOnce;
use tokio::time::Instant;
use tracing::{debug, warn};

pub(super) use self::other_downloads::{OtherDownloads, PeerDownload};
use super::access::ContentAccessChecker;
use super::fill::error::FillError;
use super::fill::{Fill, FillState};
use super::peer::peer_state::{PeerState, find_working_peer};
use crate::lease::{HeldLease, LeaseResponse, Session};
use crate::meta::configuration_watch::Snapshots;
use crate::metadata_cache::{AccessibleContent, MetadataCache};
use crate::upstream::error::UpstreamAnswer;

/// How long to wait for a lease holder that is unreachable but keeps its session alive. Longer than the session
/// timeout, so that a gateway that is down loses its lease before this one downloads as well.
const PEER_UNREACHABLE_MAX: Duration = Duration::from_secs(6);
/// Pause after releasing a lease, so that another gateway can acquire it. The others are notified of the release at
/// once.
pub(super) const HAND_OVER_PAUSE: Duration = Duration::from_millis(500);
/// How long after an outage of the metadata other gateways are asked whether they work on the blob. Each gateway
/// notices the recovery by itself and only then records what it fetched without a lease. Longer than one hanging call
/// may take.
const AFTER_OUTAGE: Duration = Duration::from_secs(10);

/// How this gateway gets the missing bytes of a blob.
pub(super) enum Role {
    /// From the upstream.
    Lead(Coordination),
    /// From the gateway that leads.
    Follow(PeerDownload),
    /// From object storage: the blob is stored and content access is recorded.
    ReadStored(Box<AccessibleContent>),
}

/// A role, `None` to ask for the lease again, or the state in which the fill ends.
type Decision = Result<Option<Role>, FillState>;

/// How a download is coordinated with other gateways. Decides whether its result is stored.
pub(super) enum Coordination {
    /// This gateway holds the lease and stores the blob.
    Leased(HeldLease),
    /// The metadata is unavailable. The blob is stored under a provisional token and recorded once a lease can be
    /// acquired.
    Deferred { token: FencingToken, lease: SetOnce<HeldLease> },
    /// The blob is served to local clients and not stored, because another download holds the lease or no lease is
    /// possible.
    Uncoordinated,
}

impl Coordination {
    /// The object that the bytes of `fill` are stored as. `None` if they are not stored.
    pub(super) fn object(&self, fill: &Fill) -> Option<ObjectKey> {
        let token = match self {
            Self::Leased(lease) => lease.token,
            Self::Deferred { token, .. } => *token,
            Self::Uncoordinated => return None,
        };
        Some(ObjectKey { digest: fill.digest(), token })
    }

    pub(super) fn into_lease(self) -> Option<HeldLease> {
        match self {
            Self::Leased(lease) => Some(lease),
            Self::Deferred { lease, .. } => lease.into_inner(),
            Self::Uncoordinated => None,
        }
    }

    /// Completes when another gateway may hold the lease.
    pub(super) async fn lost(&self) {
        match self {
            Self::Leased(lease) => lease.lost().await,
            Self::Deferred { lease, .. } => lease.wait().await.lost().await,
            Self::Uncoordinated => std::future::pending().await,
        }
    }
}

/// Acquires leases and finds other gateways. See the module documentation.
pub(super) struct Coordinator {
    pub(super) session: Arc<Session>,
    pub(super) dialer: Dialer,
    pub(super) metadata: Arc<MetadataCache>,
    pub(super) snapshots: Arc<Snapshots>,
    pub(super) access: Arc<ContentAccessChecker>,
    /// Source of random numbers, for provisional fencing tokens.
    pub(super) random: fn() -> u64,
}

impl Coordinator {
    /// Decides how this gateway gets the missing bytes of a fill. `is_begun` is set if some bytes have already arrived.
    ///
    /// # Errors
    /// The state in which the fill ends, if there is nothing to do or no way to do it.
    pub(super) async fn role(
        &self,
        fill: &Fill,
        others: &mut OtherDownloads,
        is_begun: bool,
    ) -> Result<Role, FillState> {
        let role = self.decide(fill, others, is_begun).await?;
        let began = match &role {
            Role::Lead(Coordination::Leased(lease)) => Revision(lease.token.0),
            Role::Follow(PeerDownload { holder: Some(holder), .. }) => Revision(holder.token.0),
            // The latest revision that this gateway has seen: it knows of no later purge.
            Role::Lead(_) | Role::Follow(_) => self.snapshots.applied_revision(),
            Role::ReadStored(_) => return Ok(role),
        };
        fill.began_at(began);
        Ok(role)
    }

    /// Asks for the lease until the response leads to a role.
    async fn decide(&self, fill: &Fill, others: &mut OtherDownloads, is_begun: bool) -> Result<Role, FillState> {
        if others.is_separate {
            return Ok(Role::Lead(Coordination::Uncoordinated));
        }
        let until = Instant::now() + self.access.answer_timeout;
        while !self.session.is_unavailable() {
            let role = match self.acquire(fill, others.unreadable).await {
                Ok(LeaseResponse::Held(lease)) => self.with_lease(fill, lease, others, is_begun, until).await?,
                Ok(LeaseResponse::HeldElsewhere(holder)) => self.behind_holder(fill, holder, others, until).await?,
                Ok(LeaseResponse::Stored(stored)) => self.with_stored(*stored, &mut others.unreadable),
                // The upstream was changed or removed, so the result could not be recorded.
                Err(MetaError::Refused(refusal)) => {
                    debug!(%refusal, digest = %fill.digest(), "no lease: downloading without recording");
                    Some(Role::Lead(Coordination::Uncoordinated))
                }
                // The session has already noted that the metadata is unavailable.
                Err(error) => {
                    debug!(%error, digest = %fill.digest(), "no lease");
                    None
                }
            };
            if let Some(role) = role {
                return Ok(role);
            }
        }
        self.decide_without_leases(fill, others).await
    }

    /// The lease holder leads, unless the download has become unnecessary.
    async fn with_lease(
        &self,
        fill: &Fill,
        lease: HeldLease,
        others: &OtherDownloads,
        is_begun: bool,
        until: Instant,
    ) -> Decision {
        if !is_begun
            && others.unreadable.is_none()
            && let Some(content) = self.delivered_meanwhile(fill).await?
        {
            return Ok(Some(Role::ReadStored(content)));
        }
        let may_have_unleased = Instant::now() < until && self.session.recovered_within(AFTER_OUTAGE);
        let unleased = if may_have_unleased { self.find_unleased(fill, others).await } else { None };
        let Some((other, state)) = unleased else { return Ok(Some(Role::Lead(Coordination::Leased(lease)))) };
        // The other gateway needs the lease to record its result.
        drop(lease);
        match state {
            _ if fill.priority().is_prefetch() => Err(FillState::Failed(FillError::Elsewhere)),
            PeerState::Downloads => Ok(Some(Role::Follow(other))),
            PeerState::Stored => {
                tokio::time::sleep(HAND_OVER_PAUSE).await;
                Ok(None)
            }
        }
    }

    /// Another gateway holds the lease. It is followed if it can be reached.
    async fn behind_holder(&self, fill: &Fill, holder: Holder, others: &OtherDownloads, until: Instant) -> Decision {
        let has_no_listener = holder.address.is_empty();
        // A prefetch does not follow: the lease holder stores the blob for all gateways.
        if fill.priority().is_prefetch() || (has_no_listener && Instant::now() >= until) {
            return Err(FillState::Failed(FillError::Elsewhere));
        }
        let key = self.lease_key(fill);
        if has_no_listener {
            self.session.ended(&key, &holder, limits::HOLDER_TIMEOUT).await;
            return Ok(None);
        }
        Ok(match others.unreachable_for(&holder) {
            // The holder keeps its session alive but is unreachable: the network between the two gateways is partitioned.
            Some(unreachable) if unreachable >= PEER_UNREACHABLE_MAX => {
                warn!(digest = %fill.digest(), address = holder.address, "the gateway that leads a download cannot be reached: downloading beside it");
                Some(Role::Lead(Coordination::Uncoordinated))
            }
            // The holder may have just handed over. Then this gateway can acquire the lease.
            Some(_) if self.session.ended(&key, &holder, limits::HOLDER_TIMEOUT).await => None,
            _ => Some(Role::Follow(PeerDownload::of_holder(holder))),
        })
    }

    /// The blob is stored. If this gateway cannot read the object, it asks again for a lease to replace it.
    fn with_stored(
        &self,
        (location, access): (BlobLocation, ContentAccess),
        unreadable: &mut Option<FencingToken>,
    ) -> Option<Role> {
        if self.metadata.is_unreadable(&location.key) && *unreadable != Some(location.key.token) {
            *unreadable = Some(location.key.token);
            return None;
        }
        Some(Role::ReadStored(Box::new(AccessibleContent { access, location: Some(location) })))
    }

    async fn decide_without_leases(&self, fill: &Fill, others: &mut OtherDownloads) -> Result<Role, FillState> {
        // A prefetch is not worth a download without metadata.
        if fill.priority().is_prefetch() {
            return Err(FillState::Failed(FillError::Abandoned));
        }
        let may_choose = !others.is_chosen;
        if may_choose
            && others.tried.is_empty()
            && let Some(chosen) = self.choose(fill, others)
        {
            return Ok(Role::Follow(chosen));
        }
        // The blob may be downloading under an earlier lease, or at a gateway that knew other members.
        let found = if others.found_none { None } else { self.find_unleased(fill, others).await };
        others.found_none = found.is_none();
        match found {
            // The gateway that chose this one also looks for the running download, and follows it directly.
            Some(_) if others.is_chosen && !fill.spool().is_read() => Err(FillState::Failed(FillError::Elsewhere)),
            Some((other, _)) => Ok(Role::Follow(other)),
            None => match self.choose(fill, others).filter(|_| may_choose) {
                Some(chosen) => Ok(Role::Follow(chosen)),
                None => {
                    let token = FencingToken::provisional((self.random)());
                    Ok(Role::Lead(Coordination::Deferred { token, lease: SetOnce::new() }))
                }
            },
        }
    }

    /// Acquires a lease for a download that began without one, as soon as leases are granted. Other gateways can then
    /// follow it.
    pub(super) async fn acquire_later(
        &self,
        fill: &Fill,
        coordination: &Coordination,
        unreadable: Option<FencingToken>,
    ) -> Infallible {
        let session = &self.session;
        let digest = fill.digest();
        if let Coordination::Deferred { lease, .. } = coordination {
            loop {
                session.wait_until_available().await;
                let acquiring = Arc::clone(session);
                let key = self.lease_key(fill);
                let entry = fill.target().entry();
                let epoch = fill.target().view.upstream.epoch;
                // In a separate task, so that a lease granted after the end of the download is released and not leaked.
                let response = tokio::spawn(async move { acquiring.acquire(key, entry, epoch, unreadable).await });
                let Ok(response) = response.await else { break };
                match response {
                    Ok(LeaseResponse::Held(held)) => {
                        debug!(%digest, "a download that began without a lease has one now");
                        drop(lease.set(held));
                        break;
                    }
                    // A holder that wants to follow this download releases the lease. A holder that also downloads runs
                    // to its end, as this gateway does, and the result that is recorded second is discarded.
                    Ok(LeaseResponse::HeldElsewhere(holder)) => {
                        let key = self.lease_key(fill);
                        while !session.is_unavailable() && !session.ended(&key, &holder, limits::HOLDER_TIMEOUT).await {
                        }
                    }
                    Ok(LeaseResponse::Stored(_)) | Err(MetaError::Refused(_)) => break,
                    // The session has already noted that the metadata is unavailable.
                    Err(error) => debug!(%error, %digest, "no lease yet"),
                }
            }
        }
        std::future::pending().await
    }

    async fn acquire(&self, fill: &Fill, unreadable: Option<FencingToken>) -> Result<LeaseResponse, MetaError> {
        let target = fill.target();
        self.session.acquire(self.lease_key(fill), target.entry(), target.view.upstream.epoch, unreadable).await
    }

    pub(super) fn lease_key(&self, fill: &Fill) -> LeaseKey {
        LeaseKey::Fill { region: self.session.region().clone(), source: fill.source.clone(), digest: fill.digest() }
    }

    /// Finds another gateway of the region that works on the blob without a lease.
    async fn find_unleased(&self, fill: &Fill, others: &OtherDownloads) -> Option<(PeerDownload, PeerState)> {
        let session = &self.session;
        let fleet = self.session.fleet();
        let untried = session.neighbours(&fleet).filter(|there| !others.tried.contains(&there.gateway));
        let (other, state) = find_working_peer(&self.dialer, untried, &self.lease_key(fill), session.gateway()).await?;
        let address = other.address.clone();
        let chosen = Some(other.gateway.clone());
        debug!(digest = %fill.digest(), gateway = other.gateway.0, ?state, "another gateway works on a blob without a lease");
        Some((PeerDownload { address, holder: None, chosen, begin: Some(description(fill)) }, state))
    }

    /// The gateway that leads while no leases are granted. `None` if it is this one.
    fn choose(&self, fill: &Fill, others: &OtherDownloads) -> Option<PeerDownload> {
        let session = &self.session;
        let fleet = self.session.fleet();
        let names = session.neighbours(&fleet).map(|there| &there.gateway).chain([session.gateway()]);
        let order = rendezvous::order(names, &self.lease_key(fill));
        let first = order.into_iter().find(|name| !others.tried.contains(name))?;
        let chosen = session.neighbours(&fleet).find(|there| there.gateway == *first)?;
        let address = chosen.address.clone();
        let begin = Some(description(fill));
        Some(PeerDownload { address, holder: None, chosen: Some(chosen.gateway.clone()), begin })
    }

    /// Another download may have delivered the blob to another repository between the metadata lookup and the lease. A
    /// HEAD request then suffices.
    async fn delivered_meanwhile(&self, fill: &Fill) -> Result<Option<Box<AccessibleContent>>, FillState> {
        let target = fill.target();
        let views = std::slice::from_ref(&target.view);
        let read = self.metadata.look_up_among(views, &target.repository, &target.digest, Consistency::Linearizable);
        let Ok(looked_up) = read.await else { return Ok(None) };
        // Another request for this repository has made that HEAD request since the lease was granted.
        if let Some((_, content)) = looked_up.known.first() {
            return Ok(Some(Box::new(content.clone())));
        }
        if !looked_up.may_share.contains(&target.view.upstream.id) {
            return Ok(None);
        }
        match self.access.obtain(target, &looked_up).await {
            UpstreamAnswer::Here(content) => Ok(content.map(Box::new)),
            UpstreamAnswer::NotHere(not_here) => Err(FillState::NotHere(not_here)),
        }
    }
}

/// Describes a download to the gateway that is to start it.
fn description(fill: &Fill) -> pb::BlobTarget {
    let target = fill.target();
    pb::BlobTarget {
        upstream: target.view.upstream.id.0,
        upstream_epoch: target.view.upstream.epoch.0,
        repository: target.repository.as_str().to_owned(),
        size: target.size,
        group: target.requester.group.0,
        registry: target.requester.registry.map(|registry| registry.0),
    }
}

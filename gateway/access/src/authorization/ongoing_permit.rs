//! Checks again whether a client may continue a running download, whenever the configuration changes.

use std::sync::Arc;

use roadstead_base::config::AnonymousPull;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::epoch::Revision;
use roadstead_proto::time::Timestamp;

use super::candidate::{Candidates, ImageRequest};
use super::permit::Permit;
use super::registry_access::registry_access;
use super::routing::candidates;
use crate::authentication::Principal;

/// The authorisation of a running download. It is checked again after each change of the configuration, but always as
/// of the time of the original request. The download may therefore finish after its token expires, or after a scheduled
/// rule takes effect.
#[derive(Clone)]
pub struct OngoingPermit {
    permit: Permit,
    request: ImageRequest,
    revision: Revision,
    requested_at: Timestamp,
    snapshots: Arc<Snapshots>,
    principal: Principal,
    /// The gateway's setting, as it applies to the request.
    anonymous_pull: AnonymousPull,
}

impl OngoingPermit {
    /// Wraps the permit of one of the `candidates` of a request by digest.
    pub fn new(
        candidates: &Candidates,
        permit: Permit,
        snapshots: Arc<Snapshots>,
        principal: Principal,
        anonymous_pull: AnonymousPull,
    ) -> Self {
        let Candidates { request, revision, now, .. } = candidates;
        Self {
            permit,
            request: request.clone(),
            revision: *revision,
            requested_at: *now,
            snapshots,
            principal,
            anonymous_pull,
        }
    }

    /// Returns the download's authorisation, checked again if the configuration has changed. `None` if the client may
    /// no longer pull the repository.
    pub fn current(&mut self) -> Option<&Permit> {
        let snapshot = self.snapshots.current();
        if self.revision != snapshot.revision {
            let principal = self.principal.renewed(&snapshot);
            let access = registry_access(&snapshot, &principal, self.permit.registry_id(), self.anonymous_pull).ok()?;
            let renewed = candidates(&access, self.request.clone(), self.requested_at).ok()?.list.into_iter();
            let permits =
                renewed.map(|candidate| candidate.permit).filter(|new| new.repository() == self.permit.repository());
            let lost = |new: &Permit| {
                self.permit.registry().upstreams.iter().filter(|old| !new.allows(old.upstream.id)).count()
            };

            // The download keeps to the upstreams of its plan.
            let renewed = permits.min_by_key(lost)?;
            let upstreams = renewed.registry().upstreams.iter().filter(|new| self.permit.allows(new.upstream.id));
            let requester = self.permit.requester();
            self.permit = renewed.among(upstreams.cloned().collect()).for_client(requester.client, requester.slots);
            self.revision = snapshot.revision;
        }

        Some(&self.permit)
    }
}

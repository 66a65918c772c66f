//! Checks again whether a client may continue a running download, whenever the configuration changes.

use std::sync::Arc;

use roadstead_metadata::configuration_watch::Snapshots;

use super::{Permit, PullTarget, decide};
use crate::authentication::Principal;

/// The authorisation of a running download. It is checked again after each change of the configuration, but always as
/// of the time of the original request. The download may therefore finish after its token expires, or after a scheduled
/// rule takes effect.
#[derive(Clone)]
pub struct OngoingPermit {
    permit: Permit,
    snapshots: Arc<Snapshots>,
    principal: Principal,
    /// Whether the gateway's `anonymous_pull` setting applies to the request.
    anonymous_pull: bool,
}

impl OngoingPermit {
    /// Wraps the authorisation of a download, so that it can be checked again after each configuration change. These
    /// checks ignore tags, so `permit` must be for a pull by digest.
    pub fn new(permit: Permit, snapshots: Arc<Snapshots>, principal: Principal, anonymous_pull: bool) -> Self {
        Self { permit, snapshots, principal, anonymous_pull }
    }

    /// Returns the download's authorisation, checked again if the configuration has changed. `None` if the client may
    /// no longer pull the repository.
    pub fn current(&mut self) -> Option<&Permit> {
        let snapshot = self.snapshots.current();
        if !self.permit.is_current(&snapshot) {
            let target = PullTarget {
                registry: self.permit.registry_id(),
                namespace: self.permit.namespace(),
                repository: self.permit.repository().clone(),
                tag: None,
                account: None,
                now: self.permit.rules().now(),
            };
            let principal = self.principal.renewed(&snapshot);
            let permit = decide(&snapshot, &principal, target, self.anonymous_pull).ok()?;
            let requester = self.permit.requester();
            self.permit = permit.for_client(requester.client, requester.slots);
        }
        Some(&self.permit)
    }
}

//! The permit of a running download, which follows the configuration.

use std::sync::Arc;

use roadstead_base::metadata::configuration_watch::Snapshots;

use super::{Permit, PullTarget, decide};
use crate::authentication::Principal;

/// A permit that is decided again after each change of the configuration. The end of a token's lifetime and the date of a rule do not matter:
/// a download that began before may finish.
#[derive(Clone)]
pub struct OngoingPermit {
    permit: Permit,
    snapshots: Arc<Snapshots>,
    principal: Principal,
    /// The gateway's own setting for the request.
    anonymous_pull: bool,
}

impl OngoingPermit {
    /// `permit` is for a pull by digest.
    pub fn new(permit: Permit, snapshots: Arc<Snapshots>, principal: Principal, anonymous_pull: bool) -> Self {
        Self { permit, snapshots, principal, anonymous_pull }
    }

    /// The permit by the current configuration. `None` if the client may no longer pull the repository.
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

//! The permit of a running download, which follows the configuration.

use std::sync::Arc;

use roadstead_base::metadata::configuration_watch::Snapshots;

use super::{Permit, PullTarget, decide};
use crate::authentication::Principal;

/// A permit that is decided again after each change of the configuration. The end of a token's lifetime does not matter:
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
        if self.permit.revision != snapshot.revision {
            let Permit { registry, repository, namespace, client, held, .. } = &self.permit;
            let target = PullTarget {
                registry: registry.registry.id,
                namespace: namespace.as_ref(),
                repository: repository.clone(),
                tag: None,
            };
            let principal = self.principal.renewed(&snapshot);
            let permit = decide(&snapshot, &principal, target, self.anonymous_pull).ok()?;
            self.permit = permit.for_client(client.clone(), held.clone());
        }
        Some(&self.permit)
    }
}

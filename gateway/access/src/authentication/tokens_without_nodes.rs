//! Decides how long a gateway accepts tokens and other credentials while it reaches no node. Pulls, the token endpoint
//! and the management API share this limit.

use std::time::Duration;

use roadstead_base::metadata::configuration_watch::Snapshots;

/// How long a gateway accepts tokens while it is disconnected from the metadata, because it would not learn of a revocation
/// either.
const MAX_DISCONNECTED_AUTH: Duration = Duration::from_secs(3600);

/// Whether all credentials are refused, because the gateway could not learn of a revocation for longer than
/// [`MAX_DISCONNECTED_AUTH`].
pub fn is_disconnected_too_long(snapshots: &Snapshots) -> bool {
    snapshots.disconnected_for() > MAX_DISCONNECTED_AUTH
}

//! Decides how long a gateway accepts credentials while it cannot reach any metadata node. Pulls, the token endpoint
//! and the management API share this limit.

use std::time::Duration;

use roadstead_metadata::configuration_watch::Snapshots;

/// How long a gateway accepts tokens while it reaches no metadata node. The time is limited because the gateway does
/// not learn of revocations meanwhile.
const MAX_DISCONNECTED_AUTH: Duration = Duration::from_hours(1);

/// Whether the gateway has been cut off from the metadata nodes for longer than [`MAX_DISCONNECTED_AUTH`]. It then
/// refuses all credentials, because it may have missed a revocation.
pub fn is_disconnected_too_long(snapshots: &Snapshots) -> bool {
    snapshots.disconnected_for() > MAX_DISCONNECTED_AUTH
}

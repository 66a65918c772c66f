//! Decides how long a gateway accepts tokens and other credentials while it reaches no node. Pulls, the token endpoint
//! and the management API share this limit.

use roadstead_base::metadata::configuration_watch::Snapshots;
use roadstead_proto::limits;

/// Whether all credentials are refused, because the gateway could not learn of a revocation for longer than
/// [`limits::MAX_DISCONNECTED_AUTH`].
pub fn is_disconnected_too_long(snapshots: &Snapshots) -> bool {
    snapshots.disconnected_for() > limits::MAX_DISCONNECTED_AUTH
}

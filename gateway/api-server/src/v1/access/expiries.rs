//! Lists the expiry dates of certificates and tokens.

use roadstead_access::authentication::AuthenticatedPrincipal;
use roadstead_api::{Expiry, v1};
use roadstead_base::telemetry::expiry_warnings::Expiring;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::time::Timestamp;
use roadstead_upkeep::expiry_watch;

use crate::call::AccessCall;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;
use crate::services::AccessServices;

pub(super) fn routes() -> Vec<Route> {
    vec![Route::new(v1::LIST_EXPIRIES, list)]
}

/// The certificates and tokens that `caller` may see, sorted by expiry. Without a caller, all of them.
pub(crate) fn visible_expiries(
    services: &AccessServices,
    snapshot: &Snapshot,
    caller: Option<&AuthenticatedPrincipal>,
) -> Vec<(Expiring, Timestamp)> {
    let is_visible = |expiring: &Expiring| caller.is_none_or(|caller| may_see(caller, expiring));

    let mut all = [services.expiries.files(), expiry_watch::tokens(snapshot)].concat();
    all.retain(|(expiring, _)| is_visible(expiring));
    all.extend(expiry_watch::authorities(snapshot, is_visible));
    all.sort_by_cached_key(|(expiring, at)| (*at, expiring.name(), kind_and_group(expiring)));
    all
}

fn may_see(caller: &AuthenticatedPrincipal, expiring: &Expiring) -> bool {
    match expiring {
        _ if caller.role == Role::Admin => true,
        // Every caller may see the server's own certificate, because clients receive it anyway. Only admins see the
        // other certificate files, because their names can contain the hosts of other groups' upstreams.
        Expiring::File(name) => name == "server",
        Expiring::UpstreamCa { group, .. } => caller.can_see(*group),
        Expiring::Token { name, group, .. } => {
            caller.token().is_some_and(|own| own.name == *name && own.group == *group)
        }
    }
}

async fn list(call: AccessCall) -> Result<Reply<Vec<Expiry>>, ApiError> {
    let now = call.now();
    let expiries = visible_expiries(&call.services, &call.snapshot(), Some(&call.caller));
    call.page_of(expiries, |(expiring, at)| {
        let (kind, group) = kind_and_group(&expiring);
        Expiry {
            kind: kind.to_owned(),
            name: expiring.name(),
            group_id: group.map(|group| group.0),
            expires_at: at.into(),
            days_left: now.days_until(at),
        }
    })
}

fn kind_and_group(expiring: &Expiring) -> (&'static str, Option<GroupId>) {
    match expiring {
        Expiring::File(_) => ("certificate", None),
        Expiring::UpstreamCa { group, .. } => ("certificate", Some(*group)),
        Expiring::Token { group, .. } => ("token", Some(*group)),
    }
}

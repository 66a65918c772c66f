//! The handlers for groups, tokens, keys, and the sign-in of CI jobs. `roadstead_access::authentication` applies what they store.

mod claim_rules;
mod expiries;
mod gitlab;
mod groups;
mod identity_providers;
mod secrets;
mod signing_keys;
mod tokens;
mod whoami;

use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    [
        groups::routes(),
        whoami::routes(),
        tokens::routes(),
        expiries::routes(),
        signing_keys::routes(),
        secrets::routes(),
        identity_providers::routes(),
        claim_rules::routes(),
        gitlab::routes(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

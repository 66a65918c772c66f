//! The handlers that manage groups, tokens, keys, and the sign-in settings for CI jobs.
//! `roadstead_access::authentication` uses these settings to authenticate requests.

pub(super) mod expiries;
mod gitlab;
pub(super) mod groups;
mod identity_providers;
mod secret_key_rotation;
mod sign_in_rules;
mod signing_keys;
pub(super) mod tokens;
mod whoami;

use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    [
        groups::routes(),
        whoami::routes(),
        tokens::routes(),
        expiries::routes(),
        signing_keys::routes(),
        secret_key_rotation::routes(),
        identity_providers::routes(),
        sign_in_rules::routes(),
        gitlab::routes(),
    ]
    .concat()
}

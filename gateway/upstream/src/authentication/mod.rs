//! Signs in to upstreams with a password or a bearer token.

pub(crate) mod bearer_token_and_realm_trust;
pub mod known_repositories;
pub(crate) mod parse_challenge;
pub mod refused_password_backoff;
pub(crate) mod sign_in;

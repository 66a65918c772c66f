//! What the gateway keeps for signing in to upstreams: bearer tokens, and the passwords that were refused.

pub(crate) mod bearer_token_and_realm_trust;
pub mod known_repositories;
pub mod refused_password_backoff;

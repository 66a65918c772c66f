//! Signs in to upstreams with a password or a bearer token.

pub(crate) mod bearer_token;
pub(crate) mod challenge;
pub mod known_repositories;
pub mod refused_password_backoff;
pub(crate) mod sign_in;

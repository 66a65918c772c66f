//! What the gateway keeps for signing in to upstreams: bearer tokens, and the passwords that were refused.

pub mod credential_guard;
pub mod known_repositories;
mod realm;
pub(crate) mod token;

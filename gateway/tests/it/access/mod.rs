//! Who may pull what.

mod content_access;
mod denied_layers;
mod group_limits;
mod jobs;
pub(crate) mod rules;
mod shared_upstreams;
mod sign_in;
mod slow_downloads;
mod tenants;
mod tokens;

//! Changes to a running upstream.

pub(crate) mod change;
pub(crate) mod http_api;
mod methods;

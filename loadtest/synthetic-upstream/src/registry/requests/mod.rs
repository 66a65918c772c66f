//! The endpoints of the distribution API, and the token endpoint.

pub(crate) mod auth;
pub(crate) mod blob;
pub(crate) mod caller;
pub(crate) mod manifest;
pub(crate) mod project;
mod range;
pub(crate) mod route;
pub(crate) mod tags;
pub(crate) mod token;

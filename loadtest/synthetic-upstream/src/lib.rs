//! The synthetic upstream: a registry that serves seeded images, counts every request and injects faults on demand.
//!
//! All tests of the workspace use it. Rust tests start it in their own process ([`registry::Upstream`]), and scripts start it as
//! `roadstead-loadtest upstream`.

pub mod content;
pub mod image;
pub mod index;
mod media_types;
pub mod registry;

//! The synthetic upstream, a registry that serves seeded images, counts every request and injects faults on demand; and
//! the load driver.
//!
//! All tests of the workspace use this upstream: Rust tests start it in their own process
//! ([`registry::Upstream`]), shell scripts start it as `roadstead-loadtest upstream`.
//!
//! The commands of the program are in `command/`.

pub mod content;
pub mod driver;
mod form;
pub mod image;
pub mod index;
pub mod puller;
pub mod registry;

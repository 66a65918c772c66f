//! The management API as its server and its clients see it: the JSON types, the [`endpoints`] and a typed [`client`].
//!
//! The gateway, the web interface, the command line and the Terraform provider share these types. The OpenAPI document
//! is generated from them, and their doc comments are its descriptions. In a request, every optional field may be left
//! out. Responses have all fields. Defaults and limits are in `roadstead_proto`.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "a test may panic when it cannot continue"))]

#[macro_use]
mod named_enum;

pub mod client;
pub mod csv;
pub mod dependency_confusion;
pub mod embedded_secrets;
pub mod endpoints;
pub mod entry_id;
pub mod error;
pub mod forecast;
pub mod hazard;
pub mod iso8601;
mod platform;
mod reports;
mod resources;
pub mod schema;
mod secret_field;
pub mod spec;
mod time;
pub mod transaction;

pub use endpoints::{Request, v1, v4};
pub use platform::{Platform, PlatformError};
pub use reports::*;
pub use resources::*;
pub use time::Time;

//! The values and interfaces that all Roadstead crates share. Nothing here does I/O.
//!
//! Values are validated when they are made, so a function that takes a `Tag` or an `UpstreamUrl` need not check it. A
//! default or the form of a value is defined here; what a command does with it is decided in `roadstead_state`.

pub mod cache;
pub mod certificate_expiry;
pub mod clock;
pub mod configuration;
pub mod day;
pub mod epoch;
pub mod error;
pub mod format_version;
pub mod image;
pub mod limits;
pub mod metadata;
pub mod offload;
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
pub mod pb;
pub mod records;
pub mod text;
pub mod time;
pub mod trace;
pub mod wire;

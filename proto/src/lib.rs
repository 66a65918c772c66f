//! The types and traits that all Roadstead crates share. Nothing here does I/O.
//!
//! Values are validated when they are created, so a function that takes a `Tag` or an `UpstreamUrl` need not check it.
//! This crate defines the syntax and the defaults of values. The logic that applies commands to the metadata is in
//! `roadstead_state`.

pub mod cache;
pub mod certificate_expiry;
pub mod clock;
pub mod configuration;
pub mod day;
pub mod epoch;
pub mod error;
pub mod format_version;
pub mod image;
pub mod image_reference;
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

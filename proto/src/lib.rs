//! The types and traits that all Roadstead crates share. Only [`text_file`] does I/O.
//!
//! Values are validated when they are created, so a function that takes a `Tag` or an `UpstreamUrl` need not check it.
//! This crate defines the syntax and the defaults of values. The logic that applies commands to the metadata is in
//! `roadstead_state`.

/// Implements `Display` for a validated text, with its `as_str`.
macro_rules! display_as_str {
    ($type:ty) => {
        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

/// Implements `Debug` for a validated text: its `as_str` in quotes, without the name of the type.
macro_rules! debug_as_str {
    ($type:ty) => {
        impl std::fmt::Debug for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "{:?}", self.as_str())
            }
        }
    };
}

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
pub mod policy;
pub mod records;
pub mod text;
pub mod text_file;
pub mod time;
pub mod time_format;
pub mod trace;
pub mod value_text;
pub mod wire;

//! The names and types of images and their parts, as the OCI specifications define them, and patterns for such names.

pub mod digest;
pub mod filter;
pub mod full_name;
pub mod media_type;
pub mod name;
pub mod namespace;
pub mod pattern;
pub(crate) mod pattern_index;
pub mod tag_history;

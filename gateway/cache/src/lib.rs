//! The cache: finds the manifest that a tag names and the bytes of a digest, and downloads what is missing once for
//! the whole cluster.
//!
//! A fresh, warm pull stays within the process: it sends no request to the metadata, the object store or an upstream.

pub mod admission;
pub mod cluster;
pub mod fetch;
pub mod first_use;
pub mod listing;
pub mod metadata_cache;
pub mod metrics;
mod platforms;
pub mod pulls;
pub mod resolve;
pub mod shared_content;
pub mod stored_objects;
pub mod warm_up;

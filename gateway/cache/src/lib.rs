//! The cache: finds the manifest that a tag names and the bytes of a digest, downloads what is missing once for the whole cluster, and keeps
//! the object store within its limit.
//!
//! A fresh, warm pull stays within the process: it sends no request to the metadata, the object store or an upstream.

pub mod cluster;
pub mod fetch;
pub mod held_images;
pub mod listing;
pub mod metadata_cache;
pub mod resolve;
pub mod shared_layers;
pub mod steering;
pub mod stored_objects;
pub mod upkeep;
pub mod warm_up;

//! The cache: finds the manifest that a tag names and the bytes of a digest, and downloads what is missing once for
//! the whole cluster.
//!
//! A fresh, warm pull stays within the process: it sends no request to the metadata, the object store or an upstream.

pub mod apply_pins_and_cooldowns;
pub mod cluster;
pub mod confirm_held_digest;
pub mod cooldown_downloads;
pub mod fetch;
pub mod history_for_cooldowns;
pub mod listing;
pub mod metadata_cache;
pub mod metrics;
pub mod record_use_of_shared_layers;
pub mod request_checks;
pub mod resolve;
pub mod stored_objects;
pub mod warm_up;

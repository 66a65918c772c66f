//! Storage of content-addressed blobs.
//!
//! A call from the gateway passes through these layers from top to bottom. The "metered" layers only record metrics.
//!
//! ```text
//!  gateway ──► dyn BlobStore
//!              ┌────────────────────────────────────────────────────────────┐
//!              │ metered "store"                                            │
//!              │ memory tier  chunks of 4 MiB, each loaded once             │
//!              │   disk tier  copies of a bucket's objects                  │
//!              │ metered "object"                                           │
//!              │ object     parts, checksums, commit; checked blocks        │
//!              └────────────────────────────────────────────────────────────┘
//!                        │ not through the stack: the audit log, and backups
//!                  object_store: local directory, S3, GCS, Azure
//! ```
//!
//! The layers are put together in [`open`](mod@open). `roadstead_gateway` decides which blobs are stored, and when a client is
//! redirected to the bucket.
//!
//! Three properties always hold: an object is visible as a whole or not at all; no unverified byte is returned; memory
//! use is limited by [`config::Config`], whatever the number of blobs, readers and writers. Only huge blobs
//! exceed it, by at most two parts of an upload and the checksums of four objects.

pub mod blob;
mod checksums;
pub mod cloud;
pub mod config;
pub mod disk_tier;
pub mod error;
pub mod local_files;
pub mod memory_tier;
mod memory_use;
pub mod metered;
mod metrics;
pub mod object;
pub mod open;
mod open_error;
pub mod part_sizes;
mod paths;
pub mod read_ahead;
#[cfg(any(test, feature = "test-util"))]
pub mod testing;

pub use checksums::{ChecksumKeys, ChecksumsError};
pub use memory_use::read_budget::ReadBudget;
pub use open::open;

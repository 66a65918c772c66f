//! Finds the bytes of a digest: in the object store, in a running download, or by a new download.
//!
//! [`manifests`] are fetched whole. [`blobs`] are streamed: a request joins the running download of its blob or starts
//! one, and the coordinator decides whether the bytes come from the upstream or from another gateway. They are verified
//! on their way into a buffer, the [`spool`], which each client reads at its own pace. At the end, [`record`] stores
//! the object and records it in the metadata.

pub mod blob_bytes;
mod blob_target;
pub mod blobs;
pub mod client_body;
pub mod content_access;
pub mod coordinator;
mod download_limits;
pub mod downloads;
pub mod error;
pub(crate) mod fallthrough;
mod holdback;
mod in_flight;
pub mod manifests;
pub mod other_regions;
mod peer;
pub mod peer_service;
pub mod prefetch;
pub mod record;
pub mod spool;

//! Test helpers for this crate and for crates that use it: the conformance [`suite`] of [`crate::blob::BlobStore`], and stores that
//! inject faults or count calls.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a failed unwrap is a failed test")]

pub mod counting;
pub mod failing_writes;
pub mod faulty;
pub mod gate;
pub mod sample;
pub mod signing;
pub mod suite;

use opentelemetry::metrics::Meter;

use crate::ChecksumKeys;
use crate::config::Config;
use crate::open::{OpenError, OpenedStorage};

/// Bytes in a block, the unit in which a large object is verified.
pub const BLOCK: usize = crate::checksums::BLOCK_BYTES as usize;

/// Opens and tests a store, and allows writes to it, as a gateway does once it has read the store's owner.
pub async fn open(config: &Config, keys: &ChecksumKeys, meter: &Meter) -> Result<OpenedStorage, OpenError> {
    let opened = crate::open(config, keys, meter).await?;
    opened.cluster_objects.test().await?;
    opened.cluster_objects.allow_writes();
    Ok(opened)
}

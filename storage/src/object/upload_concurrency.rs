//! Part sizes, concurrency and memory of uploads, for a directory and for a bucket.

use roadstead_proto::limits::BLOB_MAX_BYTES;

use crate::part_sizes::BUCKET_PART_BYTES;

/// The upload settings and the memory and size limits of a store (a directory or a bucket).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectTierOptions {
    /// Size of the smallest parts of a multipart upload, in bytes. Large bodies have [larger ones](crate::part_sizes).
    pub part_bytes: usize,
    /// Most parts of one upload that are sent concurrently.
    pub parts_in_flight: usize,
    /// Memory for the parts of all uploads, in bytes.
    pub upload_bytes: u64,
    /// Memory for cached checksums, in bytes.
    pub checksum_bytes: u64,
    /// Bytes that must stay free on the disk of a local directory.
    pub min_free_bytes: u64,
    /// Size limit of one object in bytes. It stops an upload whose content stream never ends.
    pub object_bytes: u64,
}

impl ObjectTierOptions {
    /// Options for a local directory. The parts of a file are written one after another, so only one is in flight.
    /// Parts are small, because 1 MiB is already enough for an efficient disk write.
    pub fn local(upload_bytes: u64, checksum_bytes: u64) -> Self {
        Self {
            part_bytes: 1 << 20,
            parts_in_flight: 1,
            upload_bytes,
            checksum_bytes,
            min_free_bytes: 0,
            object_bytes: BLOB_MAX_BYTES,
        }
    }

    /// Options for a bucket: larger parts, of which three are sent at once.
    pub fn cloud(upload_bytes: u64, checksum_bytes: u64) -> Self {
        Self { part_bytes: BUCKET_PART_BYTES as usize, parts_in_flight: 3, ..Self::local(upload_bytes, checksum_bytes) }
    }

    pub(super) fn upload_permits(&self) -> u32 {
        (self.upload_bytes / (self.part_bytes as u64).max(1)).clamp(1, 1 << 20) as u32
    }

    /// How many permits of the upload memory semaphore a part of `bytes` needs. The result is capped at half of all
    /// permits, so that one stalled upload cannot block all others.
    pub(super) fn permits_for(&self, bytes: usize) -> u32 {
        bytes.div_ceil(self.part_bytes).min(self.upload_permits().div_ceil(2) as usize) as u32
    }
}

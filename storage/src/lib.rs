//! Storage of content-addressed blobs.
//!
//! ```text
//!  gateway ──► dyn BlobStore
//!              ┌────────────────────────────────────────────────────────────┐
//!              │ metered "store"                                            │
//!              │ tiered     memory: chunks of 4 MiB, by bytes, loaded once  │
//!              │ verified   hashes unverified bodies                        │
//!              │ metered "object"                                           │
//!              │ object     parts, checksums, commit; checked blocks        │
//!              └────────────────────────────────────────────────────────────┘
//!                        │ not through the stack: segments of the audit log
//!                  object_store: local directory, S3, GCS, Azure
//! ```
//!
//! | module | contents | may use |
//! |---|---|---|
//! | [`blob`] | the trait [`blob::BlobStore`] and its guarantees; how many bytes a reader gets at once | `error` |
//! | [`error`] | error texts, and whether an error is a miss, an outage, damage or a refusal | nothing |
//! | `key` | the paths of objects, checksums and audit log files in a directory or bucket | `blob` |
//! | `checksums` | one checksum per block of a large object: keys, block size, stored form, why stored ones cannot be used | nothing |
//! | [`staged`] | a download that is written directly to its final file; removed if it is not committed | `checksums` |
//! | [`floor`] | refuses a write that would leave too little free disk space | nothing |
//! | `memory` | which chunks and checksums stay in memory, and which are evicted | the above |
//! | [`parts`] | the sizes of the parts of an upload, by the size of the body | nothing |
//! | `read_budget` | a limit in bytes for the memory of reads: wait for a share, or do without | nothing |
//! | [`object`] | reads, writes, lists and deletes objects in a directory or bucket | the above |
//! | [`cloud`] | buckets: credentials, timeouts, retries, circuit breaker, checks at start | `config`, [`object`] |
//! | [`tiered`] | the memory tier over the slow tier, its read-ahead and its memory limits | the above but `object` |
//! | [`verified`] | refuses to store a body that does not match its digest | `blob` |
//! | [`metered`] | counts operations, results, bytes and time of each tier | `blob`, `metrics` |
//! | `metrics` | names, labels and histogram buckets of this crate's metrics | `memory`, `cloud` |
//! | [`config`] | settings with their defaults and limits, and the error texts for invalid ones | nothing |
//! | [`open`](mod@open) | opens a directory, a bucket or another region's bucket, and puts the layers together | all |
//! | `testing` | conformance suite, fault injection, call counts (feature `test-util`) | all |
//!
//! The defaults of the memory tier and of the free-space floor are in `roadstead_proto::domain::limits`; the options of the
//! configuration file are in `cli/src/settings/storage_options.rs`. `roadstead_gateway` decides which blobs are stored
//! (`fetch`), and when a client is redirected to the bucket (`pull::redirect`).
//!
//! Three properties always hold: an object is visible as a whole or not at all; no unverified byte is returned; memory
//! use is limited by [`config::Config`], whatever the number of blobs, readers and writers. Only huge blobs
//! exceed it, by at most two parts of an upload and the checksums of four objects.

pub mod blob;
mod checksums;
pub mod cloud;
pub mod config;
pub mod error;
pub mod floor;
mod key;
mod memory;
pub mod metered;
mod metrics;
pub mod object;
pub mod open;
pub mod parts;
mod read_budget;
pub mod staged;
#[cfg(any(test, feature = "test-util"))]
pub mod testing;
pub mod tiered;
pub mod verified;

pub use checksums::{ChecksumKeys, ChecksumsError};
pub use open::open;

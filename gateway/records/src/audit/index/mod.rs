//! Indexes of the audit log, with which a search for an image or a digest reads about one block a day.
//!
//! An index holds the pulls and gaps of one *span*: a finished day or, until the day is finished, a finished hour. They
//! are the events that a search of the span's files returns, so the index knows nothing of how requests become pulls. It
//! is only a cache. If it is missing, outdated or fails verification, the span is searched in its files.
//!
//! Each release rebuilds all indexes, but builds of the same version trust each other's. After changing what a pull is,
//! delete `audit-index/` in the data directories that you keep for development.
//!
//! # Late files
//!
//! A gateway can upload a file days late, and a search cannot afford to list a large region's files. So an index is valid
//! only while its *seal* exists, which is an empty file. The builder writes the seal before it lists the files, and each
//! upload then [deletes the indexes](invalidate) of the spans that it concerns. Either the builder sees the file, or the
//! uploader sees the seal. No clock takes part in this. In a bucket that refuses deletions, the uploader gives the seal a
//! content, which invalidates the index too.
//!
//! Files can also be copied, changed or deleted by hand, and an old index can be put back. An index therefore has a
//! fingerprint of the listing from which it was built. [`AuditIndexer`] compares it once a day, and a search does so
//! itself if the listing is short.

mod build;
mod format;
mod indexer;
mod lookup;
mod span_files;

pub use indexer::AuditIndexer;
pub(super) use lookup::{IndexedEvents, Lookup};
pub(super) use span_files::invalidate;

#[cfg(test)]
mod benchmark;
#[cfg(test)]
mod sample;
#[cfg(test)]
mod tests;

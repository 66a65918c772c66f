//! What the metadata knows about cached content: entries of upstreams, stored objects, and the leases of downloads.

pub mod entry;
pub mod lease;
pub mod object;
pub mod source;
mod tag_freshness;

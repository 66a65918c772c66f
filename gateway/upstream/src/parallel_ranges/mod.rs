//! Reads a large object from a slow server by parallel range requests, and returns the bytes in order.
//!
//! Parallel requests help if the server limits the speed of each connection, or if packets are lost. On a saturated
//! link they only add congestion. So [`ParallelRanges::split`] first reads on a single connection, until its speed
//! stops growing (module `plateau`). It then switches to ranges only if the [`BlobHost`] can deliver more. The evidence for
//! that is a speed test (module `probe`), or a higher speed earlier in the download.
//!
//! The range requests themselves are run by `roadstead_storage::read_ahead`.

mod host;
mod plateau;
mod probe;
mod split;
#[cfg(test)]
mod tests;

pub use host::{BlobHost, SpeedUpPermit};
pub use roadstead_storage::read_ahead::{ByteStream, RangeSource};
pub use split::ParallelRanges;

//! Reads a large object from a slow server by parallel range requests, and returns the bytes in order.
//!
//! That helps if the server limits each connection, or if packets are lost. On a full link it only causes losses. So
//! [`ParallelRanges::split`] leaves a body on its connection until that has stopped speeding up (`plateau`), and
//! continues it in ranges only if its [`Host`] can deliver more: a `probe` has shown that, or the host was faster
//! earlier in the download.
//!
//! `roadstead_storage::read_ahead` runs the ranges of one reader. The in-memory cache also uses it to load chunks from
//! a bucket.

mod connections_per_host;
mod plateau;
mod probe;
#[cfg(test)]
mod tests;
mod when_to_split;

pub use connections_per_host::{Host, SpeedUp};
pub use roadstead_storage::read_ahead::{ByteStream, RangeSource};
pub use when_to_split::ParallelRanges;

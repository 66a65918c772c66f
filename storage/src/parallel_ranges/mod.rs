//! Reads a large object from a slow source in ranges side by side, and hands them on in order.
//!
//! That helps if the source limits each connection, or if packets are lost. On a full link it only causes losses. So
//! [`ParallelRanges::split`] leaves a body on its connection until that has stopped speeding up (`plateau`), and continues it in
//! ranges only if its [`Host`] can deliver more: a `probe` has shown that, or the host was faster earlier in the download.
//!
//! `read_ahead` runs the ranges of one reader. The memory tier loads the chunks of a bucket with it too.

mod host;
mod plateau;
mod probe;
pub(crate) mod read_ahead;
mod split_body;

pub use host::{Host, SpeedUp};
pub use read_ahead::{ByteStream, RangeSource};
pub use split_body::ParallelRanges;

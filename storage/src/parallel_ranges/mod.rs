//! Reads a large object from a slow source in ranges side by side, and hands them on in order.
//!
//! Stores and registries limit the speed of each connection. [`read_ahead::ReadAhead`] runs the ranges of one reader, as many as its
//! [`window::Window`] allows, and has a range that lags requested again. The memory tier loads the chunks of a bucket with it.
//! [`ParallelRanges::split`] does the same for a body that is already arriving from an upstream or another region.

pub(crate) mod read_ahead;
mod split_body;
mod window;

pub use read_ahead::{ByteStream, RangeSource};
pub use split_body::ParallelRanges;

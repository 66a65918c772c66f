//! Test harness for this crate and for crates that use it. Requires the feature `test-util`.

pub mod cluster;
pub mod conformance;
pub mod fill;
pub mod full_disk;
pub mod pipes;
pub mod power;

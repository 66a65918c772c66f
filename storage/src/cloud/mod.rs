//! Buckets: S3, Google Cloud Storage, Azure Blob Storage.
//!
//! Time limits and the circuit breaker apply to HTTP requests, below the client and its retries, so that no operation can lack them.
//! The settings of a bucket are in [`crate::config`].

mod aws_identity;
mod breaker;
pub mod ca_file;
pub mod capabilities;
pub(crate) mod client;
mod http;
mod timeouts;

pub use self::aws_identity::{aws_from_environment, hop_limit_advice};

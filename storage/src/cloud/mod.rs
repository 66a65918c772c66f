//! Buckets: S3, Google Cloud Storage, Azure Blob Storage.
//!
//! Time limits and the circuit breaker are applied to each HTTP request, beneath the `object_store` client and its
//! retries, so that no operation can bypass them. The settings of a bucket are in [`crate::config`].

mod aws_identity;
mod azure_sas;
mod breaker;
pub(crate) mod bucket_test;
pub mod capabilities;
pub(crate) mod client;
mod connector;
mod http;
mod throttling;
mod timeouts;
pub(crate) mod url_signer;

pub use self::aws_identity::aws_from_environment;

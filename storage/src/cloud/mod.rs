//! Buckets: S3, Google Cloud Storage, Azure Blob Storage.
//!
//! | file | contents |
//! |---|---|
//! | `client` | connects to S3, GCS or Azure: source of the credentials, endpoint, number of retries |
//! | `http` | the HTTP client: its TLS, and which address of the store it connects to |
//! | `transport` | the time limit of each request |
//! | `breaker` | when requests fail without being sent, and when the bucket is used again |
//! | [`ca_file`] | the certificate authorities of a store: a changed file is used without a restart |
//! | [`capabilities`] | what is tested at every start, and which missing capability prevents the start |
//!
//! The settings of a bucket are in [`crate::config`]. Advice for error codes such as `AccessDenied` is in `object::cloud_error`.

mod breaker;
pub mod ca_file;
pub mod capabilities;
pub(crate) mod client;
mod http;
mod transport;

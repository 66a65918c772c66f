//! The reasons why a directory or a bucket cannot be opened.

use crate::cloud::capabilities::UnusableStore;
use crate::cloud::client::ClientError;
use crate::config::{Cloud, ConfigError};
use crate::object::BackendError;

/// Why storage did not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The local directory could not be opened.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// The bucket could not be opened.
    #[error("{bucket} cannot be used")]
    Cloud {
        /// The URL of the bucket.
        bucket: String,
        source: Box<CloudError>,
    },
}

/// Why a bucket did not open.
#[derive(Debug, thiserror::Error)]
pub enum CloudError {
    /// The client could not be created.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The bucket does not exist, refuses requests, or has another layout.
    #[error(transparent)]
    Open(#[from] BackendError),
    /// The bucket lacks a required operation.
    #[error(transparent)]
    Unusable(#[from] UnusableStore),
}

impl OpenError {
    pub(crate) fn of_bucket(cloud: &Cloud, error: impl Into<CloudError>) -> Self {
        Self::Cloud { bucket: cloud.to_string(), source: Box::new(error.into()) }
    }
}

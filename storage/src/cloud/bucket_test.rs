//! The test that a bucket has to pass before anything is stored in it: its format version and its capabilities.

use std::fmt;

use opentelemetry::metrics::Meter;
use tokio::sync::OnceCell;
use tracing::info;

use super::capabilities::{self, Capabilities};
use super::client::{self, Client};
use crate::config::Cloud;
use crate::metrics::observe_capabilities;
use crate::object::check_marker;
use crate::open_error::{CloudError, OpenError};

pub(crate) struct BucketTest {
    cloud: Cloud,
    client: Client,
    http: reqwest::Client,
    /// Gets the capabilities as metrics. `None` if the process only tests the bucket.
    meter: Option<Meter>,
    passed: OnceCell<Capabilities>,
}

impl BucketTest {
    /// Sends no request.
    pub(crate) fn new(cloud: &Cloud, client: Client, meter: Option<Meter>) -> Result<Self, OpenError> {
        let http = client::plain_http(cloud).map_err(|error| OpenError::of_bucket(cloud, error))?;
        Ok(Self { cloud: cloud.clone(), client, http, meter, passed: OnceCell::new() })
    }

    /// Tests the bucket, unless it has passed before.
    pub(crate) async fn run(&self) -> Result<Capabilities, OpenError> {
        let passed = self.passed.get_or_try_init(|| self.send_requests()).await;
        passed.copied().map_err(|error| OpenError::of_bucket(&self.cloud, error))
    }

    async fn send_requests(&self) -> Result<Capabilities, CloudError> {
        // The format version is checked first, so that the capability tests do not write to a bucket with an unknown
        // format.
        check_marker(&self.client.bucket.objects).await?;
        let capabilities = capabilities::detect(&self.client, &self.http).await?;

        if let Some(meter) = &self.meter {
            info!(bucket = %self.cloud, %capabilities, "detected the capabilities of the object store");
            observe_capabilities(meter, capabilities);
        }
        Ok(capabilities)
    }
}

impl fmt::Debug for BucketTest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BucketTest").field("passed", &self.passed.get()).finish_non_exhaustive()
    }
}

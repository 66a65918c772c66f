//! Caches how much of the limits on stored records is used, so that one measurement serves all callers for a minute.

use std::sync::Arc;

use roadstead_base::config::Limits;
use roadstead_proto::limits::CHECK_EVERY;
use roadstead_proto::metadata::MetaStore;
use roadstead_upkeep::limit_watch::{Reading, measure_metadata};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::ApiError;

/// The last measurement of the limits on stored records.
#[derive(Default)]
pub struct LimitReadings(Arc<Mutex<Option<Measurement>>>);

struct Measurement {
    at: Instant,
    readings: Vec<Reading>,
}

impl LimitReadings {
    pub(crate) async fn get(&self, meta: Arc<dyn MetaStore>, limits: Limits) -> Result<Vec<Reading>, ApiError> {
        let mut last = Arc::clone(&self.0).lock_owned().await;
        if let Some(measurement) = &*last
            && measurement.at.elapsed() < CHECK_EVERY
        {
            return Ok(measurement.readings.clone());
        }

        // The task outlives a request that times out, so that the next request finds its result.
        let task = tokio::spawn(async move {
            let readings = measure_metadata(&*meta, &limits).await?;
            *last = Some(Measurement { at: Instant::now(), readings: readings.clone() });
            Ok::<_, ApiError>(readings)
        });
        task.await.map_err(ApiError::internal)?
    }
}

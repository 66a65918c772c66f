//! Tells what the records of a period lack, for the reports that have no place to say so themselves.

use roadstead_api::{Coverage, CoverageQuery, RecordSource, v1};

use super::filters::ordered_span;
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::router::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_COVERAGE, show)]
}

async fn show(call: ReportCall, query: CoverageQuery) -> Result<Coverage, ApiError> {
    let (from, to) = ordered_span(&call, query.from.as_deref(), query.to.as_deref())?;
    let completeness = &call.common.completeness;
    let coverage = match query.records {
        Some(RecordSource::AuditLog) => completeness.of_log(from..to).await,
        Some(RecordSource::Counts) | None => completeness.of_counts(from..to).await,
    };
    Ok(Coverage::from(&coverage))
}

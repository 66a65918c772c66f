//! Shows how far an answer about the past reaches, and what it lacks.

use roadstead_api::{Coverage, CoverageQuery, RecordSource, v1};
use roadstead_cli_common::api::Api;

use crate::error::{ClientError, Result};
use crate::output::cell;

/// For a report that does not say what it covers. A failure is left to the request for that report, which follows.
pub(crate) async fn read(api: &Api, records: RecordSource, from: Option<String>, to: Option<String>) -> Coverage {
    let query = CoverageQuery { records: Some(records), from, to };
    api.read("check the records for gaps", v1::SHOW_COVERAGE.fields(&query)).await.unwrap_or_default()
}

/// A line that says how far the answer reaches. Empty if it covers the whole period.
pub(crate) fn reach(coverage: &Coverage) -> String {
    coverage.reach().map(|sentence| cell(sentence) + "\n").unwrap_or_default()
}

/// A line for each gap, and then [`reach`].
pub(crate) fn text(coverage: &Coverage) -> String {
    let gaps: String = coverage.gap_sentences().iter().map(|sentence| cell(sentence) + "\n").collect();
    gaps + &reach(coverage)
}

/// A gap is an error, so that no script takes the answer for complete.
pub(crate) fn outcome(coverage: &Coverage) -> Result<()> {
    if coverage.gaps.is_empty() { Ok(()) } else { Err(ClientError::Gaps.into()) }
}

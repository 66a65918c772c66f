//! The GitLab-compatible handlers that test the connection to a new or a stored upstream.

use roadstead_api::{ConnectionTest, ConnectionTestFields, GroupName, v4};

use crate::call::SettingsCall;
use crate::error::{ApiError, ErrorFormat};
use crate::operations::connection_test;
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![Route::new(v4::TEST_NEW_UPSTREAM, test_new), Route::new(v4::TEST_UPSTREAM, test_stored)]
}

async fn test_new(
    call: SettingsCall,
    group: GroupName,
    fields: ConnectionTestFields,
) -> Result<ConnectionTest, ApiError> {
    let format = call.error_format;
    let test = connection_test::test_new(call, group, fields).await?;
    Ok(in_format(test, format))
}

async fn test_stored(call: SettingsCall, id: u64, fields: ConnectionTestFields) -> Result<ConnectionTest, ApiError> {
    let format = call.error_format;
    let test = connection_test::test_stored(call, id, fields).await?;
    Ok(in_format(test, format))
}

/// Removes `failure`, which GitLab's API does not have, unless the client has asked for error codes.
fn in_format(test: ConnectionTest, format: ErrorFormat) -> ConnectionTest {
    match format {
        ErrorFormat::GitLab => ConnectionTest { failure: None, ..test },
        ErrorFormat::WithCodes => test,
    }
}

//! Tests a new password before it replaces the one that an upstream has.

use roadstead_api::{AuthMethod, ConnectionFailureCode, ConnectionTestFields, FullUpstream, UpstreamSpec, v1};
use roadstead_cli_common::api::Api;

use crate::error::Result;
use crate::output::cell;

/// What an upstream has said about a password. The texts are reasons, worded for the user.
pub(crate) enum PasswordTest {
    Accepted,
    Rejected(String),
    /// This does not stop a change, because a leaked password must be replaceable during an outage too.
    Inconclusive(String),
}

impl PasswordTest {
    /// Signs in to `stored` as if `change` had been saved. `None` if the change sets no password for the registry.
    pub(crate) async fn run(api: &Api, stored: &FullUpstream, change: &UpstreamSpec) -> Result<Option<Self>> {
        let connection = &change.common.connection;
        let sets_password = connection.password.is_some() && change.has_account();
        if !sets_password || change.auth.auth.unwrap_or(stored.auth) != AuthMethod::Password {
            return Ok(None);
        }
        // A test uses the stored CA, which the user may no longer trust with the password.
        if change.ca.is_some() && change.ca != stored.ca {
            return Ok(Some(Self::Inconclusive("the CA changes too".to_owned())));
        }

        let fields = ConnectionTestFields {
            connection: connection.clone(),
            auth: change.auth.clone(),
            token_host: change.token_host.clone(),
            details: None,
        };
        let test = api.call("test the new credentials", v1::TEST_UPSTREAM.id(stored.common.id).fields(&fields)).await?;

        Ok(Some(match &test.failure {
            None if test.success => Self::Accepted,
            // A proxy may have removed the header that asks for `failure`.
            None => Self::Inconclusive(cell(test.result.as_deref().unwrap_or_default())),
            Some(failure) => match failure.code {
                ConnectionFailureCode::CredentialsRefused => Self::Rejected(cell(&failure.reason)),
                ConnectionFailureCode::LayersUnreachable => Self::Accepted,
                _ => Self::Inconclusive(cell(failure.explained())),
            },
        }))
    }
}

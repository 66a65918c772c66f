//! The handlers for the identity providers whose ID tokens are accepted.

use roadstead_api::{IdentityProvider, IdentityProviderSpec, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::IdentityProviderId;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;

use crate::call::Call;
use crate::error::ApiError;
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_IDENTITY_PROVIDERS, list),
        Route::new(v1::CREATE_IDENTITY_PROVIDER, create),
        Route::new(v1::SHOW_IDENTITY_PROVIDER, show),
        Route::new(v1::REPLACE_IDENTITY_PROVIDER, replace),
        Route::new(v1::DELETE_IDENTITY_PROVIDER, delete),
    ]
}

fn find(configuration: &Configuration, id: u64) -> Result<IdentityProvider, ApiError> {
    let provider = configuration.identity_providers.iter().find(|provider| provider.id.0 == id);
    provider.map(IdentityProvider::from).ok_or(ApiError::NotFound)
}

async fn list(call: Call) -> Result<Vec<IdentityProvider>, ApiError> {
    let configuration = call.configuration().await?;
    Ok(configuration.identity_providers.iter().map(IdentityProvider::from).collect())
}

async fn show(call: Call, id: u64) -> Result<IdentityProvider, ApiError> {
    let configuration = call.configuration().await?;
    find(&configuration, id)
}

async fn create(call: Call, fields: IdentityProviderSpec) -> Result<IdentityProvider, ApiError> {
    put(&call, None, &fields).await
}

async fn replace(call: Call, id: u64, fields: IdentityProviderSpec) -> Result<IdentityProvider, ApiError> {
    find(&*call.configuration().await?, id)?;
    put(&call, Some(IdentityProviderId(id)), &fields).await
}

async fn put(
    call: &Call,
    id: Option<IdentityProviderId>,
    fields: &IdentityProviderSpec,
) -> Result<IdentityProvider, ApiError> {
    let settings = fields.parsed()?;
    let at_most = limits::IDENTITY_PROVIDERS_MAX;
    let (id, configuration) = call.save(Command::PutIdentityProvider { id, settings, at_most }).await?;
    find(&configuration, id)
}

async fn delete(call: Call, id: u64) -> Result<(), ApiError> {
    call.execute(Command::DeleteIdentityProvider(IdentityProviderId(id))).await
}

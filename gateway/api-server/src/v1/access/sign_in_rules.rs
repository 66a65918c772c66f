//! The handlers for sign-in rules. Such a rule accepts a provider's ID tokens if they have certain claims, and assigns
//! them a group and a role.

use roadstead_api::check_owner;
use roadstead_api::{SignInRule, SignInRuleSpec, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::identity_provider::SignInRuleSettings;
use roadstead_proto::configuration::registry::SignInRuleId;
use roadstead_proto::metadata::command::Command;

use crate::call::{Call, find_group};
use crate::error::ApiError;
use crate::router::Route;

/// The maximum number of sign-in rules per identity provider. When a CI job signs in, each rule is matched against its
/// ID token.
const SIGN_IN_RULES_PER_PROVIDER: usize = 200;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_SIGN_IN_RULES, list),
        Route::new(v1::CREATE_SIGN_IN_RULE, create),
        Route::new(v1::SHOW_SIGN_IN_RULE, show),
        Route::new(v1::REPLACE_SIGN_IN_RULE, replace),
        Route::new(v1::DELETE_SIGN_IN_RULE, delete),
    ]
}

fn find(configuration: &Configuration, id: u64) -> Result<SignInRule, ApiError> {
    configuration.sign_in_rules.iter().find(|rule| rule.id.0 == id).map(SignInRule::from).ok_or(ApiError::NotFound)
}

async fn list(call: Call) -> Result<Vec<SignInRule>, ApiError> {
    let configuration = call.configuration().await?;
    Ok(configuration.sign_in_rules.iter().map(SignInRule::from).collect())
}

async fn show(call: Call, id: u64) -> Result<SignInRule, ApiError> {
    let configuration = call.configuration().await?;
    find(&configuration, id)
}

async fn create(call: Call, fields: SignInRuleSpec) -> Result<SignInRule, ApiError> {
    put(&call, None, &fields).await
}

async fn replace(call: Call, id: u64, fields: SignInRuleSpec) -> Result<SignInRule, ApiError> {
    put(&call, Some(SignInRuleId(id)), &fields).await
}

async fn put(call: &Call, id: Option<SignInRuleId>, fields: &SignInRuleSpec) -> Result<SignInRule, ApiError> {
    let configuration = call.configuration().await?;
    if let Some(id) = id {
        find(&configuration, id.0)?;
    }

    let provider = configuration.identity_providers.iter().find(|provider| provider.id.0 == fields.provider_id);
    let provider = provider.ok_or(ApiError::NotFound)?;
    let claims = fields.claims.iter().map(|(name, pattern)| (&**name, &**pattern));
    check_owner(provider.settings.issuer.as_str(), claims).map_err(|problem| ApiError::field("claims", problem))?;

    let settings = SignInRuleSettings {
        provider: provider.id,
        group: find_group(&configuration, &fields.group_id)?.id,
        claims: fields.parsed_claims()?,
        role: fields.role.into(),
    };
    let at_most = SIGN_IN_RULES_PER_PROVIDER;
    let (id, configuration) = call.save(Command::PutSignInRule { id, settings, at_most }).await?;
    find(&configuration, id)
}

async fn delete(call: Call, id: u64) -> Result<(), ApiError> {
    call.execute(Command::DeleteSignInRule(SignInRuleId(id))).await
}

//! The handlers for claim rules. Such a rule accepts a provider's ID tokens if they have certain claims, and assigns
//! them a group and a role.

use roadstead_api::{ClaimRule, ClaimRuleSpec, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::identity_provider::{self, ClaimRuleSettings};
use roadstead_proto::configuration::registry::{ClaimRuleId, IdentityProviderId};
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;

use crate::call::{Call, find_group};
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;

/// The maximum number of claim rules per identity provider. When a CI job signs in, each rule is matched against its ID
/// token.
const CLAIM_RULES_PER_PROVIDER: usize = 200;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_CLAIM_RULES, list),
        Route::with(v1::CREATE_CLAIM_RULE, create),
        Route::new(v1::SHOW_CLAIM_RULE, show),
        Route::with(v1::REPLACE_CLAIM_RULE, replace),
        Route::new(v1::DELETE_CLAIM_RULE, delete),
    ]
}

fn settings(fields: &ClaimRuleSpec, configuration: &Configuration) -> Result<ClaimRuleSettings, ApiError> {
    let provider = IdentityProviderId(fields.provider_id);
    if !configuration.identity_providers.iter().any(|other| other.id == provider) {
        return Err(ApiError::NotFound);
    }
    Ok(ClaimRuleSettings {
        provider,
        group: find_group(configuration, &fields.group_id)?.id,
        claims: fields.parsed_claims()?,
        role: fields.role.into(),
    })
}

fn find(configuration: &Configuration, id: ClaimRuleId) -> Result<&identity_provider::ClaimRule, ApiError> {
    configuration.claim_rules.iter().find(|rule| rule.id == id).ok_or(ApiError::NotFound)
}

async fn list(call: Call) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    Reply::json(&configuration.claim_rules.iter().map(ClaimRule::from).collect::<Vec<_>>())
}

async fn show(call: Call) -> Result<Reply, ApiError> {
    let id = ClaimRuleId(call.id());
    Reply::json(&ClaimRule::from(find(&call.configuration().await?, id)?))
}

async fn create(call: Call, fields: ClaimRuleSpec) -> Result<Reply, ApiError> {
    let settings = settings(&fields, &call.configuration().await?)?;
    put(&call, None, settings).await
}

async fn replace(call: Call, fields: ClaimRuleSpec) -> Result<Reply, ApiError> {
    let id = ClaimRuleId(call.id());
    let configuration = call.configuration().await?;
    find(&configuration, id)?;
    let settings = settings(&fields, &configuration)?;
    put(&call, Some(id), settings).await
}

async fn put(call: &Call, id: Option<ClaimRuleId>, settings: ClaimRuleSettings) -> Result<Reply, ApiError> {
    let at_most = CLAIM_RULES_PER_PROVIDER;
    let (outcome, configuration) = call.change(Command::PutClaimRule { id, settings, at_most }).await?;
    let Outcome::ClaimRulePut(id) = outcome else { return Err(ApiError::unexpected(&outcome)) };
    Reply::json(&ClaimRule::from(find(&configuration, id)?))
}

async fn delete(call: Call) -> Result<Reply, ApiError> {
    call.change(Command::DeleteClaimRule(ClaimRuleId(call.id()))).await?;
    Ok(Reply::empty())
}

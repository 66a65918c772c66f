//! The handlers that list, add, change, delete and test the webhooks of a group.

use std::future::ready;

use roadstead_api::spec::WHOLE_OBJECT;
use roadstead_api::{self as api, WebhookChange, WebhookName, WebhookSecret, WebhookSpec, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::team::TeamPattern;
use roadstead_proto::configuration::webhook::Webhook;
use roadstead_proto::limits::WEBHOOKS_MAX;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::records::notices::OutboxesQuery;
use roadstead_proto::time::Timestamp;

use crate::call::{ChangeOptions, SettingsCall};
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;
use crate::services::newest_available;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_WEBHOOKS, list),
        Route::with(v1::PUT_WEBHOOK, put),
        Route::with(v1::UPDATE_WEBHOOK, update),
        Route::with(v1::DELETE_WEBHOOK, delete),
        Route::with(v1::TEST_WEBHOOK, test),
    ]
}

async fn list(call: SettingsCall) -> Result<Reply, ApiError> {
    let group = call.group(&call.configuration().await?)?;
    let query = OutboxesQuery { group: group.id.0, webhook: String::new() };
    let outboxes = newest_available(|consistency| call.common.meta.outboxes(&query, consistency)).await?.outboxes;
    let shown = |Webhook { name, host, teams, reports_moves, .. }| {
        let outbox = outboxes.iter().find(|outbox| outbox.webhook == name).cloned().unwrap_or_default();
        api::Webhook {
            name,
            host,
            teams: teams.iter().map(|team| team.as_str().to_owned()).collect(),
            reports_moves,
            pending: outbox.pending() as u64,
            dropped: outbox.dropped,
            delivered_at: (outbox.delivered_at > 0).then(|| Timestamp(outbox.delivered_at).into()),
            error: Some(outbox.error).filter(|error| !error.is_empty()),
        }
    };
    Reply::json(&Vec::from_iter(group.webhooks.into_iter().map(shown)))
}

async fn put(call: SettingsCall, spec: WebhookSpec) -> Result<Reply, ApiError> {
    call.group(&call.configuration().await?)?;
    let name = api::spec::name(&spec.name.name)?.as_str().to_owned();
    let address = spec.address.ok_or_else(|| ApiError::missing("address"))?;
    let destination = call.services.webhooks.seal(&address, spec.secret).await?;
    let webhook = Webhook {
        name,
        host: destination.host,
        sealed: destination.sealed,
        teams: parse_teams(&spec.teams)?,
        reports_moves: spec.reports_moves,
        own_url: call.base.clone(),
        created_at: call.now(),
    };

    call.edit(|configuration| ready(put_command(&call, &configuration, webhook.clone(), spec.if_absent))).await?;
    Reply::json(&WebhookSecret { secret: destination.secret.expose().to_owned() })
}

fn put_command(
    call: &SettingsCall,
    configuration: &Configuration,
    mut webhook: Webhook,
    if_absent: bool,
) -> Result<(Command, ChangeOptions), ApiError> {
    let group = call.group(configuration)?;
    match group.webhooks.iter().find(|former| former.name == webhook.name) {
        Some(_) if if_absent => {
            return Err(ApiError::field("name", "is taken: a webhook with this name already exists"));
        }
        Some(former) => webhook.created_at = former.created_at,
        None if group.webhooks.len() >= WEBHOOKS_MAX => {
            let reason = format!("the group has reached the limit of {WEBHOOKS_MAX} webhooks");
            return Err(ApiError::field("base", reason));
        }
        None => {}
    }

    let command = Command::ChangeWebhook { group: group.id, name: webhook.name.clone(), webhook: Some(webhook) };
    Ok((command, ChangeOptions::default()))
}

async fn update(call: SettingsCall, change: WebhookChange) -> Result<Reply, ApiError> {
    call.edit(|configuration| update_command(&call, configuration, change.clone())).await?;
    Ok(Reply::empty())
}

async fn update_command(
    call: &SettingsCall,
    configuration: Configuration,
    change: WebhookChange,
) -> Result<(Command, ChangeOptions), ApiError> {
    let WebhookChange { name: WebhookName { name }, address, secret, teams, reports_moves } = change;
    let (group, mut webhook) = find_webhook(call, &configuration, &name)?;

    if let Some(teams) = teams {
        webhook.teams = parse_teams(&teams)?;
    }
    if let Some(reports_moves) = reports_moves {
        webhook.reports_moves = reports_moves;
    }
    if address.is_some() || secret.is_some() {
        let destination = call.services.webhooks.reseal(&webhook, address, secret).await?;
        webhook.host = destination.host;
        webhook.sealed = destination.sealed;
    }

    Ok((Command::ChangeWebhook { group, name, webhook: Some(webhook) }, ChangeOptions::default()))
}

fn parse_teams(teams: &[String]) -> Result<Vec<TeamPattern>, ApiError> {
    teams.iter().map(|team| team.parse::<TeamPattern>().map_err(|error| ApiError::field("teams", error))).collect()
}

fn find_webhook(
    call: &SettingsCall,
    configuration: &Configuration,
    name: &str,
) -> Result<(GroupId, Webhook), ApiError> {
    let group = call.group(configuration)?;
    let webhook = group.webhooks.into_iter().find(|hook| hook.name == name);
    let missing = || ApiError::field(WHOLE_OBJECT, format_args!("the group has no webhook named `{name}`"));
    Ok((group.id, webhook.ok_or_else(missing)?))
}

async fn delete(call: SettingsCall, WebhookName { name }: WebhookName) -> Result<Reply, ApiError> {
    let (group, _) = find_webhook(&call, &call.configuration().await?, &name)?;
    call.execute(Command::ChangeWebhook { group, name, webhook: None }).await
}

async fn test(call: SettingsCall, WebhookName { name }: WebhookName) -> Result<Reply, ApiError> {
    let (group, webhook) = find_webhook(&call, &call.configuration().await?, &name)?;
    let is_reader = false;
    let _slot = call.services.connection_tests.take(&(group, is_reader)).await;
    call.services.webhooks.send_test(group, &webhook).await.map_err(|reason| ApiError::field("base", reason))?;
    Ok(Reply::empty())
}

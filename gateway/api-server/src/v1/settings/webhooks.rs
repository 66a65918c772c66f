//! The handlers that list, add, change, delete and test the webhooks of a group.

use std::future::ready;
use std::sync::Arc;

use roadstead_api::spec::WHOLE_OBJECT;
use roadstead_api::{self as api, GroupName, WebhookChange, WebhookName, WebhookSecret, WebhookSpec, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::team::TeamPattern;
use roadstead_proto::configuration::webhook::Webhook;
use roadstead_proto::limits::WEBHOOKS_MAX;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::records::notices::{DeliveryStep, Outbox, OutboxesQuery};
use tracing::warn;

use crate::call::{ChangeOptions, SettingsCall};
use crate::error::ApiError;
use crate::router::Route;
use crate::rules::team_case;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_WEBHOOKS, list),
        Route::new(v1::PUT_WEBHOOK, put),
        Route::new(v1::UPDATE_WEBHOOK, update),
        Route::new(v1::DELETE_WEBHOOK, delete),
        Route::new(v1::TEST_WEBHOOK, test),
    ]
}

async fn list(call: SettingsCall, group_name: GroupName) -> Result<Vec<api::Webhook>, ApiError> {
    let group = call.load_group(&group_name).await?;
    let query = OutboxesQuery { group: group.id, webhook: None };
    let outboxes = call.common.newest_available(&query).await?.outboxes;
    let with_outbox = |webhook: &Webhook| {
        shown(webhook, outboxes.iter().find(|outbox| outbox.webhook == webhook.name).cloned().unwrap_or_default())
    };
    Ok(group.webhooks.iter().map(with_outbox).collect())
}

pub(super) fn shown(webhook: &Webhook, outbox: Outbox) -> api::Webhook {
    api::Webhook {
        name: webhook.name.clone(),
        host: webhook.host.clone(),
        teams: webhook.teams.iter().map(|team| team.as_str().to_owned()).collect(),
        reports_moves: webhook.reports_moves,
        pending: outbox.pending() as u64,
        dropped: outbox.dropped,
        delivered_at: outbox.delivered_at.map(Into::into),
        error: outbox.error,
    }
}

async fn put(call: SettingsCall, group_name: GroupName, spec: WebhookSpec) -> Result<WebhookSecret, ApiError> {
    call.load_group(&group_name).await?;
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

    call.edit(|configuration| ready(put_command(&call, &configuration, &group_name, webhook.clone(), spec.if_absent)))
        .await?;
    Ok(WebhookSecret { secret: destination.secret.expose().to_owned() })
}

fn put_command(
    call: &SettingsCall,
    configuration: &Configuration,
    group_name: &GroupName,
    mut webhook: Webhook,
    if_absent: bool,
) -> Result<(Command, ChangeOptions), ApiError> {
    let group = call.group(configuration, group_name)?;
    team_case::check_selection(configuration, &group, &webhook.teams)?;
    match group.webhooks.iter().find(|former| former.name == webhook.name) {
        Some(_) if if_absent => {
            return Err(ApiError::field("name", "is taken: a webhook with this name already exists"));
        }
        Some(former) => webhook.created_at = former.created_at,
        None if group.webhooks.len() >= WEBHOOKS_MAX => {
            let reason = format!("the limit of {WEBHOOKS_MAX} webhooks has been reached");
            return Err(ApiError::field("base", reason));
        }
        None => {}
    }

    let command = Command::ChangeWebhook { group: group.id, name: webhook.name.clone(), webhook: Some(webhook) };
    Ok((command, ChangeOptions::default()))
}

async fn update(call: SettingsCall, group_name: GroupName, change: WebhookChange) -> Result<(), ApiError> {
    call.edit(|configuration| update_command(&call, configuration, &group_name, change.clone())).await?;
    Ok(())
}

async fn update_command(
    call: &SettingsCall,
    configuration: Arc<Configuration>,
    group_name: &GroupName,
    change: WebhookChange,
) -> Result<(Command, ChangeOptions), ApiError> {
    let WebhookChange { name: WebhookName { name }, address, secret, teams, reports_moves } = change;
    let (group, mut webhook) = find_webhook(call, &configuration, group_name, &name)?;

    if let Some(teams) = teams {
        let teams = parse_teams(&teams)?;
        let new_teams = teams.iter().filter(|team| !webhook.teams.contains(team));
        team_case::check_selection(&configuration, &call.group(&configuration, group_name)?, new_teams)?;
        webhook.teams = teams;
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
    group_name: &GroupName,
    name: &str,
) -> Result<(GroupId, Webhook), ApiError> {
    let group = call.group(configuration, group_name)?;
    let webhook = group.webhooks.into_iter().find(|hook| hook.name == name);
    let missing = || ApiError::field(WHOLE_OBJECT, format_args!("there is no webhook named `{name}`"));
    Ok((group.id, webhook.ok_or_else(missing)?))
}

async fn delete(call: SettingsCall, group_name: GroupName, WebhookName { name }: WebhookName) -> Result<(), ApiError> {
    let (group, _) = find_webhook(&call, &*call.configuration().await?, &group_name, &name)?;
    call.execute(Command::ChangeWebhook { group, name, webhook: None }).await
}

async fn test(call: SettingsCall, group_name: GroupName, WebhookName { name }: WebhookName) -> Result<(), ApiError> {
    let (group, webhook) = find_webhook(&call, &*call.configuration().await?, &group_name, &name)?;
    let is_reader = false;
    let _slot = call.services.connection_tests.take(&(group, is_reader)).await;
    let sent = call.services.webhooks.send_test(group, &webhook).await;

    let step = DeliveryStep::of_test(group, name, sent.clone().err());
    if let Err(error) = call.common.meta.propose(Command::RecordDelivery(step)).await {
        warn!(%error, "the result of a webhook's test could not be recorded");
    }
    sent.map_err(|reason| ApiError::field("base", reason))
}

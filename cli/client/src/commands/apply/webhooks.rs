//! Plans the steps that make the server's webhooks match the file.
//!
//! The server reveals only the host of an address, and never a signing secret. Both are therefore assumed to be
//! unchanged, unless the host differs or `--rotate-passwords` is set.

use anyhow::{Result, bail};
use roadstead_api::{WebhookChange, WebhookName, WebhookSpec};
use roadstead_proto::configuration::secret::Secret;

use super::diff::ObjectDiff;
use super::file::DesiredState;
use super::server_state::ServerState;
use super::steps::{Action, Permission, Step};
use super::tables::webhook::{SecretSource, Webhook};

pub(super) fn steps(desired: &DesiredState, actual: &ServerState, permission: Permission) -> Result<Vec<Step>> {
    // A file that has no webhooks does not manage them, so `--prune` leaves them alone.
    let Some(declared) = &desired.webhooks else { return Ok(Vec::new()) };
    let Some(stored) = &actual.webhooks else {
        bail!("the file declares webhooks, which requires a token with the maintainer or admin role");
    };

    let mut steps = Vec::new();
    for webhook in declared {
        let object = actual.object("webhook", &webhook.group, &webhook.name);
        let of_group = actual.group(&webhook.group).and_then(|id| stored.get(&id));
        match of_group.into_iter().flatten().find(|current| current.name == webhook.name) {
            Some(current) => steps.extend(update_step(webhook, current, &object, permission)?),
            None => steps.push(create_step(webhook, &object)?),
        }
    }
    if !permission.prune {
        return Ok(steps);
    }

    for (&group, webhooks) in stored {
        let is_this_group = |name: &str| actual.group(name) == Some(group);
        if !desired.all_groups().any(is_this_group) {
            continue;
        }

        for current in webhooks {
            if !declared.iter().any(|webhook| is_this_group(&webhook.group) && webhook.name == current.name) {
                let lines = vec![format!("- {}", actual.object("webhook", &group.to_string(), &current.name))];
                steps.push(Step { action: Action::DeleteWebhook { group, name: current.name.clone() }, lines });
            }
        }
    }
    Ok(steps)
}

fn create_step(webhook: &Webhook, object: &str) -> Result<Step> {
    let Some(address) = &webhook.address else {
        bail!("{object} is new and needs an address; set `address_file` or `address_env`");
    };
    let fields = WebhookSpec {
        name: WebhookName { name: webhook.name.clone() },
        address: Some(address.required("address", object)?),
        secret: webhook.secret.as_ref().map(|source| source.required("secret", object)).transpose()?,
        teams: webhook.teams.clone().unwrap_or_default(),
        reports_moves: webhook.reports_moves.unwrap_or_default(),
        if_absent: true,
    };

    let host = webhook.host.as_deref().unwrap_or_default();
    let mut lines = vec![format!("+ {object}: {host}, with its address from {}", address.description)];
    if let Some(secret) = &webhook.secret {
        lines.push(format!("+ {object}: its secret from {}", secret.description));
    }
    Ok(Step { action: Action::CreateWebhook { group: webhook.group.clone(), fields }, lines })
}

fn update_step(
    webhook: &Webhook,
    current: &roadstead_api::Webhook,
    object: &str,
    permission: Permission,
) -> Result<Option<Step>> {
    let mut difference = ObjectDiff::new(object.to_owned());
    let has_new_host = difference.field("host", &current.host, webhook.host.as_ref()).is_some();

    let mut send = |key: &str, source: Option<&SecretSource>, is_needed: bool| -> Result<Option<Secret>> {
        if is_needed && let Some(source) = source {
            difference.add(&format!("the {key} is sent from {}", source.description));
            return source.required(key, object).map(Some);
        }
        Ok(None)
    };
    let address = send("address", webhook.address.as_ref(), has_new_host || permission.rotate_passwords)?;
    let secret = send("secret", webhook.secret.as_ref(), permission.rotate_passwords)?;

    if let Some(teams) = &webhook.teams {
        difference.items("teams", &current.teams, teams);
    }
    let reports_moves = difference.field("reports_moves", &current.reports_moves, webhook.reports_moves.as_ref());

    let name = WebhookName { name: webhook.name.clone() };
    let fields = WebhookChange { name, address, secret, teams: webhook.teams.clone(), reports_moves };
    Ok(difference.step(Action::UpdateWebhook { group: webhook.group.clone(), fields }))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use roadstead_api::{Group, Time};

    use super::*;
    use crate::commands::apply::file::parse;

    const CHAT: &str = "[[webhook]]\nname = 'chat'\n";

    /// Plans a file for a server that has the webhook `chat` at `chat.example`.
    fn planned(text: &str, permission: Permission) -> Result<Vec<Step>> {
        let variable = |name: &str| match name {
            "SAME" => Some(OsString::from("https://chat.example/hunter2")),
            "OTHER" => Some(OsString::from("https://other.example/hunter2")),
            _ => None,
        };
        let chat = roadstead_api::Webhook {
            name: "chat".to_owned(),
            host: "chat.example".to_owned(),
            teams: vec!["shop".to_owned()],
            reports_moves: false,
            pending: 0,
            dropped: 0,
            delivered_at: None,
            error: None,
        };
        let actual = ServerState {
            groups: vec![Group { id: 1, path: "default".to_owned(), created_at: Time::default() }],
            webhooks: Some([(1, vec![chat])].into()),
            ..ServerState::default()
        };
        steps(&parse(text, &variable).unwrap(), &actual, permission)
    }

    #[test]
    fn an_address_is_sent_only_for_another_host_or_on_request() {
        for (keys, rotate_passwords, expected) in [
            ("address_env = 'SAME'", false, &[][..]),
            ("address_env = 'ABSENT'\nteams = ['shop']", false, &[]),
            ("address_env = 'SAME'\nteams = ['data']", false, &[None]),
            ("address_env = 'OTHER'", false, &[Some("https://other.example/hunter2")]),
            ("address_env = 'SAME'", true, &[Some("https://chat.example/hunter2")]),
        ] {
            let permission = Permission { rotate_passwords, ..Permission::default() };
            let steps = planned(&format!("{CHAT}{keys}"), permission).unwrap();

            let mut sent = Vec::new();
            for step in &steps {
                let Action::UpdateWebhook { fields, .. } = &step.action else { panic!("{step:?}") };
                assert!(fields.secret.is_none() && !step.lines.concat().contains("hunter2"), "{step:?}");
                sent.push(fields.address.as_ref().map(Secret::expose));
            }
            assert_eq!(sent, expected, "{keys}");
        }
    }

    #[test]
    fn a_new_webhook_needs_its_secrets() {
        for (keys, expected) in [
            ("", "set `address_file` or `address_env`"),
            ("address_env = 'ABSENT'", "the address of webhook default/new must be sent"),
            ("address_env = 'SAME'\nsecret_env = 'ABSENT'", "the secret of webhook default/new must be sent"),
        ] {
            let error = planned(&format!("[[webhook]]\nname = 'new'\n{keys}"), Permission::default()).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn prune_deletes_webhooks_only_if_the_file_manages_them() {
        let prune = Permission { prune: true, ..Permission::default() };
        let group = "[[group]]\npath = 'default'";
        let without_webhooks = format!("webhook = []\n{group}");

        assert!(planned(group, prune).unwrap().is_empty());
        assert!(planned("webhook = []", prune).unwrap().is_empty(), "the file names no group");
        assert!(planned(&without_webhooks, Permission::default()).unwrap().is_empty());
        assert_eq!(planned(&without_webhooks, prune).unwrap()[0].lines, ["- webhook default/chat"]);
    }
}

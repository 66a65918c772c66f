//! Shows which keys encrypt ("seal") the stored secrets, and re-encrypts the secrets with the current key.
//!
//! To replace a secret key, put the new key first in the key file of every gateway and restart the gateways. Then
//! re-encrypt all secrets. Once no secret uses another key, remove the old key from the files.

use std::collections::BTreeMap;

use roadstead_api::{Resealed, SealedUnder, Secrets, v1};
use roadstead_base::secrets::encryption::{KeyId, Purpose, SealError};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::secret::SealedSecret;
use roadstead_proto::configuration::token::SigningKey;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::configuration::webhook::Webhook;
use roadstead_proto::metadata::command::Command;
use tracing::warn;

use crate::call::AccessCall;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_SECRETS, show), Route::new(v1::RESEAL_SECRETS, reseal)]
}

fn sealed_secrets(configuration: &Configuration) -> impl Iterator<Item = &SealedSecret> {
    let passwords = configuration.upstreams.iter().filter_map(|upstream| upstream.settings.credentials.as_ref());
    let keys = configuration.signing_keys.iter().map(|key| &key.sealed);
    let webhooks = configuration.groups.iter().flat_map(|group| &group.webhooks).map(|webhook| &webhook.sealed);
    passwords.map(|credentials| &credentials.password).chain(keys).chain(webhooks)
}

async fn show(call: AccessCall) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let mut counts = BTreeMap::<KeyId, u64>::new();
    for secret in sealed_secrets(&configuration) {
        *counts.entry(KeyId(secret.key_id)).or_default() += 1;
    }

    let sealed_under = counts.into_iter().map(|(key, count)| SealedUnder { key: key.to_string(), count });
    let current_key = call.services.keyring.current().to_string();
    Reply::json(&Secrets { current_key, sealed_under: sealed_under.collect() })
}

/// The command that re-encrypts an upstream's password with the current key. `None` if there is no password, or if it
/// already uses that key.
fn reseal_password(call: &AccessCall, upstream: &Upstream) -> Result<Option<Command>, SealError> {
    let keyring = &call.services.keyring;
    let Some(credentials) = &upstream.settings.credentials else { return Ok(None) };
    if KeyId(credentials.password.key_id) == keyring.current() {
        return Ok(None);
    }

    let opened = keyring.open(Purpose::UpstreamPassword, &credentials.password)?;
    Ok(Some(Command::ResealCredentials {
        upstream: upstream.id,
        password: keyring.seal(Purpose::UpstreamPassword, &opened)?,
        id: keyring.credential_id(&credentials.username, &opened),
        if_updated_at: upstream.updated_at,
    }))
}

/// The command that re-encrypts a signing key with the current secret key. `None` if it already uses that key.
fn reseal_signing_key(call: &AccessCall, key: &SigningKey) -> Result<Option<Command>, SealError> {
    let keyring = &call.services.keyring;
    if KeyId(key.sealed.key_id) == keyring.current() {
        return Ok(None);
    }

    let opened = keyring.open(Purpose::SigningKey, &key.sealed)?;
    Ok(Some(Command::ResealSigningKey { id: key.id, sealed: keyring.seal(Purpose::SigningKey, &opened)? }))
}

fn reseal_webhook(call: &AccessCall, group: GroupId, webhook: &Webhook) -> Result<Option<Command>, SealError> {
    let keyring = &call.services.keyring;
    if KeyId(webhook.sealed.key_id) == keyring.current() {
        return Ok(None);
    }

    let opened = keyring.open(Purpose::Webhook, &webhook.sealed)?;
    let sealed = keyring.seal(Purpose::Webhook, &opened)?;
    Ok(Some(Command::ChangeWebhook {
        group,
        name: webhook.name.clone(),
        webhook: Some(Webhook { sealed, ..webhook.clone() }),
    }))
}

async fn reseal(call: AccessCall) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let passwords = configuration.upstreams.iter().map(|upstream| reseal_password(&call, upstream));
    let keys = configuration.signing_keys.iter().map(|key| reseal_signing_key(&call, key));
    let mut commands: Vec<_> = passwords.chain(keys).collect();
    for group in &configuration.groups {
        commands.extend(group.webhooks.iter().map(|hook| reseal_webhook(&call, group.id, hook)));
    }

    let mut result = Resealed { resealed: 0, left: 0 };
    for command in commands {
        match command {
            Ok(None) => {}
            Ok(Some(command)) => match call.change(command).await {
                Ok(_) => result.resealed += 1,
                // Another client changed or removed the secret meanwhile. It is counted as not yet re-encrypted, and
                // the next call of this endpoint checks it again.
                Err(ApiError::Changed | ApiError::NotFound) => result.left += 1,
                Err(error) => return Err(error),
            },
            Err(error) => {
                warn!(%error, "cannot encrypt a secret with the current key");
                result.left += 1;
            }
        }
    }

    Reply::json(&result)
}

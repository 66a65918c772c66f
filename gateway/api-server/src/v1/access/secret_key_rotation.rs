//! Shows which keys encrypt ("seal") the stored secrets, and re-encrypts the secrets with the current key.
//!
//! To replace a secret key, put the new key first in the key file of every gateway and restart the gateways. Then
//! re-encrypt all secrets. Once no secret uses another key, remove the old key from the files.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;

use roadstead_api::{Resealed, SealedUnder, Secrets, v1};
use roadstead_base::secrets::encryption::{KeyId, Keyring, Purpose, SealError};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::stored_secret::StoredSecret;
use roadstead_proto::configuration::webhook::Webhook;
use roadstead_proto::metadata::command::Command;
use tracing::warn;

use crate::call::{AccessCall, ChangeOptions};
use crate::error::ApiError;
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_SECRETS, show), Route::new(v1::RESEAL_SECRETS, reseal)]
}

async fn show(call: AccessCall) -> Result<Secrets, ApiError> {
    let configuration = call.configuration().await?;
    let mut counts = BTreeMap::<KeyId, u64>::new();
    for secret in configuration.secrets() {
        *counts.entry(KeyId(secret.sealed().key_id)).or_default() += 1;
    }

    let sealed_under = counts.into_iter().map(|(key, count)| SealedUnder { key: key.to_string(), count });
    let current_key = call.services.keyring.current().to_string();
    Ok(Secrets { current_key, sealed_under: sealed_under.collect() })
}

/// The command that re-encrypts a secret with the current key.
fn reseal_command(keyring: &Keyring, secret: StoredSecret<'_>) -> Result<Command, SealError> {
    let opened = keyring.open_stored(secret)?;
    Ok(match secret {
        StoredSecret::Password(upstream, credentials) => Command::ResealCredentials {
            upstream: upstream.id,
            password: keyring.seal(Purpose::UpstreamPassword, &opened)?,
            id: keyring.credential_id(&credentials.username, &opened),
            if_updated_at: upstream.updated_at,
        },
        StoredSecret::Webhook(group, webhook) => Command::ChangeWebhook {
            group: group.id,
            name: webhook.name.clone(),
            webhook: Some(Webhook { sealed: keyring.seal(Purpose::Webhook, &opened)?, ..webhook.clone() }),
        },
        StoredSecret::SigningKey(key) => {
            Command::ResealSigningKey { id: key.id, sealed: keyring.seal(Purpose::SigningKey, &opened)? }
        }
    })
}

/// Applies the command that re-encrypts `secret`. That of a webhook has no condition of its own, and would undo a
/// concurrent change of the webhook.
async fn store(call: &AccessCall, secret: StoredSecret<'_>, command: Command) -> Result<(), ApiError> {
    let StoredSecret::Webhook(read_group, webhook) = secret else { return call.change(command).await.map(drop) };

    let if_unchanged = |configuration: Arc<Configuration>| {
        let mut groups = configuration.groups.iter();
        let is_unchanged = groups.any(|group| group.id == read_group.id && group.webhooks.contains(webhook));
        ready(if is_unchanged { Ok((command.clone(), ChangeOptions::default())) } else { Err(ApiError::Changed) })
    };
    call.edit(if_unchanged).await.map(drop)
}

async fn reseal(call: AccessCall) -> Result<Resealed, ApiError> {
    let configuration = call.configuration().await?;
    let keyring = &call.services.keyring;
    let outdated: Vec<_> =
        configuration.secrets().filter(|secret| KeyId(secret.sealed().key_id) != keyring.current()).collect();

    let mut result = Resealed { resealed: 0, left: 0 };
    for secret in outdated {
        match reseal_command(keyring, secret) {
            Ok(command) => match store(&call, secret, command).await {
                Ok(()) => result.resealed += 1,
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

    Ok(result)
}

//! Discards the stored secrets after the secret key was lost. A node does this, because no gateway starts until it is
//! done.

use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::secret::SealedSecret;
use roadstead_proto::configuration::stored_secret::StoredSecret;
use roadstead_proto::configuration::webhook::Webhook;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::{MetaError, MetaStore};

/// Replaces every secret in `stored` with [`SealedSecret::DISCARDED`], and retires the signing keys. Upstreams and
/// webhooks keep their other settings, their cached images and their undelivered notices.
///
/// # Errors
/// Returns an error if a change was not made. A call with the current configuration then discards the rest.
pub async fn discard_secrets(meta: &dyn MetaStore, stored: &Configuration) -> Result<(), MetaError> {
    let commands: Vec<Command> = stored.secrets().flat_map(discard).collect();
    for command in commands {
        meta.propose(command).await?;
    }
    Ok(())
}

fn discard(secret: StoredSecret<'_>) -> Vec<Command> {
    let sealed = SealedSecret::DISCARDED;
    match secret {
        StoredSecret::Password(upstream, credentials) => vec![Command::ResealCredentials {
            upstream: upstream.id,
            password: sealed,
            id: credentials.id,
            if_updated_at: upstream.updated_at,
        }],
        StoredSecret::Webhook(group, webhook) => vec![Command::ChangeWebhook {
            group: group.id,
            name: webhook.name.clone(),
            webhook: Some(Webhook { sealed, ..webhook.clone() }),
        }],
        // It is retired first, because a repeated call skips what is already discarded.
        StoredSecret::SigningKey(key) => {
            vec![Command::RetireSigningKey(key.id), Command::ResealSigningKey { id: key.id, sealed }]
        }
    }
}

//! The list of everything in the configuration that is encrypted with the secret key.

use super::Configuration;
use super::registry::Group;
use super::secret::SealedSecret;
use super::token::SigningKey;
use super::upstream::{Credentials, Upstream};
use super::webhook::Webhook;

/// An encrypted secret, with what it belongs to.
#[derive(Debug, Clone, Copy)]
pub enum StoredSecret<'a> {
    Password(&'a Upstream, &'a Credentials),
    /// The address and the signing secret of a webhook.
    Webhook(&'a Group, &'a Webhook),
    SigningKey(&'a SigningKey),
}

impl<'a> StoredSecret<'a> {
    pub fn sealed(self) -> &'a SealedSecret {
        match self {
            Self::Password(_, credentials) => &credentials.password,
            Self::Webhook(_, webhook) => &webhook.sealed,
            Self::SigningKey(key) => &key.sealed,
        }
    }
}

impl Configuration {
    /// All stored secrets, including those that were discarded.
    pub fn all_secrets(&self) -> impl Iterator<Item = StoredSecret<'_>> {
        let passwords = self
            .upstreams
            .iter()
            .filter_map(|upstream| Some(StoredSecret::Password(upstream, upstream.settings.credentials.as_ref()?)));
        let webhooks = self
            .groups
            .iter()
            .flat_map(|group| group.webhooks.iter().map(move |webhook| StoredSecret::Webhook(group, webhook)));
        let signing_keys = self.signing_keys.iter().map(StoredSecret::SigningKey);

        passwords.chain(webhooks).chain(signing_keys)
    }

    /// The stored secrets that some key can decrypt.
    pub fn secrets(&self) -> impl Iterator<Item = StoredSecret<'_>> {
        self.all_secrets().filter(|secret| !secret.sealed().is_discarded())
    }
}

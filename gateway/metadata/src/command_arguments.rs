//! How a suggested command refers to a registry, an upstream or a token: by name where that is safe, or else by ID.
//!
//! With several groups it is always the ID. Another tenant could otherwise choose a name that redirects the command,
//! and with it a new password.

use roadstead_proto::configuration::registry::{RegistryId, TokenId, UpstreamId};

use crate::snapshot::Snapshot;

impl Snapshot {
    pub fn registry_argument(&self, id: RegistryId) -> String {
        self.name_or_id(self.registries.get(&id).map(|view| view.label.name.as_str()), id.0)
    }

    pub fn upstream_argument(&self, id: UpstreamId) -> String {
        self.name_or_id(self.upstream(id).as_ref().map(|view| view.label.name.as_str()), id.0)
    }

    pub fn token_argument(&self, id: TokenId) -> String {
        self.name_or_id(self.tokens.of(id).map(|token| token.name.as_str()), id.0)
    }

    fn name_or_id(&self, name: Option<&str>, id: u64) -> String {
        match name {
            Some(name) if self.has_one_group() && is_plain(name) => name.to_owned(),
            _ => id.to_string(),
        }
    }
}

/// Whether a name needs no quotes, and cannot be taken for an option or an ID.
fn is_plain(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter))
}

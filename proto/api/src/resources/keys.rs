use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// The keys that encrypt the stored secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Secrets {
    /// The fingerprint of this gateway's current key.
    pub current_key: String,
    /// How many stored secrets are encrypted with each key.
    pub sealed_under: Vec<SealedUnder>,
}

/// How many stored secrets are encrypted with one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SealedUnder {
    /// The fingerprint of the key.
    pub key: String,
    /// The number of secrets that are encrypted with the key.
    pub count: u64,
}

/// The result of re-encrypting the stored secrets with the current key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Resealed {
    /// The number of secrets that were re-encrypted with the current key.
    pub resealed: u64,
    /// The number of secrets that are still encrypted with another key. Either this gateway's key file lacks that key,
    /// or the secret was changed during the re-encryption.
    pub left: u64,
}

/// A key that signs Roadstead's own short-lived tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SigningKey {
    /// The ID of the signing key. It is the `kid` of the tokens that the key signs.
    pub id: u64,
    /// When the signing key was added.
    pub created_at: Time,
    /// When the key was taken out of use for signing; null if it is still active.
    pub retired_at: Option<Time>,
    /// Whether the key signs new tokens.
    pub signs: bool,
}

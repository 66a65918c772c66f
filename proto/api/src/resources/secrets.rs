use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The keys that encrypt the stored secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Secrets {
    /// The fingerprint of this gateway's current key.
    pub current_key: String,
    /// Number of secrets by key.
    pub sealed_under: Vec<SealedUnder>,
}

/// Number of secrets that a key encrypts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SealedUnder {
    /// The fingerprint of the key.
    pub key: String,
    /// Number of secrets.
    pub count: u64,
}

/// The result of the encryption.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Resealed {
    /// Secrets that were encrypted again.
    pub resealed: u64,
    /// Secrets still under another key: this gateway's key file lacks that key, or they changed at the same time.
    pub left: u64,
}

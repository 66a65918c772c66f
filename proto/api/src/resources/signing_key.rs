use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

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

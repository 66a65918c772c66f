use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// A key that signs Roadstead's own short-lived tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SigningKey {
    /// Its ID, the `kid` of its tokens.
    pub id: u64,
    /// When it was added.
    pub created_at: Time,
    /// When it was retired; null if active.
    pub retired_at: Option<Time>,
    /// Whether it signs new tokens.
    pub signs: bool,
}

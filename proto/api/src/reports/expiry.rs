use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// A certificate or a token that expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Expiry {
    /// `certificate` or `token`.
    pub kind: String,
    /// The name of the token, or the setting that contains the certificate.
    pub name: String,
    /// The group of the token or upstream; null for a file of the gateway that answers.
    pub group_id: Option<u64>,
    /// When it expires. Of several certificates, the earliest time.
    pub expires_at: Time,
    /// Whole days until then; negative after it.
    pub days_left: i64,
}

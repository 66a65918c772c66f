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
    /// The group that owns the token or the upstream; null for a certificate file of the gateway that served this
    /// request.
    pub group_id: Option<u64>,
    /// When the certificate or token expires. If a setting contains several certificates, this is the earliest expiry.
    pub expires_at: Time,
    /// Whole days until the expiry; negative once it has passed.
    pub days_left: i64,
}

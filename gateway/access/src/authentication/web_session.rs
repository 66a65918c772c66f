//! How long a session of the web interface lasts, and the JWT in the session of a person. That JWT has its own audience, and is
//! the only one that the management API accepts.

use std::time::Duration;

use roadstead_base::metadata::signing_keys::SigningKeys;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;

use super::jwt::{JwtGrant, NoSigningKey, VerifiedJwt, sign, verify_for};

const SESSION_AUDIENCE: &str = "web_interface";

/// How long a session of the web interface lasts: a working day.
pub const SESSION_LIFETIME: Duration = Duration::from_secs(8 * 3600);

/// Signs the JWT for the session of a person.
///
/// # Errors
/// If no signing key is active.
pub fn issue(signing: &SigningKeys, grant: &JwtGrant, now: Timestamp) -> Result<Secret, NoSigningKey> {
    sign(signing, grant, SESSION_AUDIENCE, SESSION_LIFETIME, now)
}

/// Verifies the JWT of a session, and that it has not expired.
pub fn verify(signing: &SigningKeys, token: &Secret, now: Timestamp) -> Option<VerifiedJwt> {
    let is_current = |end: Timestamp| now < end && end.since(now) <= SESSION_LIFETIME + limits::JWT_LEEWAY;
    verify_for(SESSION_AUDIENCE, signing, token, now).filter(|jwt| is_current(jwt.expires_at))
}

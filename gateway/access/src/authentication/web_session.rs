//! The sessions of the web interface: their lifetime, and the JWT that identifies a signed-in person. This JWT has its
//! own audience. The management API accepts no other JWT that Roadstead issues.

use std::time::Duration;

use roadstead_metadata::signing_keys::SigningKeys;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;

use super::jwt::{JwtGrant, NoSigningKey, VerifiedJwt, sign, verify_for};

const SESSION_AUDIENCE: &str = "web_interface";

/// How long a session of the web interface lasts: a working day.
pub const SESSION_LIFETIME: Duration = Duration::from_hours(8);

/// Signs the JWT for a person's session in the web interface.
///
/// # Errors
/// If no signing key is active.
pub fn issue(signing: &SigningKeys, grant: &JwtGrant, now: Timestamp) -> Result<Secret, NoSigningKey> {
    sign(signing, grant, SESSION_AUDIENCE, SESSION_LIFETIME, now)
}

/// Verifies the signature and the expiry of the JWT of a web interface session.
pub fn verify(signing: &SigningKeys, token: &Secret, now: Timestamp) -> Option<VerifiedJwt> {
    let jwt = verify_for(SESSION_AUDIENCE, signing, token, now)?;
    let is_current = now < jwt.expires_at && jwt.expires_at.since(now) <= SESSION_LIFETIME + limits::CLOCK_LEEWAY;
    is_current.then_some(jwt)
}

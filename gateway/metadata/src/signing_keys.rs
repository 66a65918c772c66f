//! The keys for the JWTs that Roadstead issues. One key signs new JWTs, and older keys still verify until their JWTs
//! have expired.

use std::collections::HashMap;

use jsonwebtoken::{DecodingKey, EncodingKey};
use roadstead_proto::configuration::registry::SigningKeyId;
use roadstead_proto::configuration::token::SigningKey;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;
use tracing::warn;

use roadstead_base::secrets::encryption::{Keyring, Purpose};
use roadstead_base::secrets::signing_key;

/// Keys that sign and verify the JWTs that Roadstead issues.
#[derive(Default)]
pub struct SigningKeys {
    /// The key that signs new JWTs. It is the newest key, not counting those that are rotated out or cannot be
    /// decrypted by this gateway.
    current: Option<(SigningKeyId, EncodingKey)>,
    /// The ID of the newest key, even if this gateway cannot decrypt it and so cannot sign with it.
    newest: Option<SigningKeyId>,
    verification: HashMap<SigningKeyId, VerificationKey>,
}

struct VerificationKey {
    key: DecodingKey,
    /// From this time on, every JWT that the key signed has expired.
    ends_at: Option<Timestamp>,
}

impl std::fmt::Debug for SigningKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SigningKeys").field("newest", &self.newest).finish_non_exhaustive()
    }
}

impl SigningKeys {
    pub(super) fn build(mut keys: Vec<SigningKey>, keyring: &Keyring) -> Self {
        keys.sort_by_key(|key| key.id);
        let open = |key: &SigningKey| match keyring.open(Purpose::SigningKey, &key.sealed) {
            Ok(private) => Some((key.id, signing_key::encoding_key(&private)?)),
            Err(error) => {
                warn!(key = %key.id, %error, "a signing key cannot be decrypted, so this gateway has a different \
                     secret key; restore the previous key, or keep a copy of this one, which will encrypt future \
                     backups");
                None
            }
        };

        Self {
            current: keys.iter().rev().filter(|key| key.retired_at.is_none()).find_map(open),
            newest: keys.last().map(|key| key.id),
            verification: keys.iter().map(|key| (key.id, VerificationKey::of(key))).collect(),
        }
    }

    /// The key that signs new JWTs.
    pub fn current(&self) -> Option<(SigningKeyId, &EncodingKey)> {
        self.current.as_ref().map(|(id, key)| (*id, key))
    }

    /// The ID of the newest key, even if this gateway cannot decrypt it and so cannot sign with it.
    pub fn newest(&self) -> Option<SigningKeyId> {
        self.newest
    }

    /// The key with this `kid`, unless every JWT that it signed has expired.
    pub fn of(&self, id: SigningKeyId, now: Timestamp) -> Option<&DecodingKey> {
        let key = self.verification.get(&id)?;
        key.ends_at.is_none_or(|end| now < end).then_some(&key.key)
    }
}

impl VerificationKey {
    fn of(key: &SigningKey) -> Self {
        let ends_at = key.retired_at.map(|at| at.after(limits::LOGIN_TOKEN_LIFETIME + limits::CLOCK_LEEWAY));
        Self { key: signing_key::decoding_key(&key.public), ends_at }
    }
}

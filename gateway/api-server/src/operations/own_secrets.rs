//! Recognises this server's own secrets, which are refused as the password of an upstream.

use roadstead_api::embedded_secrets;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::TokenHash;

/// An upstream's password is refused if it contains one of this server's own secrets, but only secrets of at least this
/// length are checked. A shorter secret could occur in a password by chance, and the refusals would help an attacker to
/// guess it.
const OWN_SECRET_MIN: usize = 16;

/// Whether a password contains a token of this server, its secret key, or one of its `other` secrets.
pub fn has_own_secret(password: &str, snapshot: &Snapshot, keyring: &Keyring, other: &[Secret]) -> bool {
    let is_own = |text: &str| snapshot.tokens.presented(&TokenHash::of(text)).is_some() || keyring.has_key(text);
    let mut other = other.iter().map(Secret::expose).filter(|own| own.len() >= OWN_SECRET_MIN);
    embedded_secrets::any_part(password, is_own) || other.any(|own| embedded_secrets::has_secret(password, own))
}

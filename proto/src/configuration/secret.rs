//! Secrets: no `Display`, no readable `Debug`, no serialisation, zeroed on drop.

use std::fmt;

use zeroize::Zeroizing;

/// A secret text. [`Secret::expose`] is the only access to the content, so that every use can be found.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Zeroizing<String>);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(Zeroizing::new(text.into()))
    }

    /// A secret that a user has saved or typed. Editors, `echo` and pasting add white space around it.
    pub fn trimmed(text: &str) -> Self {
        Self::new(text.trim())
    }

    /// Returns the secret in plain text. Call this method only where the plain text is needed.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// A secret encrypted at rest (AES-256-GCM) with a key that is not in the metadata. The metadata store only sees this
/// form; gateways encrypt and decrypt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealedSecret {
    /// Identifies the encryption key: the first 8 bytes of the key's SHA-256, so that a key rotation can tell the old
    /// key from the new.
    pub key_id: [u8; 8],
    /// The nonce, unique per encryption.
    pub nonce: [u8; 12],
    /// Ciphertext and authentication tag.
    pub ciphertext: Vec<u8>,
}

impl SealedSecret {
    /// Takes the place of a secret whose key was lost. No key decrypts it, so whatever needs the secret fails until it
    /// is set again. Removing the secret instead would, for example, make an upstream anonymous.
    pub const DISCARDED: Self = Self { key_id: [0; 8], nonce: [0; 12], ciphertext: Vec::new() };

    pub fn is_discarded(&self) -> bool {
        *self == Self::DISCARDED
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_hides_the_secret() {
        assert_eq!(format!("{:?}", Secret::new("hunter2")), "Secret(…)");
    }
}

//! Signatures of JSON Web Tokens (RFC 7515, RFC 7518, RFC 8037): implements the crypto provider of `jsonwebtoken` with
//! ring.
//!
//! Roadstead signs with Ed25519. Tokens of CI systems use RSA, ECDSA or Ed25519. HMAC is not supported: every verifier
//! of such a token could also create one, and attackers would try to pass a public key off as the shared secret.

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::signature::{self, Signer, Verifier};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, EncodingKey};
use ring::signature::{
    self as ring_signature, Ed25519KeyPair, KeyPair as _, RsaPublicKeyComponents, UnparsedPublicKey,
};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image::digest::{decode_hex, encode_hex};
use zeroize::Zeroizing;

static RING: CryptoProvider =
    CryptoProvider { signer_factory, verifier_factory, key_utils: KeyUtils::new_unimplemented() };

/// Installs ring as the crypto provider of `jsonwebtoken` for the whole process. Later calls do nothing.
pub fn install() {
    let _ = RING.install_default();
}

/// A new pair of Ed25519 keys.
#[derive(Debug)]
pub struct NewSigningKey {
    /// The private key: the seed of RFC 8032, in hexadecimal digits.
    pub private: Secret,
    pub public: [u8; 32],
}

/// The operating system returned no random bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the operating system returned no random bytes")]
pub struct NoRandomness;

/// Generates a pair of Ed25519 keys.
pub fn make() -> Result<NewSigningKey, NoRandomness> {
    let mut seed = Zeroizing::new([0; 32]);
    // Uses `getrandom` and not ring's generator, so that the simulation tests control all randomness.
    getrandom::fill(&mut *seed).map_err(|_| NoRandomness)?;

    let pair = Ed25519KeyPair::from_seed_unchecked(&*seed).map_err(|_| NoRandomness)?;
    let public = pair.public_key().as_ref().try_into().map_err(|_| NoRandomness)?;
    Ok(NewSigningKey { private: Secret::new(encode_hex(&*seed)), public })
}

/// The signing key for a private key from [`make`].
pub fn encoding_key(private: &Secret) -> Option<EncodingKey> {
    let seed = Zeroizing::new(decode_hex(private.expose())?);
    Ed25519KeyPair::from_seed_unchecked(&seed).ok()?;
    // Despite its name, `from_ed_der` gets the raw seed and not DER. That works because only this module's signer reads
    // the key.
    Some(EncodingKey::from_ed_der(&seed))
}

/// The verification key for a public key.
pub fn decoding_key(public: &[u8; 32]) -> DecodingKey {
    DecodingKey::from_ed_der(public)
}

struct Ed25519Signer(Ed25519KeyPair);

impl Signer<Vec<u8>> for Ed25519Signer {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, signature::Error> {
        Ok(self.0.sign(message).as_ref().to_vec())
    }
}

impl JwtSigner for Ed25519Signer {
    fn algorithm(&self) -> Algorithm {
        Algorithm::EdDSA
    }
}

fn signer_factory(algorithm: &Algorithm, key: &EncodingKey) -> Result<Box<dyn JwtSigner>, Error> {
    if *algorithm != Algorithm::EdDSA || key.family() != AlgorithmFamily::Ed {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    let pair = Ed25519KeyPair::from_seed_unchecked(key.as_bytes()).map_err(|_| ErrorKind::InvalidEddsaKey)?;
    Ok(Box::new(Ed25519Signer(pair)))
}

struct SignatureVerifier {
    algorithm: Algorithm,
    signature: SignatureAlgorithm,
    key: DecodingKey,
}

enum SignatureAlgorithm {
    /// An algorithm whose public key is a byte string: ECDSA or Ed25519.
    Bytes(&'static dyn ring_signature::VerificationAlgorithm),
    /// An RSA algorithm, whose public key is a modulus and an exponent.
    Rsa(&'static ring_signature::RsaParameters),
}

impl Verifier<Vec<u8>> for SignatureVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let verified = match (&self.signature, self.key.kind()) {
            (SignatureAlgorithm::Bytes(algorithm), DecodingKeyKind::SecretOrDer(bytes)) => {
                UnparsedPublicKey::new(*algorithm, bytes).verify(message, signature)
            }
            (SignatureAlgorithm::Rsa(algorithm), DecodingKeyKind::RsaModulusExponent { n, e }) => {
                RsaPublicKeyComponents { n, e }.verify(algorithm, message, signature)
            }
            _ => return Err(signature::Error::new()),
        };
        verified.map_err(|_| signature::Error::new())
    }
}

impl JwtVerifier for SignatureVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

fn verifier_factory(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>, Error> {
    let signature = match algorithm {
        Algorithm::EdDSA => SignatureAlgorithm::Bytes(&ring_signature::ED25519),
        Algorithm::ES256 => SignatureAlgorithm::Bytes(&ring_signature::ECDSA_P256_SHA256_FIXED),
        Algorithm::ES384 => SignatureAlgorithm::Bytes(&ring_signature::ECDSA_P384_SHA384_FIXED),
        Algorithm::RS256 => SignatureAlgorithm::Rsa(&ring_signature::RSA_PKCS1_2048_8192_SHA256),
        Algorithm::RS384 => SignatureAlgorithm::Rsa(&ring_signature::RSA_PKCS1_2048_8192_SHA384),
        Algorithm::RS512 => SignatureAlgorithm::Rsa(&ring_signature::RSA_PKCS1_2048_8192_SHA512),
        Algorithm::PS256 => SignatureAlgorithm::Rsa(&ring_signature::RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => SignatureAlgorithm::Rsa(&ring_signature::RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => SignatureAlgorithm::Rsa(&ring_signature::RSA_PSS_2048_8192_SHA512),
        // HMAC is refused, and so is any algorithm that a later version of the library adds.
        _ => return Err(ErrorKind::InvalidAlgorithm.into()),
    };

    // A key must never be used with the algorithm of another family.
    if key.family() != algorithm.family() {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    Ok(Box::new(SignatureVerifier { algorithm: *algorithm, signature, key: key.clone() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_is_valid_for_its_own_key_only() {
        install();
        let own = make().unwrap();
        let other = make().unwrap();
        let key = encoding_key(&own.private).unwrap();
        let signature = jsonwebtoken::crypto::sign(b"message", &key, Algorithm::EdDSA).unwrap();
        let verify = |message: &[u8], public: &[u8; 32]| {
            jsonwebtoken::crypto::verify(&signature, message, &decoding_key(public), Algorithm::EdDSA).unwrap()
        };
        assert!(verify(b"message", &own.public));
        assert!(!verify(b"massage", &own.public));
        assert!(!verify(b"message", &other.public));
    }

    #[test]
    fn a_public_key_is_not_accepted_as_a_shared_secret() {
        install();
        let own = make().unwrap();
        let secret = DecodingKey::from_secret(&own.public);
        assert!(jsonwebtoken::crypto::verify("AA", b"message", &secret, Algorithm::HS256).is_err());
        assert!(jsonwebtoken::crypto::verify("AA", b"message", &secret, Algorithm::EdDSA).is_err());
        assert!(jsonwebtoken::crypto::verify("AA", b"message", &decoding_key(&own.public), Algorithm::RS256).is_err());
    }
}

//! The accepted signature algorithms: those of ring, and the variants of ECDSA that ring lacks.

use ecdsa::signature::hazmat::PrehashVerifier as _;
use ecdsa::{Signature, VerifyingKey};
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};
use webpki::ring::{ECDSA_P256_SHA256, ECDSA_P256_SHA384, ECDSA_P384_SHA256, ECDSA_P384_SHA384};

static P256_SHA512: Ecdsa = Ecdsa(alg_id::ECDSA_P256, alg_id::ECDSA_SHA512, &SHA512);
static P384_SHA512: Ecdsa = Ecdsa(alg_id::ECDSA_P384, alg_id::ECDSA_SHA512, &SHA512);
static P521_SHA256: Ecdsa = Ecdsa(alg_id::ECDSA_P521, alg_id::ECDSA_SHA256, &SHA256);
static P521_SHA384: Ecdsa = Ecdsa(alg_id::ECDSA_P521, alg_id::ECDSA_SHA384, &SHA384);
static P521_SHA512: Ecdsa = Ecdsa(alg_id::ECDSA_P521, alg_id::ECDSA_SHA512, &SHA512);

/// The signature algorithms that the TLS clients accept.
///
/// `mapping` lists the algorithms for each signature scheme of a handshake. Their order matters, because TLS 1.3 tries
/// only the first. `all` lists the algorithms that certificates may use in addition to
/// [`webpki::ALL_VERIFICATION_ALGS`].
pub(crate) static ALGORITHMS: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: &[&P256_SHA512, &P384_SHA512, &P521_SHA256, &P521_SHA384, &P521_SHA512],
    mapping: &[
        (SignatureScheme::ECDSA_NISTP256_SHA256, &[ECDSA_P256_SHA256, ECDSA_P384_SHA256, &P521_SHA256]),
        (SignatureScheme::ECDSA_NISTP384_SHA384, &[ECDSA_P384_SHA384, ECDSA_P256_SHA384, &P521_SHA384]),
        (SignatureScheme::ECDSA_NISTP521_SHA512, &[&P521_SHA512, &P256_SHA512, &P384_SHA512]),
        (SignatureScheme::ED25519, &[webpki::ring::ED25519]),
        (SignatureScheme::RSA_PSS_SHA256, &[webpki::ring::RSA_PSS_2048_8192_SHA256_LEGACY_KEY]),
        (SignatureScheme::RSA_PSS_SHA384, &[webpki::ring::RSA_PSS_2048_8192_SHA384_LEGACY_KEY]),
        (SignatureScheme::RSA_PSS_SHA512, &[webpki::ring::RSA_PSS_2048_8192_SHA512_LEGACY_KEY]),
        (SignatureScheme::RSA_PKCS1_SHA256, &[webpki::ring::RSA_PKCS1_2048_8192_SHA256]),
        (SignatureScheme::RSA_PKCS1_SHA384, &[webpki::ring::RSA_PKCS1_2048_8192_SHA384]),
        (SignatureScheme::RSA_PKCS1_SHA512, &[webpki::ring::RSA_PKCS1_2048_8192_SHA512]),
    ],
};

/// An ECDSA variant: the identifier of the curve, the identifier of the signature algorithm, and that algorithm's hash
/// function.
#[derive(Debug)]
struct Ecdsa(AlgorithmIdentifier, AlgorithmIdentifier, &'static digest::Algorithm);

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let hash = digest::digest(self.2, message);
        macro_rules! on {
            ($curve:ty) => {
                VerifyingKey::<$curve>::from_sec1_bytes(key)
                    .and_then(|key| key.verify_prehash(hash.as_ref(), &Signature::<$curve>::from_der(signature)?))
            };
        }
        let verified = match self.0 {
            alg_id::ECDSA_P256 => on!(p256::NistP256),
            alg_id::ECDSA_P384 => on!(p384::NistP384),
            _ => on!(p521::NistP521),
        };
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.1
    }
}

//! The accepted keys and signature algorithms. ring verifies the common ones, and the RustCrypto crates the others.

use std::ops::RangeInclusive;

use ecdsa::signature::hazmat::PrehashVerifier as _;
use ecdsa::{Signature, VerifyingKey};
use p256::NistP256;
use p384::NistP384;
use p521::NistP521;
use ring::signature::{self as ring_signature, UnparsedPublicKey, VerificationAlgorithm};
use rsa::{BoxedUint, Pkcs1v15Sign, Pss};
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};
use sha2::Digest as _;

use self::Hash::{Sha256, Sha384, Sha512};
use self::Scheme::{Ed25519, P256, P384, P521, RsaPkcs1, RsaPkcs1WithoutNull, RsaPss};
use crate::certificate::rsa_key;

/// Go refuses smaller keys. The upper limit bounds the cost of a signature.
const RSA_BITS: RangeInclusive<usize> = 1024..=16384;

/// `all` is for certificates, and `mapping` for handshakes. TLS 1.3 uses only the first algorithm of a scheme.
pub(crate) static ALGORITHMS: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: &[
        &Algorithm(P256, Sha256),
        &Algorithm(P256, Sha384),
        &Algorithm(P256, Sha512),
        &Algorithm(P384, Sha256),
        &Algorithm(P384, Sha384),
        &Algorithm(P384, Sha512),
        &Algorithm(P521, Sha256),
        &Algorithm(P521, Sha384),
        &Algorithm(P521, Sha512),
        &Algorithm(Ed25519, Sha512),
        &Algorithm(RsaPss, Sha256),
        &Algorithm(RsaPss, Sha384),
        &Algorithm(RsaPss, Sha512),
        &Algorithm(RsaPkcs1, Sha256),
        &Algorithm(RsaPkcs1, Sha384),
        &Algorithm(RsaPkcs1, Sha512),
        &Algorithm(RsaPkcs1WithoutNull, Sha256),
        &Algorithm(RsaPkcs1WithoutNull, Sha384),
        &Algorithm(RsaPkcs1WithoutNull, Sha512),
    ],
    mapping: &[
        (
            SignatureScheme::ECDSA_NISTP256_SHA256,
            &[&Algorithm(P256, Sha256), &Algorithm(P384, Sha256), &Algorithm(P521, Sha256)],
        ),
        (
            SignatureScheme::ECDSA_NISTP384_SHA384,
            &[&Algorithm(P384, Sha384), &Algorithm(P256, Sha384), &Algorithm(P521, Sha384)],
        ),
        (
            SignatureScheme::ECDSA_NISTP521_SHA512,
            &[&Algorithm(P521, Sha512), &Algorithm(P256, Sha512), &Algorithm(P384, Sha512)],
        ),
        (SignatureScheme::ED25519, &[&Algorithm(Ed25519, Sha512)]),
        (SignatureScheme::RSA_PSS_SHA256, &[&Algorithm(RsaPss, Sha256)]),
        (SignatureScheme::RSA_PSS_SHA384, &[&Algorithm(RsaPss, Sha384)]),
        (SignatureScheme::RSA_PSS_SHA512, &[&Algorithm(RsaPss, Sha512)]),
        (SignatureScheme::RSA_PKCS1_SHA256, &[&Algorithm(RsaPkcs1, Sha256)]),
        (SignatureScheme::RSA_PKCS1_SHA384, &[&Algorithm(RsaPkcs1, Sha384)]),
        (SignatureScheme::RSA_PKCS1_SHA512, &[&Algorithm(RsaPkcs1, Sha512)]),
    ],
};

#[derive(Debug, Clone, Copy)]
enum Scheme {
    P256,
    P384,
    P521,
    Ed25519,
    RsaPss,
    RsaPkcs1,
    /// The identifier lacks its NULL parameter, which RFC 4055 §5 tells verifiers to accept.
    RsaPkcs1WithoutNull,
}

#[derive(Debug, Clone, Copy)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Debug, Clone, Copy)]
struct Algorithm(Scheme, Hash);

impl Algorithm {
    fn in_ring(self) -> Option<&'static dyn VerificationAlgorithm> {
        Some(match (self.0, self.1) {
            (P256, Sha256) => &ring_signature::ECDSA_P256_SHA256_ASN1,
            (P256, Sha384) => &ring_signature::ECDSA_P256_SHA384_ASN1,
            (P384, Sha256) => &ring_signature::ECDSA_P384_SHA256_ASN1,
            (P384, Sha384) => &ring_signature::ECDSA_P384_SHA384_ASN1,
            (P256 | P384, Sha512) | (P521, _) => return None,
            (Ed25519, _) => &ring_signature::ED25519,
            (RsaPss, Sha256) => &ring_signature::RSA_PSS_2048_8192_SHA256,
            (RsaPss, Sha384) => &ring_signature::RSA_PSS_2048_8192_SHA384,
            (RsaPss, Sha512) => &ring_signature::RSA_PSS_2048_8192_SHA512,
            (RsaPkcs1 | RsaPkcs1WithoutNull, Sha256) => &ring_signature::RSA_PKCS1_2048_8192_SHA256,
            (RsaPkcs1 | RsaPkcs1WithoutNull, Sha384) => &ring_signature::RSA_PKCS1_2048_8192_SHA384,
            (RsaPkcs1 | RsaPkcs1WithoutNull, Sha512) => &ring_signature::RSA_PKCS1_2048_8192_SHA512,
        })
    }

    fn verify_without_ring(self, key: &[u8], message: &[u8], signature: &[u8]) -> Option<()> {
        let hash = match self.1 {
            Sha256 => sha2::Sha256::digest(message).to_vec(),
            Sha384 => sha2::Sha384::digest(message).to_vec(),
            Sha512 => sha2::Sha512::digest(message).to_vec(),
        };
        macro_rules! ecdsa {
            ($curve:ty) => {{
                let signature = Signature::<$curve>::from_der(signature).ok()?;
                VerifyingKey::<$curve>::from_sec1_bytes(key).ok()?.verify_prehash(&hash, &signature).ok()
            }};
        }
        macro_rules! rsa {
            ($padding:expr) => {
                rsa_public_key(key)?.verify($padding, &hash, signature).ok()
            };
        }
        match (self.0, self.1) {
            (P256, _) => ecdsa!(NistP256),
            (P384, _) => ecdsa!(NistP384),
            (P521, _) => ecdsa!(NistP521),
            (Ed25519, _) => None,
            (RsaPss, Sha256) => rsa!(Pss::<sha2::Sha256>::new()),
            (RsaPss, Sha384) => rsa!(Pss::<sha2::Sha384>::new()),
            (RsaPss, Sha512) => rsa!(Pss::<sha2::Sha512>::new()),
            (RsaPkcs1 | RsaPkcs1WithoutNull, Sha256) => rsa!(Pkcs1v15Sign::new::<sha2::Sha256>()),
            (RsaPkcs1 | RsaPkcs1WithoutNull, Sha384) => rsa!(Pkcs1v15Sign::new::<sha2::Sha384>()),
            (RsaPkcs1 | RsaPkcs1WithoutNull, Sha512) => rsa!(Pkcs1v15Sign::new::<sha2::Sha512>()),
        }
    }
}

fn rsa_public_key(key: &[u8]) -> Option<rsa::PublicKey> {
    let [modulus, exponent] = rsa_key(key)?.map(BoxedUint::from_be_slice_vartime);
    rsa::PublicKey::new_with_size_limits(modulus, exponent, RSA_BITS).ok()
}

impl SignatureVerificationAlgorithm for Algorithm {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let by_ring = self.in_ring().and_then(|it| UnparsedPublicKey::new(it, key).verify(message, signature).ok());
        // ring does not distinguish a wrong signature from an RSA key of a size that it does not support.
        by_ring.or_else(|| self.verify_without_ring(key, message, signature)).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            P256 => alg_id::ECDSA_P256,
            P384 => alg_id::ECDSA_P384,
            P521 => alg_id::ECDSA_P521,
            Ed25519 => alg_id::ED25519,
            RsaPss | RsaPkcs1 | RsaPkcs1WithoutNull => alg_id::RSA_ENCRYPTION,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        let only = AlgorithmIdentifier::from_slice;
        match (self.0, self.1) {
            (P256 | P384 | P521, Sha256) => alg_id::ECDSA_SHA256,
            (P256 | P384 | P521, Sha384) => alg_id::ECDSA_SHA384,
            (P256 | P384 | P521, Sha512) => alg_id::ECDSA_SHA512,
            (Ed25519, _) => alg_id::ED25519,
            (RsaPss, Sha256) => alg_id::RSA_PSS_SHA256,
            (RsaPss, Sha384) => alg_id::RSA_PSS_SHA384,
            (RsaPss, Sha512) => alg_id::RSA_PSS_SHA512,
            (RsaPkcs1, Sha256) => alg_id::RSA_PKCS1_SHA256,
            (RsaPkcs1, Sha384) => alg_id::RSA_PKCS1_SHA384,
            (RsaPkcs1, Sha512) => alg_id::RSA_PKCS1_SHA512,
            // The object identifiers 1.2.840.113549.1.1.11 to 13.
            (RsaPkcs1WithoutNull, Sha256) => only(b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0b"),
            (RsaPkcs1WithoutNull, Sha384) => only(b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0c"),
            (RsaPkcs1WithoutNull, Sha512) => only(b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0d"),
        }
    }
}

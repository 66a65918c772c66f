//! Limits the verification of one server's certificate chain to a few milliseconds. With only webpki's own limits (100
//! signatures, 200,000 steps), a hostile server could block a thread for seconds. That thread also serves pulls.

use std::sync::atomic::{AtomicUsize, Ordering};

use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};
use webpki::{Error, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage};

/// The maximum work for verifying one certificate chain, in steps. Each certificate that webpki visits costs one step,
/// and each signature check costs two. The longest chain that webpki accepts takes 21 steps.
const STEPS_MAX: usize = 22;

/// Counts the work of verifying one certificate chain, so that it can be limited to `STEPS_MAX`. webpki has no
/// parameter for such a limit. The work is therefore counted in two callbacks that webpki calls: the check of a
/// certificate's extended key usage, and the check of a signature.
#[derive(Debug, Default)]
pub(crate) struct Budget(AtomicUsize);

impl Budget {
    fn take(&self, steps: usize) -> bool {
        self.0.fetch_add(steps, Ordering::Relaxed) + steps <= STEPS_MAX
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.0.load(Ordering::Relaxed) > STEPS_MAX
    }
}

impl ExtendedKeyUsageValidator for Budget {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), Error> {
        if self.take(1) {
            KeyUsage::server_auth().validate(purposes)
        } else {
            Err(Error::MaximumPathBuildCallsExceeded)
        }
    }
}

/// Wraps a signature algorithm and counts its checks against the work budget of one certificate chain. Once the budget
/// is used up, every signature is refused.
#[derive(Debug)]
pub(crate) struct Budgeted<'a>(pub(crate) &'a dyn SignatureVerificationAlgorithm, pub(crate) &'a Budget);

impl SignatureVerificationAlgorithm for Budgeted<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        if self.1.take(2) { self.0.verify_signature(key, message, signature) } else { Err(InvalidSignature) }
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}

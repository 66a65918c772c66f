//! Limits the work of webpki for one server to milliseconds. Its own limits (100 signatures, 200,000 steps) allow seconds, on a
//! thread that also serves pulls.

use std::sync::atomic::{AtomicUsize, Ordering};

use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};
use webpki::{Error, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage};

/// Each certificate that the search visits is a step, and each signature two. The longest chain that webpki accepts takes 21.
const STEPS_MAX: usize = 22;

/// Counts steps through the two hooks that webpki calls for them.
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

/// An algorithm that refuses every signature once the budget is used up.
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

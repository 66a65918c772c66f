//! When X.509 certificates expire.

use rustls_pki_types::CertificateDer;
use x509_cert::der::Decode as _;

use crate::time::Timestamp;

/// When a certificate expires. `None` if it is no X.509 certificate.
pub fn expiry(certificate: &CertificateDer<'_>) -> Option<Timestamp> {
    let certificate = x509_cert::Certificate::from_der(certificate).ok()?;
    Some(Timestamp::default().after(certificate.tbs_certificate().validity().not_after.to_unix_duration()))
}

/// The earliest time at which one of these certificates expires. Skips those whose validity cannot be read.
pub fn first_expiry(certificates: &[CertificateDer<'_>]) -> Option<Timestamp> {
    certificates.iter().filter_map(expiry).min()
}

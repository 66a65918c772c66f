//! Creates a certificate authority and certificates signed by it, without reading or writing files.
//!
//! The authority's name and key identifier are derived from its private key. The key alone is therefore enough to sign
//! certificates, and two authorities never have the same name.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SerialNumber,
};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image::digest::encode_hex;
use roadstead_proto::limits;
use roadstead_rpc::ProcessRole;

#[derive(Debug, thiserror::Error)]
pub(crate) enum AuthorityError {
    #[error("the CA's private key is invalid")]
    Key(#[source] rcgen::Error),
    #[error("cannot create the certificate")]
    Create(#[from] rcgen::Error),
    #[error("the operating system's random number generator failed: {0}")]
    Random(String),
}

/// Validity period of a certificate.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Validity {
    /// The start of the validity, as time since the Unix epoch.
    pub(crate) from: Duration,
    /// How long the certificate is valid, counted from `from`.
    pub(crate) valid: Duration,
}

impl Validity {
    pub(crate) fn from_now(valid: Duration) -> Self {
        Self { from: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(), valid }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Subject {
    /// The roles (node, gateway, admin) in which the holder of the certificate may act in the cluster.
    pub(crate) roles: Vec<ProcessRole>,
    pub(crate) name: String,
    pub(crate) validity: Validity,
}

/// A certificate and its key, in PEM.
#[derive(Debug)]
pub(crate) struct Issued {
    pub(crate) certificate: String,
    pub(crate) key: Secret,
}

pub(crate) struct Authority {
    key: KeyPair,
}

impl Authority {
    /// Creates a certificate authority with a newly generated private key.
    pub(crate) fn new() -> Result<Self, AuthorityError> {
        Ok(Self { key: KeyPair::generate()? })
    }

    /// Loads a certificate authority from its private key, in PEM.
    pub(crate) fn from_key(key: &Secret) -> Result<Self, AuthorityError> {
        KeyPair::from_pem(key.expose()).map(|key| Self { key }).map_err(AuthorityError::Key)
    }

    /// The private key, in PEM.
    pub(crate) fn key(&self) -> Secret {
        Secret::new(self.key.serialize_pem())
    }

    fn params(&self) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];

        let identifier = params.key_identifier(&self.key);
        let identifier = encode_hex(&identifier[..identifier.len().min(6)]);
        params.distinguished_name = distinguished_name(&format!("Roadstead authority {identifier}"));
        params
    }

    /// The self-signed certificate that all processes trust, in PEM.
    pub(crate) fn certificate(&self, validity: Validity) -> Result<String, AuthorityError> {
        let mut params = self.params();
        set_validity(&mut params, validity);
        params.serial_number = Some(serial()?);
        Ok(params.self_signed(&self.key)?.pem())
    }

    /// Generates a key and signs a certificate for it.
    pub(crate) fn issue(&self, subject: &Subject) -> Result<Issued, AuthorityError> {
        let key = KeyPair::generate()?;
        let hosts: Vec<String> = subject.roles.iter().map(|role| role.host().to_owned()).collect();
        let mut params = CertificateParams::new(hosts)?;
        params.distinguished_name = distinguished_name(&subject.name);
        // The certificate is valid for both ends of a TLS connection, because the processes of a cluster both accept
        // and open connections.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, subject.validity);
        params.serial_number = Some(serial()?);

        let issuer = self.params();
        let certificate = params.signed_by(&key, &Issuer::from_params(&issuer, &self.key))?;
        Ok(Issued { certificate: certificate.pem(), key: Secret::new(key.serialize_pem()) })
    }
}

fn distinguished_name(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

fn set_validity(params: &mut CertificateParams, Validity { from, valid }: Validity) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + from.saturating_sub(limits::WRONG_CLOCK_MARGIN);
    params.not_after = epoch + from + valid;
}

/// A random, positive serial number of fixed length.
fn serial() -> Result<SerialNumber, AuthorityError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| AuthorityError::Random(error.to_string()))?;
    bytes[0] = bytes[0] & 0x7f | 0x40;
    Ok(SerialNumber::from_slice(&bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::tls::verify;

    const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

    fn now() -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap()
    }

    fn issued(authority: &Authority, from: Duration, valid: Duration) -> String {
        let subject =
            Subject { roles: vec![ProcessRole::Node], name: "node-1".to_owned(), validity: Validity { from, valid } };
        authority.issue(&subject).unwrap().certificate
    }

    #[test]
    fn a_certificate_proves_its_role_under_its_authority_until_it_expires() {
        let trusted = Authority::new().unwrap();
        let other = Authority::new().unwrap();
        let roots = trusted.certificate(Validity { from: now(), valid: YEAR }).unwrap();
        let certificate = issued(&trusted, now(), YEAR);
        assert_eq!(verify(&roots, &certificate, ProcessRole::Node), Ok(()));
        let error = verify(&roots, &certificate, ProcessRole::Admin).unwrap_err();
        assert!(error.contains("not valid for name"), "{error}");
        let error = verify(&roots, &issued(&other, now(), YEAR), ProcessRole::Node).unwrap_err();
        assert!(error.contains("was not signed by the CA"), "{error}");
        let error = verify(&roots, &issued(&trusted, now() - YEAR, YEAR / 2), ProcessRole::Node).unwrap_err();
        assert!(error.contains("expired"), "{error}");
        // The key alone defines the authority.
        let restored = Authority::from_key(&trusted.key()).unwrap();
        assert_eq!(verify(&roots, &issued(&restored, now(), YEAR), ProcessRole::Node), Ok(()));
        // Both authorities are trusted while one replaces the other.
        let both = roots + &other.certificate(Validity { from: now(), valid: YEAR }).unwrap();
        assert_eq!(verify(&both, &issued(&other, now(), YEAR), ProcessRole::Node), Ok(()));
    }

    #[test]
    fn serials_are_random() {
        let serials: std::collections::HashSet<_> = (0..8).map(|_| serial().unwrap().to_bytes()).collect();
        assert_eq!(serials.len(), 8);
        assert!(serials.iter().all(|serial| serial.len() == 16 && serial[0] < 0x80));
    }
}

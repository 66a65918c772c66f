//! Verifies the certificate of a server, and its signature in the handshake.
//!
//! Chains to the authorities of the system are checked by webpki, which implements the rules for public authorities.
//! Private certificates often break those rules, and webpki has no settings for that. So chains to configured authorities
//! are checked by [`chain`].

use std::sync::LazyLock;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerMisbehaved, RootCertStore, SignatureScheme};

use crate::certificate::Certificate;
use crate::chain;
use crate::pem::Certificates;
use crate::signatures::ALGORITHMS;

/// Read once, and shared by all clients.
static SYSTEM: LazyLock<SystemAuthorities> = LazyLock::new(SystemAuthorities::read);

struct SystemAuthorities {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

impl SystemAuthorities {
    fn read() -> Self {
        let found = rustls_native_certs::load_native_certs();
        if found.certs.is_empty() {
            tracing::warn!(
                errors = ?found.errors,
                "the system has no certificate authorities, so public servers are not trusted: install ca-certificates, or \
                 set SSL_CERT_FILE"
            );
        }
        let mut roots = RootCertStore::empty();
        // webpki would let the installed certificate of one server sign for all others.
        let may_sign = |der: &&CertificateDer<'_>| Certificate::parse(der).is_none_or(|parsed| parsed.may_sign());
        roots.add_parsable_certificates(found.certs.iter().filter(may_sign).cloned());
        Self { certificates: found.certs, roots }
    }

    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(&leaf, &self.roots, intermediates, now, ALGORITHMS.all)?;
        verify_server_name(&leaf, host)
    }
}

#[derive(Debug)]
pub(crate) struct Verifier {
    configured: Vec<CertificateDer<'static>>,
}

impl Verifier {
    pub(crate) fn new<'a>(authorities: impl IntoIterator<Item = &'a Certificates>) -> Self {
        // Keeps the reading of files out of the first handshake.
        LazyLock::force(&SYSTEM);
        Self { configured: authorities.into_iter().flat_map(Certificates::iter).cloned().collect() }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if SYSTEM.verify(leaf, intermediates, host, now).is_err() {
            // Operators also install the self-signed certificate of a server as an authority of the system.
            let is_installed = SYSTEM.certificates.contains(leaf);
            let authorities = if is_installed { std::slice::from_ref(leaf) } else { &self.configured };
            chain::verify(leaf, intermediates, authorities, host, now)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = Certificate::parse(leaf).ok_or(CertificateError::BadEncoding)?;
        let offered = ALGORITHMS.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let (_, algorithms) = offered.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        let algorithm = algorithms.iter().find(|algorithm| *algorithm.public_key_alg_id() == *leaf.key_algorithm);
        let is_valid = algorithm.is_some_and(|it| it.verify_signature(leaf.key, message, signed.signature()).is_ok());
        if is_valid { Ok(HandshakeSignatureValid::assertion()) } else { Err(CertificateError::BadSignature.into()) }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = Certificate::parse(leaf).ok_or(CertificateError::BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &leaf.key_info.into(), signed, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

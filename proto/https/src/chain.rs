//! Whether the certificate of a server leads to a configured authority, by the rules of Go's `crypto/x509`.
//!
//! Unlike webpki, these rules let a server present a certificate that is marked as an authority, or one that is itself
//! configured. They also require of a configured authority that it is valid and may sign.

use std::fmt::Display;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, Error, OtherError};

use crate::certificate::{Certificate, Name};
use crate::names::are_allowed;
use crate::signatures::ALGORITHMS;

/// Most issuers that are tried for one server. Each costs a signature check, and the server chooses them.
const ISSUERS_MAX: usize = 32;
/// Most names of a certificate that an error lists.
const LISTED_NAMES_MAX: usize = 20;

/// Why a certificate of a chain is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Defect {
    #[error("has expired: renew it")]
    Expired,
    #[error("is not valid yet: check the clocks of this machine and of its issuer")]
    NotValidYet,
    #[error("has a critical extension that is not supported: issue it without that extension")]
    UnknownCriticalExtension,
    #[error("is not for servers: issue it with extendedKeyUsage=serverAuth")]
    NotForServers,
    #[error("may not sign certificates: issue it with basicConstraints=CA:TRUE and keyUsage=keyCertSign")]
    MayNotSign,
    #[error("allows fewer intermediate certificates than the chain has: see its pathlen")]
    PathTooLong,
    #[error("may not sign for all names of the server's certificate: see its nameConstraints")]
    NameNotAllowed,
    #[error(
        "signs with an algorithm that is not supported: use RSA, ECDSA (P-256, P-384, P-521) or Ed25519 with SHA-256, SHA-384 \
         or SHA-512, or configure the server's own certificate as its authority"
    )]
    UnsupportedAlgorithm,
}

impl Defect {
    fn of_server(self) -> Error {
        invalid(format_args!("the certificate of the server {self}"))
    }

    fn of_issuer(self) -> Error {
        invalid(format_args!("the certificate of an authority in the chain {self}"))
    }
}

/// `CertificateError::Other` would print the debug form of the reason.
fn invalid(reason: impl Display) -> Error {
    let error: Box<dyn std::error::Error + Send + Sync> = format!("invalid peer certificate: {reason}").into();
    Error::Other(OtherError(Arc::from(error)))
}

pub(crate) fn verify(
    leaf_der: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    authorities: &[CertificateDer<'_>],
    host: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), Error> {
    let leaf = Certificate::parse(leaf_der).ok_or(CertificateError::BadEncoding)?;
    check_alone(&leaf, now).map_err(Defect::of_server)?;
    let Some(name) = Name::of_host(host).filter(|host| leaf.names().iter().any(|name| name.covers(*host))) else {
        let presented = leaf.names().iter().take(LISTED_NAMES_MAX).map(Name::to_string).collect();
        return Err(CertificateError::NotValidForNameContext { expected: host.to_owned(), presented }.into());
    };
    if authorities.contains(leaf_der) {
        return Ok(());
    }
    let search = Search {
        authorities: authorities.iter().filter_map(|der| Certificate::parse(der)).collect(),
        intermediates: intermediates.iter().filter_map(|der| Certificate::parse(der)).collect(),
        // The host is included because a wildcard can cover an excluded name.
        names: leaf.names().iter().copied().chain([name]).collect(),
        now,
    };
    search.complete(&[&leaf], &mut 0)
}

/// The rules for every certificate of a chain.
fn check_alone(certificate: &Certificate<'_>, now: UnixTime) -> Result<(), Defect> {
    match &certificate.extensions {
        _ if now.as_secs() > certificate.not_after.as_secs() => Err(Defect::Expired),
        _ if now.as_secs() < certificate.not_before.as_secs() => Err(Defect::NotValidYet),
        Some(extensions) if extensions.has_unknown_critical => Err(Defect::UnknownCriticalExtension),
        Some(extensions) if extensions.forbids_servers => Err(Defect::NotForServers),
        _ => Ok(()),
    }
}

/// A depth-first search for a chain.
struct Search<'a> {
    authorities: Vec<Certificate<'a>>,
    intermediates: Vec<Certificate<'a>>,
    names: Vec<Name<'a>>,
    now: UnixTime,
}

impl<'a> Search<'a> {
    /// Continues `path`, which begins with the certificate of the server, to an authority. Returns the first defect otherwise.
    fn complete(&self, path: &[&Certificate<'a>], tried: &mut usize) -> Result<(), Error> {
        let unknown_issuer = Error::from(CertificateError::UnknownIssuer);
        let last = path.last().expect("a path begins with the certificate of the server");
        let authorities = self.authorities.iter().map(|issuer| (issuer, true));
        let intermediates = self.intermediates.iter().map(|issuer| (issuer, false));
        let mut first_defect = None;
        for (issuer, is_configured) in authorities.chain(intermediates) {
            if issuer.subject != last.issuer || path.iter().any(|used| used.signed_part == issuer.signed_part) {
                continue;
            }
            *tried += 1;
            if *tried > ISSUERS_MAX {
                break;
            }
            let result = match has_signed(issuer, last) {
                Ok(false) => continue,
                Ok(true) => self.check_issuer(issuer, is_configured, path.len() - 1),
                Err(defect) => Err(defect),
            };
            let error = match result {
                Ok(()) if is_configured => return Ok(()),
                Ok(()) => match self.complete(&[path, &[issuer]].concat(), tried) {
                    Ok(()) => return Ok(()),
                    Err(error) => error,
                },
                Err(defect) => defect.of_issuer(),
            };
            if error != unknown_issuer {
                first_defect.get_or_insert(error);
            }
        }
        Err(first_defect.unwrap_or(unknown_issuer))
    }

    fn check_issuer(&self, issuer: &Certificate<'_>, is_configured: bool, intermediates: usize) -> Result<(), Defect> {
        check_alone(issuer, self.now)?;
        match &issuer.extensions {
            // Version 1 cannot say that it is an authority. Only the operator can.
            None if is_configured => Ok(()),
            None => Err(Defect::MayNotSign),
            Some(_) if !issuer.may_sign() => Err(Defect::MayNotSign),
            Some(it) if it.path_length.is_some_and(|most| intermediates > most as usize) => Err(Defect::PathTooLong),
            Some(it) if !are_allowed(&self.names, it) => Err(Defect::NameNotAllowed),
            Some(_) => Ok(()),
        }
    }
}

fn has_signed(issuer: &Certificate<'_>, certificate: &Certificate<'_>) -> Result<bool, Defect> {
    let algorithm = ALGORITHMS.all.iter().find(|algorithm| {
        *algorithm.public_key_alg_id() == *issuer.key_algorithm
            && *algorithm.signature_alg_id() == *certificate.signature_algorithm
    });
    let algorithm = algorithm.ok_or(Defect::UnsupportedAlgorithm)?;
    Ok(algorithm.verify_signature(issuer.key, certificate.signed_part, certificate.signature).is_ok())
}

#[cfg(test)]
#[path = "chain_tests.rs"]
mod tests;

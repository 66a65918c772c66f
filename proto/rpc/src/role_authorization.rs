//! Refuses a call unless the certificate of its client has one of the roles that the service names.

use rustls_pki_types::{DnsName, ServerName};
use tonic::{Request, Status};
use webpki::EndEntityCert;

use crate::connection::PeerCertificate;
use crate::identity::{Identity, ProcessRole};

/// Authorises calls by the role in the client's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guard {
    requires_certificate: bool,
}

impl Guard {
    /// Checks clients only if this process has an identity. Without one there is no TLS, and nothing to check.
    pub fn of(identity: Option<&Identity>) -> Self {
        Self { requires_certificate: identity.is_some() }
    }

    /// Accepts a call if its client proves one of `roles`.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`, with the required roles.
    pub fn admit<T>(self, request: &Request<T>, roles: &[ProcessRole]) -> Result<(), Status> {
        if !self.requires_certificate {
            return Ok(());
        }
        let certificate = request.extensions().get::<PeerCertificate>().and_then(|certificate| certificate.0.as_ref());
        let admitted = certificate.is_some_and(|certificate| {
            EndEntityCert::try_from(certificate)
                .is_ok_and(|certificate| roles.iter().any(|role| proves(&certificate, *role)))
        });
        if admitted {
            return Ok(());
        }
        let required: Vec<_> = roles.iter().map(|role| role.name()).collect();
        Err(Status::permission_denied(format!(
            "this call requires a client certificate of a {}",
            required.join(" or ")
        )))
    }
}

fn proves(certificate: &EndEntityCert<'_>, role: ProcessRole) -> bool {
    DnsName::try_from(role.host())
        .is_ok_and(|name| certificate.verify_is_valid_for_subject_name(&ServerName::DnsName(name)).is_ok())
}

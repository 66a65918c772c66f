//! Which calls the role in a certificate allows.

use rustls_pki_types::{DnsName, ServerName};
use tonic::{Request, Status};
use webpki::EndEntityCert;

use crate::connection::PeerCertificate;
use crate::identity::{Identity, ProcessRole};

/// What a call is for.
#[derive(Debug, Clone, Copy)]
pub enum CallKind {
    /// Changes of the members.
    Administration,
    /// The status of a node.
    Status,
    /// A snapshot of the metadata. Gateways write the backups.
    Snapshot,
    /// Reads, writes and watches of the metadata, sessions and leases.
    Metadata,
    /// Replication and elections.
    Raft,
    /// Following the download of another gateway.
    Download,
}

impl CallKind {
    fn allowed_roles(self) -> &'static [ProcessRole] {
        use ProcessRole::{Admin, Gateway, Node};
        match self {
            Self::Administration => &[Admin, Node],
            Self::Status | Self::Snapshot => &[Admin, Node, Gateway],
            Self::Metadata | Self::Download => &[Gateway],
            Self::Raft => &[Node],
        }
    }
}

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

    /// Accepts a call if its client proves a role that may make it.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`, with the required roles.
    pub fn admit<T>(self, request: &Request<T>, call: CallKind) -> Result<(), Status> {
        if !self.requires_certificate {
            return Ok(());
        }
        let roles = call.allowed_roles();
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

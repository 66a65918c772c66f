//! Authorises gRPC calls by the role (node, gateway or admin) in the client's certificate.

use rustls_pki_types::{DnsName, ServerName};
use tonic::{Request, Status};
use webpki::EndEntityCert;

use crate::connection::PeerCertificate;
use crate::identity::{Identity, ProcessRole};

/// The category of a gRPC call, which determines the roles that may make it.
#[derive(Debug, Clone, Copy)]
pub enum CallKind {
    /// Changes of the raft group's membership, and discarding the stored secrets.
    Administration,
    /// The status of a node.
    Status,
    /// Reading a snapshot of the metadata. Gateways may do this, because they write the backups.
    Snapshot,
    /// Reading, writing and watching the metadata. This includes the liveness sessions and download leases of gateways.
    Metadata,
    /// Replication and elections.
    Raft,
    /// Streaming a blob from another gateway that is downloading it.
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
pub struct RoleGuard {
    requires_certificate: bool,
}

impl RoleGuard {
    /// Creates a guard that checks clients only if this process has TLS certificates (`identity`). Without TLS, there
    /// is no client certificate to check.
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
        if let Some(PeerCertificate(Some(certificate))) = request.extensions().get::<PeerCertificate>()
            && let Ok(certificate) = EndEntityCert::try_from(certificate)
            && roles.iter().any(|role| proves(&certificate, *role))
        {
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

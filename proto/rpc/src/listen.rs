//! Incoming connections: server settings, and authorisation by role.

use std::io;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use roadstead_proto::limits;
use rustls_pki_types::{DnsName, ServerName};
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic::{Request, Status};
use webpki::EndEntityCert;

use crate::connection::{Connection, PeerCertificate, PeerConnection};
use crate::handshake;
use crate::identity::{Identity, ProcessRole};

/// How many calls a client may cancel before a busy server has processed them. If it cancels more, the connection is closed. The
/// default of 20 is too low: a gateway exceeds it as soon as a node is slow.
const RPC_CANCELLED_CALLS_MAX: usize = 10_000;

/// A server with the common settings. Its connections come from [`accept`].
pub fn server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(limits::RPC_PING_EVERY))
        .http2_keepalive_timeout(Some(limits::RPC_PING_TIMEOUT))
        .http2_max_pending_accept_reset_streams(Some(RPC_CANCELLED_CALLS_MAX))
        .initial_stream_window_size(limits::RPC_STREAM_WINDOW)
        .initial_connection_window_size(limits::RPC_CONNECTION_WINDOW)
}

/// Accepts connections: by mutual TLS if there is an `identity`, otherwise in plain text. Cancelling `close` closes all connections.
pub fn accept<IO: Connection>(
    incoming: impl Stream<Item = io::Result<IO>> + Send + 'static,
    identity: Option<Identity>,
    close: CancellationToken,
) -> BoxStream<'static, io::Result<PeerConnection>> {
    match identity {
        Some(identity) => handshake::accept(incoming, identity, close),
        None => incoming
            .map_ok(move |stream| PeerConnection::new(Box::new(stream), None, close.clone().cancelled_owned()))
            .boxed(),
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

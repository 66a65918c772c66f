//! TLS of a port: the offered protocols, the accepted clients and the negotiated result.

use std::io;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::Protocol;
use super::authority::Authority;
use super::faults::wire::Wire;
use super::requests::route::Origin;

/// The TLS settings of an upstream, for both of its ports.
#[derive(Clone, Debug)]
pub struct Tls {
    /// The authority that signs the server's certificate.
    pub authority: Arc<Authority>,
    /// The offered versions of HTTP, in order of preference.
    pub protocols: Vec<Protocol>,
    /// The authority whose client certificates the registry requires. The redirect origin then requests a certificate
    /// too, accepts clients without one, and counts those that present one.
    pub clients: Option<Arc<Authority>>,
    /// Host names of the server besides `localhost`.
    pub names: Vec<String>,
}

impl Tls {
    /// TLS with a certificate of this authority, HTTP/2 and HTTP/1.1, and no client certificates.
    pub fn new(authority: Arc<Authority>) -> Self {
        Self { authority, protocols: vec![Protocol::Http2, Protocol::Http1], clients: None, names: Vec::new() }
    }

    pub(super) fn acceptor(&self, origin: Origin) -> io::Result<TlsAcceptor> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let builder = builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
        let builder = match &self.clients {
            None => builder.with_no_client_auth(),
            Some(authority) => {
                let mut roots = RootCertStore::empty();
                roots.add(authority.der()).map_err(io::Error::other)?;
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
                let verifier = if origin == Origin::Cdn { verifier.allow_unauthenticated() } else { verifier };
                builder.with_client_cert_verifier(verifier.build().map_err(io::Error::other)?)
            }
        };
        let signed = self.authority.server(&self.names).map_err(io::Error::other)?;
        let certificate = CertificateDer::from_pem_slice(signed.certificate.as_bytes()).map_err(io::Error::other)?;
        let key = PrivateKeyDer::from_pem_slice(signed.key.as_bytes()).map_err(io::Error::other)?;
        let mut config = builder.with_single_cert(vec![certificate], key).map_err(io::Error::other)?;
        config.alpn_protocols = self.protocols.iter().map(|protocol| protocol.alpn().to_vec()).collect();
        Ok(TlsAcceptor::from(Arc::new(config)))
    }
}

/// The result of the TLS handshake.
pub(super) struct Negotiated {
    pub(super) protocol: Protocol,
    pub(super) client_certificate: bool,
}

pub(super) fn negotiated(stream: &TlsStream<Wire>) -> Negotiated {
    let (_, session) = stream.get_ref();
    let http2 = session.alpn_protocol() == Some(Protocol::Http2.alpn());
    Negotiated {
        protocol: if http2 { Protocol::Http2 } else { Protocol::Http1 },
        client_certificate: session.peer_certificates().is_some(),
    }
}

//! A connection between two processes of the cluster. It can be aborted at shutdown, or when a certificate becomes
//! invalid.

use std::any::Any;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// A connection over any transport. [`Any`] allows access to the concrete type, for options that only TCP has.
pub trait Connection: AsyncRead + AsyncWrite + Any + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Any + Send + Unpin> Connection for T {}

/// A connection over TLS or in plain text.
pub struct PeerConnection {
    stream: Box<dyn Connection>,
    certificate: PeerCertificate,
    /// The connection fails as soon as this future completes. `None` once it has completed.
    end: Option<BoxFuture<'static, ()>>,
}

/// The verified certificate of the other side, or `None` without TLS. A server finds it in the extensions of every
/// request.
#[derive(Debug, Clone)]
pub struct PeerCertificate(pub(super) Option<CertificateDer<'static>>);

impl PeerConnection {
    pub(super) fn new(
        stream: Box<dyn Connection>,
        certificate: Option<CertificateDer<'static>>,
        end: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        Self { stream, certificate: PeerCertificate(certificate), end: Some(Box::pin(end)) }
    }

    /// Returns an error once the `end` future has completed, which aborts the connection. Both reads and writes call
    /// this method. A check on reads alone is not enough, because HTTP/2 stops reading while its writes are blocked.
    fn check_end(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.end.as_mut().is_some_and(|end| end.as_mut().poll(cx).is_pending()) {
            return Ok(());
        }

        self.end = None;
        Err(io::ErrorKind::ConnectionAborted.into())
    }
}

impl Connected for PeerConnection {
    type ConnectInfo = PeerCertificate;

    fn connect_info(&self) -> PeerCertificate {
        self.certificate.clone()
    }
}

impl AsyncRead for PeerConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check_end(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for PeerConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check_end(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_end(cx)?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

//! Adapters between the real code and turmoil's network: streams for gRPC, a listener for the gateway, and outgoing
//! connections.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::Stream;
use roadstead_base::http_server::Listener;
use roadstead_rpc::{Connect, Connection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

/// A connection of a client to a gateway.
pub(crate) struct Accepted<S> {
    pub(crate) stream: S,
    /// Whether one byte of each large write is corrupted.
    pub(crate) corrupts: bool,
}

impl<S: AsyncRead + Unpin> AsyncRead for Accepted<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Accepted<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.corrupts && buf.len() > 4096 {
            let mut wrong = buf.to_vec();
            wrong[buf.len() / 2] ^= 1;
            return Pin::new(&mut self.stream).poll_write(cx, &wrong);
        }
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// All connections to `port` of this host.
pub(crate) async fn incoming(port: u16) -> io::Result<impl Stream<Item = io::Result<TcpStream>> + Send + 'static> {
    let listener = TcpListener::bind(("0.0.0.0", port)).await?;
    Ok(futures::stream::unfold(listener, |listener| async {
        let accepted = listener.accept().await.map(|(stream, _)| stream);
        Some((accepted, listener))
    }))
}

/// A listener of this host, for the gateway.
pub(crate) struct GatewayListener {
    listener: TcpListener,
    corrupts: bool,
}

impl GatewayListener {
    pub(crate) async fn on(port: u16, corrupts: bool) -> io::Result<Self> {
        Ok(Self { listener: TcpListener::bind(("0.0.0.0", port)).await?, corrupts })
    }
}

#[async_trait::async_trait]
impl Listener for GatewayListener {
    async fn accept(&mut self) -> io::Result<(Box<dyn Connection>, SocketAddr)> {
        let (stream, peer) = self.listener.accept().await?;
        Ok((Box::new(Accepted { stream, corrupts: self.corrupts }), peer))
    }
}

/// Opens connections from this host.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Network;

#[async_trait::async_trait]
impl Connect for Network {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let (host, port) = address.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
        let port = port.parse().map_err(|_| io::ErrorKind::InvalidInput)?;
        let stream = TcpStream::connect((host, port)).await?;
        Ok(Box::new(stream))
    }
}

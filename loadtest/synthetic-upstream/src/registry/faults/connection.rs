//! The TCP connection below the HTTP server. Injected faults close or reset it to cut off a response.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::pace::Pacer;

const OPEN: u8 = 0;
const CLOSE_WHEN_FLUSHED: u8 = 1;
const RESET_WHEN_FLUSHED: u8 = 2;
const RESET_NOW: u8 = 3;

/// The state that all answers of one connection share.
#[derive(Debug, Default)]
pub(crate) struct ServerConnection {
    end: AtomicU8,
    pub(crate) pacer: Pacer,
}

impl ServerConnection {
    /// Closes the connection cleanly once all bytes written so far are flushed.
    pub(crate) fn close(&self) {
        self.end.store(CLOSE_WHEN_FLUSHED, Ordering::Release);
    }

    /// Resets the connection once all bytes written so far are flushed.
    pub(crate) fn reset(&self) {
        self.end.store(RESET_WHEN_FLUSHED, Ordering::Release);
    }

    /// Resets the connection without sending any more bytes.
    pub(crate) fn reset_now(&self) {
        self.end.store(RESET_NOW, Ordering::Release);
    }

    pub(crate) fn is_open(&self) -> bool {
        self.end() == OPEN
    }

    fn end(&self) -> u8 {
        self.end.load(Ordering::Acquire)
    }
}

/// A TCP stream that an injected fault can close or reset through its [`ServerConnection`].
///
/// The HTTP server flushes the stream below it only when its own buffer is empty. A flush therefore means that all
/// bytes of an answer have been handed to the kernel.
#[derive(Debug)]
pub(crate) struct Wire {
    stream: TcpStream,
    connection: Arc<ServerConnection>,
}

impl Wire {
    pub(crate) fn new(stream: TcpStream, connection: Arc<ServerConnection>) -> Self {
        Self { stream, connection }
    }

    fn stream(self: Pin<&mut Self>) -> Pin<&mut TcpStream> {
        Pin::new(&mut self.get_mut().stream)
    }

    fn refuse_when_reset(&self) -> io::Result<()> {
        if self.connection.end() == RESET_NOW { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) }
    }
}

impl AsyncRead for Wire {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_read(cx, buf)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.refuse_when_reset()?;
        self.stream().poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.refuse_when_reset()?;
        self.stream().poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.connection.is_open() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        self.stream().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(cx)
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        // With a linger time of zero, closing sends a reset. This fails only if the stream is closed already.
        if matches!(self.connection.end(), RESET_WHEN_FLUSHED | RESET_NOW) {
            let _ = self.stream.set_zero_linger();
        }
    }
}

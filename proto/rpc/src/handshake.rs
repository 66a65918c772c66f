//! The TLS handshakes of a listener. They run beside each other, and never delay a connection that has finished its own.

use std::any::Any;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use tokio::net::TcpStream;
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::connection::{Connection, PeerConnection};
use crate::identity::Identity;
use crate::unidentified_connections::{self, ClientNetwork};

/// Longest TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a connection could not be accepted. The usual cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

struct Handshakes {
    identity: Identity,
    close: CancellationToken,
    running: JoinSet<Option<PeerConnection>>,
    /// The running ones, and some that have ended, from the oldest to the newest.
    begun: Vec<(ClientNetwork, AbortHandle)>,
}

/// The connections that have finished their handshake. Those that fail are dropped; the client reports the reason.
pub(super) fn accept<IO: Connection>(
    incoming: impl Stream<Item = io::Result<IO>> + Send + 'static,
    identity: Identity,
    close: CancellationToken,
) -> BoxStream<'static, io::Result<PeerConnection>> {
    let handshakes = Handshakes { identity, close, running: JoinSet::new(), begun: Vec::new() };
    let next = |(mut incoming, mut handshakes): (BoxStream<'static, io::Result<IO>>, Handshakes)| async move {
        loop {
            tokio::select! {
                Some(ended) = handshakes.running.join_next() => {
                    if let Ok(Some(connection)) = ended {
                        return Some((Ok(connection), (incoming, handshakes)));
                    }
                }
                Some(accepted) = incoming.next() => match accepted {
                    Ok(stream) => handshakes.begin(Box::new(stream)),
                    Err(error) if is_of_one_connection(&error) => {}
                    Err(_) => {
                        handshakes.make_room(handshakes.running.len());
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
                else => return None,
            }
        }
    };
    futures::stream::unfold((incoming.fuse().boxed(), handshakes), next).boxed()
}

impl Handshakes {
    fn begin(&mut self, stream: Box<dyn Connection>) {
        if self.begun.len() >= unidentified_connections::most() {
            self.make_room(unidentified_connections::most());
        }
        let client = address_of(&stream).unwrap_or(Ipv4Addr::UNSPECIFIED.into()).into();
        let identity = self.identity.clone();
        let close = self.close.clone();
        let handshake = self.running.spawn(async move {
            tokio::time::timeout(HANDSHAKE_TIMEOUT, identity.accept(stream, close)).await.ok()?.ok()
        });
        self.begun.push((client, handshake));
    }

    /// Ends handshakes until three quarters of `most` run. A quarter at a time, so that a flood does not cause a search for each
    /// connection.
    fn make_room(&mut self, most: usize) {
        self.begun.retain(|(_, handshake)| !handshake.is_finished());
        let surplus = unidentified_connections::remove_surplus(&mut self.begun, most - most / 4, |(client, _)| *client);
        surplus.iter().for_each(|(_, handshake)| handshake.abort());
    }
}

/// Whether a connection failed before it was accepted. The next one can be accepted at once.
fn is_of_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

fn address_of(stream: &dyn Any) -> Option<IpAddr> {
    match stream.downcast_ref::<Box<dyn Connection>>() {
        Some(boxed) => address_of(&**boxed),
        None => stream.downcast_ref::<TcpStream>()?.peer_addr().ok().map(|address| address.ip()),
    }
}

//! Runs the TLS handshakes of a listener concurrently, so that a slow handshake never delays another connection.

use std::any::Any;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use roadstead_proto::limits;
use tokio::net::TcpStream;
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::connection::{Connection, PeerConnection};
use crate::identity::Identity;
use crate::unidentified_connections::{self, ClientNetwork};

/// Longest TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

struct Handshakes {
    identity: Identity,
    close: CancellationToken,
    running: JoinSet<Option<PeerConnection>>,
    /// The running handshakes, oldest first. Finished ones stay in the list until `make_room` removes them.
    begun: Vec<(ClientNetwork, AbortHandle)>,
}

/// Runs a TLS handshake on each incoming connection, and yields the connections that complete it. A failed handshake is
/// dropped silently here, because the client reports the reason.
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
                        tokio::time::sleep(limits::ACCEPT_PAUSE).await;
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

    /// Aborts handshakes until at most three quarters of the limit `most` are running. Choosing which to abort scans
    /// the whole list. Freeing a quarter at once avoids repeating that scan for every new connection during a flood.
    fn make_room(&mut self, most: usize) {
        self.begun.retain(|(_, handshake)| !handshake.is_finished());
        let surplus = unidentified_connections::remove_surplus(&mut self.begun, most - most / 4, |(client, _)| *client);
        for (_, handshake) in &surplus {
            handshake.abort();
        }
    }
}

/// Whether an `accept` error concerns only one connection and not the listener, so that the next one can be accepted
/// without a pause.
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

//! A network of pipes in memory, for tests with a paused clock.
//!
//! Tokio advances a paused clock whenever all tasks wait. It does not know that bytes are on their way through a socket, so timeouts
//! would fire early.

use std::collections::BTreeMap;
use std::io;

use async_trait::async_trait;
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use parking_lot::Mutex;
use roadstead_rpc::{Connect, Connection};
use tokio::io::DuplexStream;

/// The connections to one address. Dropping it refuses further ones.
pub type Incoming = UnboundedReceiver<io::Result<DuplexStream>>;

/// The listeners, by address. `localhost` is another name of `127.0.0.1`.
#[derive(Debug, Default)]
pub struct Pipes(Mutex<BTreeMap<String, UnboundedSender<io::Result<DuplexStream>>>>);

impl Pipes {
    /// Listens at `host:port`, in place of an earlier listener.
    pub fn listen(&self, address: &str) -> Incoming {
        let (sender, receiver) = unbounded();
        self.0.lock().insert(address.to_owned(), sender);
        receiver
    }
}

#[async_trait]
impl Connect for Pipes {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let (near, far) = tokio::io::duplex(64 * 1024);
        let listeners = self.0.lock();
        let listener = listeners.get(&address.replace("localhost", "127.0.0.1"));
        listener.and_then(|listener| listener.unbounded_send(Ok(far)).ok()).ok_or(io::ErrorKind::ConnectionRefused)?;
        Ok(Box::new(near))
    }
}

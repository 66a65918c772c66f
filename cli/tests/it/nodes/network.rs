//! The network between a client and the nodes: host names, and connections that a test can interrupt.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_node::testing::pipes::{Incoming, Pipes};
use roadstead_rpc::{Connect, Connection};
use tokio::io::{AsyncRead, AsyncWrite, copy, copy_bidirectional, split};
use tokio::sync::watch;

/// The state of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionState {
    Up,
    /// New connections are refused and open ones are closed.
    Refused,
    /// Connections are accepted, but no bytes pass.
    Hanging,
    /// Requests arrive, but answers do not.
    NoAnswers,
}

#[derive(Default)]
pub(crate) struct Network {
    pipes: Pipes,
    endpoints: Mutex<BTreeMap<String, watch::Sender<ConnectionState>>>,
    names: Mutex<BTreeMap<String, Vec<String>>>,
}

impl Network {
    pub(crate) fn listen(&self, name: &str) -> Incoming {
        self.endpoints.lock().insert(name.to_owned(), watch::channel(ConnectionState::Up).0);
        self.pipes.listen(name)
    }

    /// Sets the state of all connections to `name`, including open ones.
    pub(crate) fn set(&self, name: &str, state: ConnectionState) {
        self.endpoints.lock()[name].send_replace(state);
    }

    /// Makes `name` resolve to all of `addresses`.
    pub(crate) fn resolve_to(&self, name: &str, addresses: &[String]) {
        self.names.lock().insert(name.to_owned(), addresses.to_vec());
    }
}

/// Copies bytes while the state does not change. A caller hangs if no bytes pass.
async fn copy_while_unchanged(
    mut near: impl AsyncRead + AsyncWrite + Unpin,
    mut far: impl AsyncRead + AsyncWrite + Unpin,
    mut state: watch::Receiver<ConnectionState>,
) {
    loop {
        let now = *state.borrow_and_update();
        let carried = async {
            match now {
                ConnectionState::Up => drop(copy_bidirectional(&mut near, &mut far).await),
                ConnectionState::Refused => {}
                ConnectionState::Hanging => std::future::pending().await,
                ConnectionState::NoAnswers => {
                    let (mut said, _) = split(&mut near);
                    let (_, mut heard) = split(&mut far);
                    drop(copy(&mut said, &mut heard).await);
                }
            }
        };
        tokio::select! {
            () = carried => return,
            changed = state.changed() => match changed {
                // Bytes that were sent while the connection was interrupted are not delivered later.
                Ok(()) if now == ConnectionState::Up => {}
                _ => return,
            },
        }
    }
}

/// Connects clients through the [`Network`].
pub(crate) struct NetworkConnector(pub(crate) Arc<Network>);

#[async_trait::async_trait]
impl Connect for NetworkConnector {
    async fn connect(&self, name: &str) -> io::Result<Box<dyn Connection>> {
        let state = self.0.endpoints.lock().get(name).ok_or(io::ErrorKind::NotFound)?.subscribe();
        if *state.borrow() == ConnectionState::Refused {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let stream = self.0.pipes.connect(name).await?;
        let (here, near) = tokio::io::duplex(1 << 16);
        tokio::spawn(copy_while_unchanged(near, stream, state));
        Ok(Box::new(here))
    }

    async fn resolve(&self, name: &str) -> io::Result<Vec<String>> {
        let names = self.0.names.lock();
        Ok(names.get(name).cloned().unwrap_or_else(|| vec![name.to_owned()]))
    }
}

//! The handle of a running upstream.

use std::io;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::control::apply::{Control, Ports};
use super::listener::Port;
use super::requests::route::Origin;
use super::serve::Server;
use super::{Change, ChangeError, Config, CreatedImage, Recipe, dispatch};

/// A running synthetic upstream: a registry and the origin that it redirects to. Dropping it stops both.
///
/// It has all methods of its [`Server`].
#[derive(Debug)]
pub struct Upstream {
    server: Arc<Server>,
    ports: Arc<Ports>,
    control: Option<Port>,
}

impl Upstream {
    /// Starts an upstream without images on the current tokio runtime.
    ///
    /// # Errors
    ///
    /// When it cannot listen on an address.
    pub async fn start(config: Config) -> io::Result<Self> {
        let server = Arc::new(Server::new(&config));
        let own_port_control = Control { server: Arc::clone(&server), ports: None };
        let cdn = Port::open(
            config.cdn_listen,
            Origin::Cdn,
            config.tls.as_ref(),
            server.counters.clone(),
            dispatch::answer(Origin::Cdn, own_port_control.clone()),
        )
        .await?;
        server.cdn_port.store(cdn.addr().port(), Ordering::Relaxed);
        let registry = Port::open(
            config.listen,
            Origin::Registry,
            config.tls.as_ref(),
            server.counters.clone(),
            dispatch::answer(Origin::Registry, own_port_control),
        )
        .await?;
        let ports = Arc::new(Ports::new(registry, cdn));
        let control = match config.control_listen {
            Some(addr) => {
                let control = Control { server: Arc::clone(&server), ports: Some(Arc::clone(&ports)) };
                Some(
                    Port::open(
                        addr,
                        Origin::Control,
                        None,
                        server.counters.clone(),
                        dispatch::answer(Origin::Control, control),
                    )
                    .await?,
                )
            }
            None => None,
        };
        Ok(Self { server, ports, control })
    }

    /// The address that the registry listens on.
    pub fn addr(&self) -> SocketAddr {
        self.ports.registry.addr()
    }

    /// The address that the redirect origin listens on.
    pub fn cdn_addr(&self) -> SocketAddr {
        self.ports.cdn.addr()
    }

    /// `http://<address>` of the registry; `https://` with TLS.
    pub fn url(&self) -> String {
        format!("{}://{}", self.server.scheme, self.addr())
    }

    /// The same for the redirect origin.
    pub fn cdn_url(&self) -> String {
        format!("{}://{}", self.server.scheme, self.cdn_addr())
    }

    /// The project that clients have to prefix to every repository, if there is one.
    pub fn project(&self) -> Option<&str> {
        self.server.project.as_deref()
    }

    /// `http://<address>` of the separate port for `/_control/`, if there is one.
    pub fn control_url(&self) -> Option<String> {
        self.control.as_ref().map(|port| format!("http://{}", port.addr()))
    }

    /// Applies a change, as the HTTP API and scenarios do.
    ///
    /// # Errors
    ///
    /// When a part of it cannot be applied: the tag, manifest or blob does not exist, or a port is not free. The parts
    /// before it stay applied.
    pub async fn change(&self, change: Change) -> Result<Vec<CreatedImage>, ChangeError> {
        self.control().apply(change).await
    }

    /// Creates an image as this registry would store it, and pushes it to the repository and tag of the recipe.
    pub async fn create_image(&self, recipe: Recipe) -> CreatedImage {
        self.control().create_image(recipe).await
    }

    fn control(&self) -> Control {
        Control { server: Arc::clone(&self.server), ports: Some(Arc::clone(&self.ports)) }
    }

    /// Takes the upstream down: both ports close their connections and refuse new ones.
    pub async fn stop(&self) {
        self.ports.close().await;
    }

    /// Brings the upstream back on the same ports, with the same images, tokens and counters.
    ///
    /// # Errors
    ///
    /// When it cannot listen on a port.
    pub async fn resume(&self) -> io::Result<()> {
        self.ports.reopen().await
    }

    /// Accepts no more connections, gives answers in progress 10 seconds to finish, and stops.
    pub async fn shutdown(self) {
        self.release();
        tokio::join!(self.ports.registry.drain(), self.ports.cdn.drain());
    }
}

impl Deref for Upstream {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}

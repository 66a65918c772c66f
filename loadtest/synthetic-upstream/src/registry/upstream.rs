//! The handle of a running upstream.

use std::io;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::control::http_api::Control;
use super::listener::{Port, Ports};
use super::requests::route::Origin;
use super::serve::Server;
use super::{Change, Config, CreatedImage, Recipe, dispatch};

/// A running synthetic upstream: a registry and the simulated CDN that it redirects to. Dropping it stops both.
///
/// It dereferences to its [`Server`].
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
        let open = |addr: SocketAddr, origin: Origin, ports: Option<Arc<Ports>>| {
            let tls = if origin == Origin::Control { None } else { config.tls.as_ref() };
            let answer = dispatch::answer(origin, Control { server: Arc::clone(&server), ports });
            Port::open(addr, origin, tls, server.counters.clone(), answer)
        };

        let cdn = open(config.cdn_listen, Origin::Cdn, None).await?;
        server.cdn_port.store(cdn.addr().port(), Ordering::Relaxed);
        let registry = open(config.listen, Origin::Registry, None).await?;
        let ports = Arc::new(Ports { registry, cdn });

        let control = match config.control_listen {
            Some(addr) => Some(open(addr, Origin::Control, Some(Arc::clone(&ports))).await?),
            None => None,
        };
        Ok(Self { server, ports, control })
    }

    /// The address that the registry listens on.
    pub fn addr(&self) -> SocketAddr {
        self.ports.registry.addr()
    }

    /// `http://<address>` of the registry; `https://` with TLS.
    pub fn url(&self) -> String {
        format!("{}://{}", self.server.scheme, self.addr())
    }

    /// `http://<address>` of the simulated CDN that blob requests are redirected to; `https://` with TLS.
    pub fn cdn_url(&self) -> String {
        format!("{}://{}", self.server.scheme, self.ports.cdn.addr())
    }

    /// The Harbor-style project name, if any, that clients have to put in front of every repository name.
    pub fn project(&self) -> Option<&str> {
        self.server.project.as_deref()
    }

    /// `http://<address>` of the separate port for `/_control/`, if there is one.
    pub fn control_url(&self) -> Option<String> {
        self.control.as_ref().map(|port| format!("http://{}", port.addr()))
    }

    /// Applies the changes of faults, bandwidth and availability that a load test scenario asks for.
    ///
    /// # Errors
    ///
    /// When the upstream is brought back and cannot listen on a port.
    pub async fn change(&self, change: Change) -> io::Result<()> {
        if let Some(faults) = change.faults {
            self.set_faults(faults);
        }
        if let Some(quirks) = change.quirks {
            self.server.quirks.set(quirks);
        }
        if let Some(bandwidth) = change.bandwidth {
            self.set_bandwidth(bandwidth);
        }
        if change.release {
            self.release();
        }

        match change.down {
            Some(true) => self.stop().await,
            Some(false) => self.resume().await?,
            None => {}
        }
        Ok(())
    }

    /// Builds the image that `recipe` describes, and pushes it to the repository and tag that the recipe names.
    pub async fn create_image(&self, recipe: Recipe) -> CreatedImage {
        Arc::clone(&self.server).push_recipe(recipe).await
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
}

impl Deref for Upstream {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}

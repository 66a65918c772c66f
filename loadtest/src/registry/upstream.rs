//! The handle of a running upstream.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;

use super::control::{Control, Ports};
use super::dispatch;
use super::listener::Port;
use super::route::Origin;
use super::serve::Server;
use super::{
    Auth, Bandwidth, Change, ChangeError, Config, Counters, CreatedImage, Fault, LoggedRequest, Recipe, Redirect,
};
use crate::index::Bundle;

/// How long [`Upstream::wait_for`] waits before it panics. A panic with the counters explains more than a hanging test.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A running synthetic upstream: a registry and the origin that it redirects to. Dropping it stops both.
#[derive(Debug)]
pub struct Upstream {
    server: Arc<Server>,
    ports: Arc<Ports>,
    stage: Option<Port>,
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
        let stage = match config.stage_listen {
            Some(addr) => {
                let control = Control { server: Arc::clone(&server), ports: Some(Arc::clone(&ports)) };
                Some(
                    Port::open(
                        addr,
                        Origin::Stage,
                        None,
                        server.counters.clone(),
                        dispatch::answer(Origin::Stage, control),
                    )
                    .await?,
                )
            }
            None => None,
        };
        Ok(Self { server, ports, stage })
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

    /// `http://<address>` of the separate port for `/_stage/`, if there is one.
    pub fn stage_url(&self) -> Option<String> {
        self.stage.as_ref().map(|port| format!("http://{}", port.addr()))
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

    /// Puts an image, an index or a bare manifest into a repository and points the tag at it.
    pub fn push(&self, repository: &str, tag: &str, bundle: impl Into<Bundle>) {
        let bundle = bundle.into();
        self.server.repositories.write().expect("the lock is not poisoned").push(repository, tag, bundle);
    }

    /// Points the tag at a manifest that the repository already has.
    ///
    /// # Panics
    ///
    /// When the repository has no such manifest.
    pub fn retag(&self, repository: &str, tag: &str, digest: &str) {
        let exists = self.server.repositories.write().expect("the lock is not poisoned").retag(repository, tag, digest);
        assert!(exists, "{repository} has no manifest {digest}");
    }

    /// Removes a tag, a manifest with its tags, or a blob from a repository.
    ///
    /// # Panics
    ///
    /// When the repository does not have it.
    pub fn remove(&self, repository: &str, reference: &str) {
        let exists = self.server.repositories.write().expect("the lock is not poisoned").remove(repository, reference);
        assert!(exists, "{repository} has no {reference}");
    }

    /// The counters since the start or the last reset.
    pub fn counters(&self) -> Counters {
        self.server.counters.snapshot()
    }

    /// Resets all counters to zero, except for requests in flight.
    pub fn reset_counters(&self) {
        self.server.counters.reset();
    }

    /// Logs every request from now on.
    pub fn start_request_log(&self) {
        self.server.request_log.begin();
    }

    /// The requests logged since [`start_request_log`](Self::start_request_log), in order of arrival.
    pub fn request_log(&self) -> Vec<LoggedRequest> {
        self.server.request_log.requests()
    }

    /// Waits until the counters satisfy the condition, and returns them.
    ///
    /// # Panics
    ///
    /// When that takes more than 60 seconds; the message contains the counters.
    pub async fn wait_for(&self, condition: impl FnMut(&Counters) -> bool) -> Counters {
        let mut counters = self.server.counters.subscribe();
        match timeout(WAIT_TIMEOUT, counters.wait_for(condition)).await {
            Ok(counters) => counters.expect("the server holds the sender").clone(),
            Err(_) => {
                panic!("the counters did not reach the expected state within {WAIT_TIMEOUT:?}: {:#?}", self.counters())
            }
        }
    }

    /// Replaces all faults. Their counts start at zero. Requests that have already arrived keep the old faults.
    pub fn set_faults(&self, faults: impl IntoIterator<Item = Fault>) {
        self.server.faults.set(faults.into_iter().collect());
    }

    /// Adds a fault to the active ones.
    pub fn add_fault(&self, fault: Fault) {
        self.server.faults.add(fault);
    }

    /// The active faults, each with the number of requests that matched it so far, including the skipped ones.
    pub fn faults(&self) -> Vec<(Fault, u64)> {
        self.server.faults.list()
    }

    /// Releases the requests that a fault holds or hangs. Later requests are held again.
    pub fn release(&self) {
        self.server.release();
    }

    /// Changes how fast bodies are sent, including those in progress.
    pub fn set_bandwidth(&self, bandwidth: Bandwidth) {
        self.server.bandwidth.set(bandwidth);
    }

    /// Changes whether blobs are answered with a redirect.
    pub fn set_redirect(&self, redirect: Option<Redirect>) {
        *self.server.redirect.write().expect("the lock is not poisoned") = redirect;
    }

    /// Expires all redirect addresses issued so far; they answer 403.
    pub fn expire_redirects(&self) {
        self.server.signature.fetch_add(1, Ordering::Relaxed);
    }

    /// Changes how clients authenticate.
    pub fn set_auth(&self, auth: Auth) {
        *self.server.auth.write().expect("the lock is not poisoned") = Arc::new(auth);
    }

    /// Revokes all tokens issued so far.
    pub fn revoke_tokens(&self) {
        self.server.tokens.revoke_all();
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

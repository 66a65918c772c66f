//! Applies changes to a running upstream.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use thiserror::Error;
use tokio::task::spawn_blocking;
use tracing::warn;

use super::change::{Change, CreatedImage, Down, Recipe};
use crate::registry::listener::Port;
use crate::registry::serve::Server;

/// The two ports of an upstream.
#[derive(Debug)]
pub(crate) struct Ports {
    pub(crate) registry: Port,
    pub(crate) cdn: Port,
    /// Incremented by every close and reopen. A timed outage reopens the ports only if it has not changed.
    generation: AtomicU64,
}

impl Ports {
    pub(crate) fn new(registry: Port, cdn: Port) -> Self {
        Self { registry, cdn, generation: AtomicU64::new(0) }
    }

    pub(crate) async fn close(&self) {
        self.generation.fetch_add(1, Ordering::Relaxed);
        self.registry.close().await;
        self.cdn.close().await;
    }

    pub(crate) async fn reopen(&self) -> io::Result<()> {
        self.generation.fetch_add(1, Ordering::Relaxed);
        self.cdn.reopen().await?;
        self.registry.reopen().await
    }

    async fn close_for(self: &Arc<Self>, time: Duration) {
        self.close().await;
        let generation = self.generation.load(Ordering::Relaxed);
        let ports = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep(time).await;
            if let Some(ports) = ports.upgrade()
                && ports.generation.load(Ordering::Relaxed) == generation
                && let Err(error) = ports.reopen().await
            {
                warn!(%error, "cannot reopen the ports of the upstream");
            }
        });
    }
}

/// The parts of an upstream that a change affects.
#[derive(Clone, Debug)]
pub(crate) struct Control {
    pub(crate) server: Arc<Server>,
    /// `None` for requests that arrive on one of these ports: they must not close their own port.
    pub(crate) ports: Option<Arc<Ports>>,
}

impl Control {
    /// Applies a change that was checked. If a part is refused, the parts before it stay applied.
    pub(crate) async fn apply(&self, change: Change) -> Result<Vec<CreatedImage>, ChangeError> {
        let server = &self.server;
        if change.down.is_some() && self.ports.is_none() {
            return Err(ChangeError::OwnPort);
        }
        if change.reset_counters {
            server.counters.reset();
        }
        if let Some(faults) = change.faults {
            server.faults.set(faults);
        }
        change.add_faults.into_iter().for_each(|fault| server.faults.add(fault));
        if let Some(quirks) = change.quirks {
            server.quirks.set(quirks);
        }
        if let Some(bandwidth) = change.bandwidth {
            server.bandwidth.set(bandwidth);
        }
        if let Some(switch) = change.redirect {
            *server.redirect.write() = switch.redirect();
        }
        if let Some(auth) = change.auth {
            *server.auth.write() = Arc::new(auth);
        }
        if let Some(rates) = change.rates {
            server.rates.set(rates);
        }
        let mut created = Vec::new();
        for recipe in change.images {
            created.push(self.create_image(recipe).await);
        }
        self.update_repositories(&change.tags, &change.remove)?;
        if change.expire_redirects {
            server.signature.fetch_add(1, Ordering::Relaxed);
        }
        if change.revoke_tokens {
            server.tokens.revoke_all();
        }
        if change.release {
            server.release();
        }
        match (change.down, &self.ports) {
            (Some(Down::UntilUp), Some(ports)) => ports.close().await,
            (Some(Down::For(time)), Some(ports)) => ports.close_for(time).await,
            (Some(Down::Up), Some(ports)) => ports.reopen().await?,
            _ => {}
        }
        Ok(created)
    }

    pub(crate) async fn create_image(&self, recipe: Recipe) -> CreatedImage {
        let server = Arc::clone(&self.server);
        // Hashing gigabytes takes seconds; other requests must be served meanwhile.
        let task = spawn_blocking(move || {
            let image = recipe.build(server.untyped_manifests);
            let created = CreatedImage::of(&recipe, &image);
            let mut repositories = server.repositories.write();
            repositories.push(&recipe.repository, &recipe.tag, (&image).into());
            created
        });
        task.await.expect("the task does not panic and is not cancelled")
    }

    fn update_repositories(
        &self,
        tags: &[crate::registry::Retag],
        remove: &[crate::registry::Removal],
    ) -> Result<(), ChangeError> {
        let mut repositories = self.server.repositories.write();
        for tag in tags {
            if !repositories.retag(&tag.repository, &tag.tag, &tag.digest) {
                return Err(ChangeError::unknown(&tag.repository, &tag.digest));
            }
        }
        for removal in remove {
            if !repositories.remove(&removal.repository, &removal.reference) {
                return Err(ChangeError::unknown(&removal.repository, &removal.reference));
            }
        }
        Ok(())
    }
}

/// A change that could not be applied.
#[derive(Debug, Error)]
pub enum ChangeError {
    /// The tag, manifest or blob does not exist.
    #[error("{repository} has no {reference}")]
    Unknown {
        repository: String,
        /// The tag or digest.
        reference: String,
    },
    /// The change would close the port that it arrived on.
    #[error(
        "this port would be closed with the upstream; start the upstream with --control-listen and send the request to that port"
    )]
    OwnPort,
    /// The port cannot be opened again.
    #[error("cannot reopen the ports of the upstream: {0}")]
    Port(#[from] io::Error),
}

impl ChangeError {
    fn unknown(repository: &str, reference: &str) -> Self {
        Self::Unknown { repository: repository.to_owned(), reference: reference.to_owned() }
    }
}

//! How a test changes and observes a registry.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::index::Bundle;
use crate::registry::repositories::Repositories;
use crate::registry::{Auth, Bandwidth, Counters, CreatedImage, Fault, Recipe, Server};

/// How long [`Server::wait_for`] waits before it panics. A panic with the counters explains more than a hanging test.
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

impl Server {
    /// Puts an image, an index or a bare manifest into a repository and points the tag at it.
    pub fn push(&self, repository: &str, tag: &str, bundle: impl Into<Bundle>) {
        let bundle = bundle.into();
        self.repositories.write().push(repository, tag, bundle);
    }

    /// Builds the image that `recipe` describes, and pushes it to the repository and tag that the recipe names.
    pub(crate) async fn push_recipe(self: Arc<Self>, recipe: Recipe) -> CreatedImage {
        // Hashing gigabytes takes seconds; other requests must be served meanwhile.
        let task = spawn_blocking(move || {
            let image = recipe.build(self.untyped_manifests);
            self.push(&recipe.repository, &recipe.tag, &image);
            CreatedImage::of(&recipe, &image)
        });
        task.await.expect("the task does not panic and is not cancelled")
    }

    /// Points the tag at a manifest that the repository already has.
    ///
    /// # Panics
    ///
    /// When the repository has no such manifest.
    pub fn retag(&self, repository: &str, tag: &str, digest: &str) {
        let exists = self.repositories.write().retag(repository, tag, digest);
        assert!(exists, "{repository} has no manifest {digest}");
    }

    /// Removes a tag, a manifest with its tags, or a blob from a repository.
    ///
    /// # Panics
    ///
    /// When the repository does not have it.
    pub fn remove(&self, repository: &str, reference: &str) {
        let exists = self.repositories.write().remove(repository, reference);
        assert!(exists, "{repository} has no {reference}");
    }

    /// Removes all repositories.
    pub fn clear(&self) {
        *self.repositories.write() = Repositories::default();
    }

    /// The counters since the start or the last reset.
    pub fn counters(&self) -> Counters {
        self.counters.snapshot()
    }

    /// Resets all counters to zero, except for requests in flight.
    pub fn reset_counters(&self) {
        self.counters.reset();
    }

    /// Waits until the counters satisfy the condition, and returns them.
    ///
    /// # Panics
    ///
    /// When that takes more than 60 seconds; the message contains the counters.
    pub async fn wait_for(&self, condition: impl FnMut(&Counters) -> bool) -> Counters {
        let mut counters = self.counters.subscribe();
        match timeout(WAIT_TIMEOUT, counters.wait_for(condition)).await {
            Ok(counters) => counters.expect("the server holds the sender").clone(),
            Err(_) => {
                panic!("the counters did not reach the expected state within {WAIT_TIMEOUT:?}: {:#?}", self.counters())
            }
        }
    }

    /// Replaces all injected faults. A fault's `skip` and `times` count only the requests after this call. Requests in
    /// progress keep the old faults.
    pub fn set_faults(&self, faults: impl IntoIterator<Item = Fault>) {
        self.faults.set(faults.into_iter().collect());
    }

    /// Adds a fault to the active ones.
    pub fn add_fault(&self, fault: Fault) {
        self.faults.add(fault);
    }

    /// How often one of the active faults has affected a request. Quirks are not counted.
    pub fn faults_applied(&self) -> u64 {
        self.faults.applied()
    }

    /// Changes how fast bodies are sent, including those in progress.
    pub fn set_bandwidth(&self, bandwidth: Bandwidth) {
        self.bandwidth.set(bandwidth);
    }

    /// Allows any number of pulls from now on.
    pub fn remove_rate_limit(&self) {
        *self.rate_limiter.lock() = None;
    }

    /// Expires all CDN URLs that the registry has redirected to so far. Requests for them then get 403.
    pub fn expire_redirects(&self) {
        self.signature.fetch_add(1, Ordering::Relaxed);
    }

    /// Changes how clients authenticate.
    pub fn set_auth(&self, auth: Auth) {
        *self.auth.write() = Arc::new(auth);
    }

    /// Revokes all tokens issued so far.
    pub fn revoke_tokens(&self) {
        self.tokens.revoke_all();
    }
}

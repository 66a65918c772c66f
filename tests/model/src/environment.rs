//! All registries, the clock and the history of a run.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use http::request::Parts;
use roadstead_synthetic::registry::StreamedResponse;
use tokio::time::{Instant, sleep, sleep_until};

use crate::catalog::Catalog;
use crate::history::{History, Statement, Target};
use crate::plan::Disturbance;
use crate::registry::{Registry, RegistryRequest, Reply, header};
use crate::settings::{NEIGHBOURS, REPOSITORIES, Seconds};

/// How long a silent registry keeps a connection open: longer than a gateway waits for headers.
pub(crate) const SILENCE: Seconds = 21.0;
const LATENCY: Duration = Duration::from_millis(10);

/// Everything outside the cluster under test.
#[derive(Debug)]
pub struct Environment {
    pub(crate) port: u16,
    began: Instant,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub catalog: Catalog,
    pub registries: Vec<Registry>,
    pub history: History,
}

impl Environment {
    /// Starts the clock. Each registry will have loopback addresses of its own, with this port.
    pub fn new(port: u16) -> Self {
        Self { port, began: Instant::now(), state: Mutex::default() }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic ends the run")
    }

    pub(crate) fn now(&self) -> Seconds {
        self.began.elapsed().as_secs_f64()
    }

    pub(crate) async fn wait_until(&self, time: Seconds) {
        sleep_until(self.began + Duration::from_secs_f64(time)).await;
    }

    /// Whether a firewall has just denied a request. If it opened before the gateway has asked `/v2/`, its denial would look
    /// exactly like that of the registry.
    pub(crate) fn is_firewall_being_checked(&self, registry: usize) -> bool {
        let state = self.state();
        let last = state.history.statements.iter().rfind(|said| said.registry == registry);
        state.registries[registry].disturbance == Some(Disturbance::Firewall)
            && last.is_some_and(|said| self.now() < said.at + 0.15)
    }

    /// Answers a request of a gateway to a registry. `None`: the connection is closed without a response.
    pub async fn answer(&self, head: &Parts) -> Option<StreamedResponse> {
        sleep(LATENCY).await;
        let host = header(&head.headers, "host").split(':').next()?;
        let registry = host.rsplit('.').next()?.parse::<usize>().ok()? - 1;
        let url = head.uri.to_string().replace("%2F", "/");
        let (response, delay) = {
            let State { catalog, registries, history } = &mut *self.state();
            let target = target(head.uri.path(), catalog);
            // The address of a redirect names no repository.
            let redirected = history.statements.iter().rfind(|said| said.registry == registry && said.target == target);
            let redirected =
                if url.starts_with("/blobs/") { redirected.and_then(|said| said.repository) } else { None };
            let mut known = REPOSITORIES.into_iter().chain(NEIGHBOURS);
            let repository = known.find(|repository| url.contains(repository)).or(redirected);
            let request = RegistryRequest { head, repository, target };
            let Reply { response, meanings, mut bytes, delay } =
                registries.get_mut(registry)?.answer(&request, catalog);
            let (at, upstream) = (self.now(), registries[registry].upstream);
            for meaning in meanings {
                let (method, bytes) = (head.method.clone(), std::mem::take(&mut bytes));
                history.statements.push(Statement {
                    at,
                    delay,
                    upstream,
                    registry,
                    method,
                    repository,
                    target,
                    meaning,
                    bytes,
                });
            }
            (response, delay)
        };
        if delay > 0.0 {
            sleep(Duration::from_secs_f64(delay)).await;
        }
        response
    }
}

fn target(path: &str, catalog: &Catalog) -> Option<Target> {
    let mut segments = path.rsplit('/');
    match (segments.next()?, segments.next()?) {
        ("list", "tags") => Some(Target::Tags),
        (digest, "blobs") => catalog.find(digest).map(Target::Blob),
        (digest, "referrers") => catalog.find(digest).map(Target::Referrers),
        (tag, "manifests") if tag.starts_with("sha256-") => catalog.find(&tag.replace('-', ":")).map(Target::Referrers),
        (tag, "manifests") if tag.starts_with('v') => tag[1..].parse().ok().map(Target::Tag),
        (digest, "manifests") => catalog.find(digest).map(Target::Manifest),
        _ => None,
    }
}

//! `/livez`: the process responds. `/readyz`: the gateway accepts traffic. `/metrics`: Prometheus metrics.
//!
//! A gateway is ready exactly when it serves pulls. It does so without a quorum, an object store, a disk or an
//! upstream, so none of those affects readiness. Otherwise all gateways would leave the load balancer at once when one
//! of them fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use http::StatusCode;
use roadstead_base::http_server::{IncomingRequest, RequestHandler};
use roadstead_base::telemetry::Telemetry;
use roadstead_cache::cluster::clock_check::ClockCheck;
use roadstead_cache::cluster::session::Session;
use roadstead_cache::stored_objects::StoredObjects;
use roadstead_metadata::configuration_watch::Snapshots;
use tokio_util::sync::CancellationToken;

/// The health of this gateway.
///
/// The gateway is ready until it is about to close its port, or until it has been without any node for so long that it
/// refuses tokens. The response text lists the dependencies that are unavailable.
pub struct Health {
    draining: CancellationToken,
    is_closing: AtomicBool,
    objects: Arc<StoredObjects>,
    session: Arc<Session>,
    telemetry: Telemetry,
    snapshots: Arc<Snapshots>,
    clock_check: Arc<ClockCheck>,
}

impl Health {
    pub fn new(
        objects: Arc<StoredObjects>,
        session: Arc<Session>,
        telemetry: Telemetry,
        snapshots: Arc<Snapshots>,
        clock_check: Arc<ClockCheck>,
    ) -> Self {
        Self {
            draining: CancellationToken::new(),
            is_closing: AtomicBool::new(false),
            objects,
            session,
            telemetry,
            snapshots,
            clock_check,
        }
    }

    /// Makes `/readyz` fail, so that load balancers choose another gateway.
    pub fn announce_closing(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
    }

    /// Announces the graceful shutdown, which ends long-running API calls.
    pub fn drain(&self) {
        self.draining.cancel();
    }

    /// A token that is cancelled when the graceful shutdown begins ([`Health::drain`]).
    pub fn draining(&self) -> &CancellationToken {
        &self.draining
    }

    /// A description of each dependency that is unavailable.
    fn problems(&self) -> Vec<&'static str> {
        let mut problems = Vec::new();
        if self.objects.is_failing() {
            problems.push(
                "the object store is not usable (see the log for the cause): new content is served, but not cached",
            );
        }
        if self.objects.is_slow() {
            problems.push("the object store is too slow: pulls are served from the upstreams where possible");
        }
        if self.objects.disk().is_stalled() {
            problems.push("the disk has stalled: pulls are served without it");
        }
        if self.objects.has_other_owner() {
            problems.push(roadstead_api::OTHER_OWNER);
        }
        if self.session.is_unavailable() {
            problems.push("the metadata is not accepting writes: pulls continue, and are recorded later");
        }
        if !self.clock_check.wrong_clocks().is_empty() {
            problems.push("a clock differs from those of other machines (the log says which): synchronise it");
        }
        problems
    }
}

async fn livez() -> &'static str {
    "alive\n"
}

async fn readyz(State(health): State<Arc<Health>>) -> Result<String, (StatusCode, &'static str)> {
    if health.is_closing.load(Ordering::Relaxed) {
        return Err((StatusCode::SERVICE_UNAVAILABLE, "not ready: draining\n"));
    }
    if !health.snapshots.contact().accepts_tokens_for_pulls() {
        let reason = "not ready: no metadata node has been reachable for longer than `token_grace_period`, so all \
                      tokens are refused: check the nodes, the network and the cluster certificate\n";
        return Err((StatusCode::SERVICE_UNAVAILABLE, reason));
    }

    let mut text = "ready\n".to_owned();
    for problem in health.problems() {
        text.push_str(problem);
        text.push('\n');
    }
    Ok(text)
}

/// The routes `/livez` and `/readyz`, which the public and the admin listener both serve.
pub fn probes(health: Arc<Health>) -> Router {
    Router::new().route("/livez", get(livez)).route("/readyz", get(readyz)).with_state(health)
}

/// Answers requests on the admin listener.
pub struct AdminHandler {
    probes: Router,
    telemetry: Telemetry,
}

impl AdminHandler {
    pub fn new(health: &Arc<Health>) -> Self {
        Self { probes: probes(Arc::clone(health)), telemetry: health.telemetry.clone() }
    }
}

#[async_trait]
impl RequestHandler for AdminHandler {
    async fn answer(&self, request: IncomingRequest) -> Response {
        match request.head.uri.path() {
            "/metrics" => self.telemetry.respond(&request.head, request.client),
            _ => self.probes.answer(request).await,
        }
    }
}

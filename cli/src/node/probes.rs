//! HTTP endpoints of a node: `/livez`, `/readyz`, `/metrics`.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use http::request::Parts;
use roadstead_base::http_server::{IncomingRequest, RequestHandler};
use roadstead_base::telemetry::Telemetry;
use roadstead_node::{Node, Role, Status};

use crate::startup::probes::alive;

/// Serves the health probes and the metrics of a node.
pub(crate) struct Probes {
    node: Arc<Node>,
    ending: AtomicBool,
    telemetry: Telemetry,
    gauges: Gauges,
}

impl Probes {
    pub(crate) fn new(node: Arc<Node>, telemetry: Telemetry) -> Self {
        let gauges = Gauges::new(&telemetry.meter());
        Self { node, ending: AtomicBool::new(false), telemetry, gauges }
    }

    /// Marks the start of the shutdown: `/readyz` reports "not ready" from now on.
    pub(crate) fn end(&self) {
        self.ending.store(true, Ordering::SeqCst);
    }

    async fn ready(&self) -> Result<(), &'static str> {
        if self.ending.load(Ordering::SeqCst) {
            return Err("ending");
        }

        let status = self.node.status();
        if status.role == Role::Waiting {
            return Err(
                "not in a cluster yet: create one with `roadstead cluster init`, or add this node to one with \
                 `roadstead cluster add`",
            );
        }
        if status.is_disk_full {
            return Err("the disk is full");
        }
        if status.is_disk_stalled {
            return Err("the disk has stalled");
        }
        if status.leader.is_none() {
            return Err("no leader is known");
        }

        // The zero timeout polls the future once, because a probe must not wait until the node is ready.
        match tokio::time::timeout(Duration::ZERO, self.node.ready()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err("stopped; see the log for the cause"),
            Err(_) => Err("catching up"),
        }
    }

    async fn metrics(&self, head: &Parts, client: IpAddr) -> Response {
        self.gauges.set(&self.node.status(), self.ready().await.is_ok());
        self.telemetry.respond(head, client)
    }
}

#[async_trait]
impl RequestHandler for Probes {
    async fn answer(&self, request: IncomingRequest) -> Response {
        match request.head.uri.path() {
            "/livez" => alive(),
            "/readyz" => match self.ready().await {
                Ok(()) => "ready\n".into_response(),
                Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}\n")).into_response(),
            },
            "/metrics" => self.metrics(&request.head, request.client).await,
            _ => (StatusCode::NOT_FOUND, "available endpoints: /livez, /readyz and /metrics\n").into_response(),
        }
    }
}

// Prometheus gauges with the raft status of this node. They are updated for each scrape.
roadstead_base::metrics_table!(Gauges {
    ready: Gauge("roadstead_node_ready", "1 if this node is ready to serve requests, otherwise 0"),
    leads: Gauge("roadstead_node_leads", "1 if this node is the Raft leader, otherwise 0"),
    has_leader: Gauge(
        "roadstead_node_has_leader",
        "1 if this node has heard from the Raft leader in the last few seconds, or is the leader and has heard from a \
         quorum, otherwise 0"
    ),
    is_voter: Gauge("roadstead_node_is_voter", "1 if this node has a vote, or 0 if it is a learner or not a member"),
    voters: Gauge("roadstead_node_voters", "Number of voting nodes in the cluster, as seen by this node"),
    term: Gauge("roadstead_node_term", "Current Raft term, which increases with each leader election"),
    committed: Gauge(
        "roadstead_node_committed_index",
        "Index of the last Raft log entry that this node knows to be committed"
    ),
    applied: Gauge("roadstead_node_applied_index", "Index of the last Raft log entry that this node has applied"),
    log_bytes: Gauge("roadstead_node_log_bytes", "Size of this node's Raft log file"),
    state_bytes: Gauge(
        "roadstead_node_state_bytes",
        "Size of the database file in which this node stores the metadata"
    ),
});

impl Gauges {
    fn set(&self, status: &Status, is_ready: bool) {
        self.ready.set(is_ready.into());
        self.leads.set((status.leader == Some(status.node)).into());
        self.has_leader.set(status.leader.is_some().into());
        self.is_voter.set(status.voters.contains(&status.node).into());
        self.voters.set(status.voters.len() as u64);
        self.term.set(status.term);
        self.committed.set(status.committed.unwrap_or(0));
        self.applied.set(status.applied.unwrap_or(0));
        self.log_bytes.set(status.log_bytes);
        self.state_bytes.set(status.state_bytes);
    }
}

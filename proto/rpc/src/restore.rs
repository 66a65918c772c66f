//! Keeps a gateway from using the nodes that a restore has replaced.
//!
//! A restore creates a new raft group, but the old nodes may come back and still form theirs. The time of the last
//! restore orders such groups. Every call from a gateway carries the newest such time that the gateway has seen, and
//! every response carries the node's. A node refuses a call that carries a newer time than its own.
//!
//! A node never acts on a gateway's time beyond refusing that call. So restoring a backup for practice has no effect on
//! the real cluster.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, ready};
use roadstead_proto::time::Timestamp;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::server::NamedService;
use tonic::transport::Channel;
use tower::{BoxError, Service};

use crate::status::ERROR_HEADER;

/// The gRPC header with the time of the last restore, in milliseconds since 1970. It is 0 for a cluster that was never
/// restored.
const RESTORED_AT_HEADER: &str = "roadstead-restored-at";

/// An error kind (see [`ERROR_HEADER`]): the node belongs to a cluster that a restore has replaced.
const OUTDATED: &str = "outdated";

fn restored_at_in(headers: &HeaderMap) -> Option<Timestamp> {
    headers.get(RESTORED_AT_HEADER)?.to_str().ok()?.parse().ok().map(Timestamp)
}

/// When the cluster that sent a response with this metadata was last restored.
pub fn restored_at(metadata: &MetadataMap) -> Timestamp {
    restored_at_in(metadata.as_ref()).unwrap_or_default()
}

fn outdated() -> Status {
    let mut status = Status::failed_precondition("this node belongs to the cluster from before the last restore");
    status.metadata_mut().insert(ERROR_HEADER, AsciiMetadataValue::from_static(OUTDATED));
    status
}

/// Whether a node has refused a call because it belongs to a cluster that a restore has replaced.
pub fn is_outdated(status: &Status) -> bool {
    status.metadata().get(ERROR_HEADER).is_some_and(|kind| kind.as_bytes() == OUTDATED.as_bytes())
}

/// The newest restore that a gateway has reached. It never goes back. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct NewestRestore(watch::Sender<Timestamp>);

impl NewestRestore {
    /// Wraps the channel to a node, so that its calls are executed only by the newest cluster.
    pub fn guard(&self, channel: Channel) -> NodeChannel {
        NodeChannel { channel, newest: self.clone() }
    }

    /// Waits until a restore after `restored_at` has been reached.
    pub async fn after(&self, restored_at: Timestamp) {
        // This cannot fail: `self` owns the sender.
        drop(self.0.subscribe().wait_for(|newest| *newest > restored_at).await);
    }

    fn get(&self) -> Timestamp {
        *self.0.borrow()
    }

    fn raise(&self, restored_at: Timestamp) {
        self.0.send_if_modified(|newest| {
            let is_newer = restored_at > *newest;
            *newest = restored_at.max(*newest);
            is_newer
        });
    }
}

/// A gateway's channel to a node. See [`NewestRestore::guard`].
#[derive(Debug, Clone)]
pub struct NodeChannel {
    channel: Channel,
    newest: NewestRestore,
}

impl Service<Request<Body>> for NodeChannel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.channel.poll_ready(context).map_err(BoxError::from)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let newest = self.newest.clone();
        let sent = newest.get();
        request.headers_mut().insert(RESTORED_AT_HEADER, sent.0.into());
        let response = self.channel.call(request);

        Box::pin(async move {
            let response = response.await?;
            let Some(restored_at) = restored_at_in(response.headers()) else { return Ok(response) };
            if restored_at > sent {
                newest.raise(restored_at);
            }

            // Another call may have reached a newer restore while this node executed this one.
            if (sent..newest.get()).contains(&restored_at) {
                return Err(Status::unavailable("the cluster was restored during this call").into());
            }
            Ok(response)
        })
    }
}

/// Wraps a node's gRPC service, and refuses the calls of gateways that must not use this node. Other callers send no
/// time, and are not affected.
#[derive(Clone)]
pub struct RestoreGuard<S> {
    service: S,
    restored_at: Arc<dyn Fn() -> Option<Timestamp> + Send + Sync>,
}

impl<S> RestoreGuard<S> {
    /// `restored_at` returns when the node's cluster was last restored, or `None` if the node has no metadata yet.
    pub fn new(service: S, restored_at: impl Fn() -> Option<Timestamp> + Send + Sync + 'static) -> Self {
        Self { service, restored_at: Arc::new(restored_at) }
    }
}

impl<S: NamedService> NamedService for RestoreGuard<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for RestoreGuard<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Error: Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Self::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Some(required) = restored_at_in(request.headers()) else {
            return Box::pin(self.service.call(request));
        };

        let refuse = |status: Status| Box::pin(ready(Ok(status.into_http())));
        let Some(restored_at) = (self.restored_at)() else {
            return refuse(Status::failed_precondition(
                "this node has no metadata, because it is not in a cluster yet",
            ));
        };
        if restored_at < required {
            return refuse(outdated());
        }

        let response = self.service.call(request);
        Box::pin(async move {
            let mut response = response.await?;
            response.headers_mut().insert(RESTORED_AT_HEADER, restored_at.0.into());
            Ok(response)
        })
    }
}

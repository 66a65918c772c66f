//! The gRPC service through which other gateways read a blob while this gateway downloads it.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use roadstead_proto::cache::lease::LeaseKey;
use roadstead_proto::wire::Record;
use roadstead_rpc::pb::peer::v1 as pb;
use roadstead_rpc::pb::peer::v1::follow_event::Event as Pb;
use roadstead_rpc::pb::peer::v1::peer_server::Peer;
use roadstead_rpc::spans::{served, trace_of};
use roadstead_rpc::{CallKind, RoleGuard};
use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;
use tonic::{Request, Response, Status};
use tracing::debug;

use super::downloads::RunningDownloads;
use super::in_flight::{Download, DownloadState, FollowerGuard, ReadLimit, StorageResult};
use super::peer::client::FOLLOW_METHOD;
use super::peer::wire;
use crate::cluster::session::Session;

/// Number of gRPC messages buffered for each gateway that reads a download. With two, the next message is ready when
/// that gateway asks for it.
const AHEAD: usize = 2;

type FollowEvents = BoxStream<'static, Result<pb::FollowEvent, Status>>;

/// The gRPC service for other gateways.
pub struct PeerService {
    pub downloads: Arc<RunningDownloads>,
    pub session: Arc<Session>,
    pub tasks: TaskTracker,
    /// Admits only gateways of the cluster.
    pub guard: RoleGuard,
}

impl PeerService {
    /// Finds the download that another gateway wants to read. `None` if it is not running on this gateway.
    fn find(&self, request: &pb::FollowRequest) -> Result<Option<Arc<Download>>, Status> {
        if request.gateway == self.session.gateway().0 {
            return Err(Status::failed_precondition(
                "the gateway has called itself: each gateway needs its own peer address",
            ));
        }

        let key = request.key.clone().map(LeaseKey::from_message);
        let Some(Ok(LeaseKey::Blob { region, source, digest })) = key else {
            return Err(Status::invalid_argument("the key does not identify a download"));
        };
        if region != *self.session.region() {
            return Err(Status::failed_precondition("this gateway belongs to another region"));
        }

        // A prefetch is promoted to a client download, because the other gateway calls only when one of its clients
        // waits for the blob.
        Ok(self.downloads.find(&source, &digest).inspect(|download| download.priority.promote()))
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type FollowStream = FollowEvents;

    async fn follow(&self, request: Request<pb::FollowRequest>) -> Result<Response<FollowEvents>, Status> {
        self.guard.admit(&request, CallKind::Download)?;

        let trace = trace_of(request.metadata());
        let request = request.into_inner();
        let found = match &trace {
            Some(trace) => trace.call(|| self.find(&request)),
            None => self.find(&request),
        };
        let Some(download) = found? else {
            let gone = message(Pb::Gone(pb::Gone {}));
            return Ok(Response::new(futures::stream::iter([Ok(gone)]).boxed()));
        };

        debug!(digest = %download.digest(), gateway = request.gateway, offset = request.offset, "followed by another gateway");
        let follower = download.follow();
        let (sender, receiver) = mpsc::channel(AHEAD);
        self.tasks.spawn(served(trace, FOLLOW_METHOD, async move {
            tokio::select! {
                last = send_events(&download, &follower, request.offset, &sender) => {
                    // `send` fails only if the other gateway has disconnected.
                    let _ = sender.send(message(last.unwrap_or(Pb::Gone(pb::Gone {})))).await;
                }
                () = sender.closed() => {}
            }
            Ok(())
        }));

        let events = futures::stream::unfold(receiver, |mut events| async {
            let event = events.recv().await?;
            Some((Ok(event), events))
        });
        Ok(Response::new(events.boxed()))
    }
}

fn message(event: Pb) -> pb::FollowEvent {
    pb::FollowEvent { event: Some(event) }
}

/// Relays a download to another gateway as gRPC messages, with the bytes from `offset` on. The final message is
/// returned for the caller to send. `None` if the download cannot be relayed to its end.
async fn send_events(
    download: &Arc<Download>,
    follower: &FollowerGuard,
    offset: u64,
    events: &mpsc::Sender<pb::FollowEvent>,
) -> Option<Pb> {
    let target = &download.target;
    let send = |event: Pb| events.send(message(event));

    if !download.decided_to_be_followed().await {
        return None;
    }
    let reader = download.spool.attach()?;

    let upstream = target.view.upstream.id.0;
    let repository = target.repository.as_str().to_owned();
    send(Pb::Leading(pb::Leading { upstream, repository: repository.clone() })).await.ok()?;

    let state = tokio::select! {
        state = download.answered() => state,
        () = follower.dismissed() => return None,
    };
    match state {
        DownloadState::Receiving { .. } | DownloadState::Verified { .. } => {
            let began = download.began().unwrap_or_default().0;
            send(Pb::Opened(pb::Opened { size: download.size(), upstream, repository, began })).await.ok()?;
        }
        DownloadState::NotHere(not_here) => {
            return Some(Pb::NotHere(wire::not_here_to(not_here, target.view.upstream.id, &target.repository)));
        }
        DownloadState::Failed(failure) => return wire::failure_to(&failure).map(Pb::Failed),
        // This gateway downloads nothing, because the blob is already stored. The calling gateway then asks the
        // metadata store for the right to download the blob, and is told where the blob is stored.
        DownloadState::AlreadyStored(_) | DownloadState::Pending => return None,
    }

    let mut bytes = download.stream(reader, offset..u64::MAX, ReadLimit::Received);
    loop {
        let next = tokio::select! {
            next = bytes.next() => next,
            () = follower.dismissed() => return None,
        };
        match next {
            Some(Ok(piece)) => {
                follower.count(piece.len());
                send(Pb::Data(piece)).await.ok()?;
            }
            Some(Err(failure)) => return wire::failure_to(&failure).map(Pb::Failed),
            None => break,
        }
    }

    let size = download.size()?;
    send(Pb::Verified(pb::Verified { size })).await.ok()?;
    let location = match download.storage_result().await {
        StorageResult::Stored(location) => Some(location.to_message()),
        StorageResult::Undecided | StorageResult::NotStored => None,
    };
    Some(Pb::Recorded(pb::Recorded { location }))
}

//! Lets other gateways follow the downloads that this one leads.

use std::pin::Pin;
use std::sync::Arc;

use futures::{Stream, StreamExt as _};
use roadstead_proto::cache::lease::LeaseKey;
use roadstead_proto::wire::Record;
use roadstead_rpc::pb::peer::v1 as pb;
use roadstead_rpc::pb::peer::v1::follow_event::Event as Pb;
use roadstead_rpc::pb::peer::v1::peer_server::Peer;
use roadstead_rpc::spans::{served, trace_of};
use roadstead_rpc::{CallKind, Guard};
use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;
use tonic::{Request, Response, Status};
use tracing::debug;

use super::in_flight::{Download, DownloadState, FollowerGuard, ReadLimit, StorageResult};
use super::join_or_start::RunningDownloads;
use super::peer::client::FOLLOW_METHOD;
use super::peer::wire;
use crate::cluster::leases::Session;

/// Number of events buffered per follower: two, so that the next one is ready when the follower reads.
const AHEAD: usize = 2;

type FollowEvents = Pin<Box<dyn Stream<Item = Result<pb::FollowEvent, Status>> + Send>>;

/// The gRPC service for other gateways.
pub struct PeerService {
    pub downloads: Arc<RunningDownloads>,
    pub session: Arc<Session>,
    pub tasks: TaskTracker,
    /// Admits only gateways of the cluster.
    pub guard: Guard,
}

impl PeerService {
    /// Finds the download to follow. `None` if this gateway does not run it.
    fn find(&self, request: &pb::FollowRequest) -> Result<Option<Arc<Download>>, Status> {
        if request.gateway == self.session.gateway().0 {
            return Err(Status::failed_precondition(
                "this is the gateway that asks: its peer address is not another's",
            ));
        }
        let key = request.key.clone().map(LeaseKey::from_message);
        let Some(Ok(LeaseKey::Blob { region, source, digest })) = key else {
            return Err(Status::invalid_argument("the key is not that of a download"));
        };
        if region != *self.session.region() {
            return Err(Status::failed_precondition("this gateway belongs to another region"));
        }
        // Prefetches do not follow, so a client of the other gateway reads the blob.
        Ok(self.downloads.find(&source, &digest).inspect(|download| download.priority().promote()))
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type FollowStream = FollowEvents;

    async fn follow(&self, request: Request<pb::FollowRequest>) -> Result<Response<FollowEvents>, Status> {
        self.guard.admit(&request, CallKind::Download)?;
        let trace = trace_of(request.metadata());
        let request = request.into_inner();
        let find = || self.find(&request);
        let Some(download) = trace.as_ref().map_or_else(find, |trace| trace.call(find))? else {
            return Ok(Response::new(futures::stream::iter([Ok(message(Pb::Gone(pb::Gone {})))]).boxed()));
        };
        debug!(digest = %download.digest(), gateway = request.gateway, offset = request.offset, "followed by another gateway");
        let follower = download.follow();
        let (sender, receiver) = mpsc::channel(AHEAD);
        self.tasks.spawn(served(trace, FOLLOW_METHOD, async move {
            // An error means that the follower has disconnected.
            let _ = send_events(&download, &follower, request.offset, &sender).await;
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

struct FollowerLeft;

impl From<mpsc::error::SendError<pb::FollowEvent>> for FollowerLeft {
    fn from(_: mpsc::error::SendError<pb::FollowEvent>) -> Self {
        Self
    }
}

/// Sends all events to one follower, and the bytes from `offset` on.
async fn send_events(
    download: &Arc<Download>,
    follower: &FollowerGuard,
    offset: u64,
    events: &mpsc::Sender<pb::FollowEvent>,
) -> Result<(), FollowerLeft> {
    let target = download.target();
    let send = |event: Pb| events.send(message(event));
    let gone = || Pb::Gone(pb::Gone {});
    let reader = tokio::select! {
        can_be_followed = download.decided_to_be_followed() => can_be_followed.then(|| download.spool().attach()).flatten(),
        () = events.closed() => return Err(FollowerLeft),
    };
    let Some(reader) = reader else { return Ok(send(gone()).await?) };
    let state = tokio::select! {
        state = download.answered() => state,
        () = events.closed() => return Err(FollowerLeft),
        () = follower.dismissed() => return Ok(send(gone()).await?),
    };
    match state {
        DownloadState::Receiving { .. } | DownloadState::Verified { .. } => {
            let upstream = target.view.upstream.id.0;
            let repository = target.repository.as_str().to_owned();
            let began = download.began().unwrap_or_default().0;
            send(Pb::Opened(pb::Opened { size: download.size(), upstream, repository, began })).await?;
        }
        DownloadState::NotHere(not_here) => {
            return Ok(
                send(Pb::NotHere(wire::not_here_to(not_here, target.view.upstream.id, &target.repository))).await?
            );
        }
        DownloadState::Failed(failure) => {
            return Ok(send(wire::failure_to(&failure).map_or_else(gone, Pb::Failed)).await?);
        }
        // The follower finds the location in the metadata.
        DownloadState::AlreadyStored(_) | DownloadState::Pending => return Ok(send(gone()).await?),
    }
    let mut bytes = download.stream(reader, offset..u64::MAX, ReadLimit::Received);
    loop {
        let next = tokio::select! {
            next = bytes.next() => next,
            () = events.closed() => return Err(FollowerLeft),
            () = follower.dismissed() => return Ok(send(gone()).await?),
        };
        match next {
            Some(Ok(piece)) => {
                follower.count(piece.len());
                send(Pb::Data(piece)).await?;
            }
            Some(Err(failure)) => {
                return Ok(send(wire::failure_to(&failure).map_or_else(gone, Pb::Failed)).await?);
            }
            None => break,
        }
    }
    let Some(size) = download.size() else { return Ok(send(gone()).await?) };
    send(Pb::Verified(pb::Verified { size })).await?;
    let result = tokio::select! {
        result = download.storage_result() => result,
        () = events.closed() => return Err(FollowerLeft),
    };
    let location = match result {
        StorageResult::Stored(location) => Some(location.to_message()),
        StorageResult::Undecided | StorageResult::NotStored => None,
    };
    Ok(send(Pb::Recorded(pb::Recorded { location })).await?)
}

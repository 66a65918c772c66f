//! Opens a watch (a stream of metadata changes) at a raft member, and forwards its events into a channel.

use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::epoch::Revision;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::WatchEvent;
use roadstead_proto::metadata::{MetaError, Watch};
use roadstead_proto::pb::meta::v1 as pb;
use roadstead_proto::wire::Record;
use roadstead_rpc::status::from_status;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tonic::{Request, Streaming};

use super::members::Members;
use super::{HighestRevision, hedging, meta_client, undecodable};

/// Number of metadata change events that are buffered for a slow consumer. Further events wait at the node, which ends
/// the stream if the consumer falls too far behind.
const WATCH_QUEUE: usize = 64;

/// Opens a stream of the metadata changes that follow the revision `after`. Some raft members may have compacted those
/// changes while others still have them. The result is [`MetaError::Compacted`] only if no reachable member has them,
/// and [`MetaError::NotLeader`] if the reachable members receive no changes themselves.
pub(super) async fn open(
    members: &Members,
    highest_revision: &Arc<HighestRevision>,
    after: Revision,
) -> Result<Watch, MetaError> {
    let deadline = Instant::now() + limits::META_LOCAL_TIMEOUT;
    // The call has no timeout, since it lasts as long as the watch.
    let send =
        |channel, _| async move { meta_client(channel).watch(Request::new(pb::WatchRequest { after: after.0 })).await };
    let events = match hedging::call(members, deadline, Duration::ZERO, send).await {
        Ok(response) => response.into_inner(),
        Err(failure) if failure.all_are_behind && !failure.is_specific() => {
            return Err(MetaError::NotLeader { leader: None });
        }
        Err(failure) => return Err(failure.into()),
    };

    let (sender, receiver) = mpsc::channel(WATCH_QUEUE);
    tokio::spawn(relay(events, sender, Arc::clone(highest_revision)));
    Ok(Watch::relay(receiver))
}

/// Forwards events until the stream ends, is silent for too long, or the receiver is dropped.
async fn relay(
    mut events: Streaming<pb::WatchEvent>,
    sender: mpsc::Sender<Result<WatchEvent, MetaError>>,
    highest_revision: Arc<HighestRevision>,
) {
    loop {
        let next = tokio::select! {
            next = timeout(limits::WATCH_SILENCE_MAX, events.message()) => next,
            () = sender.closed() => return,
        };
        let event = match next {
            Ok(Ok(Some(event))) => WatchEvent::from_message(event).map_err(undecodable),
            Ok(Ok(None)) => Err(MetaError::Unavailable("the node ended the watch".to_owned())),
            Ok(Err(status)) => Err(from_status(&status)),
            Err(_) => {
                Err(MetaError::Unavailable(format!("the watch received nothing for {:?}", limits::WATCH_SILENCE_MAX)))
            }
        };

        match &event {
            Ok(WatchEvent::Changed(change)) => highest_revision.raise(change.revision),
            Ok(WatchEvent::Progress(revision)) => highest_revision.raise(*revision),
            Err(_) => {}
        }

        let has_ended = event.is_err();
        if sender.send(event).await.is_err() || has_ended {
            return;
        }
    }
}

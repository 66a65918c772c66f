//! Opens a watch (a stream of metadata changes) at a raft member, and forwards its events into a channel.

use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::epoch::Revision;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::WatchEvent;
use roadstead_proto::metadata::{MetaError, Watch};
use roadstead_proto::pb::meta::v1 as pb;
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record;
use roadstead_rpc::restore::restored_at;
use roadstead_rpc::status::from_status;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Streaming};

use super::members::Members;
use super::{HighestRevision, hedging, meta_client, probe, undecodable};

/// Number of metadata change events that are buffered for a slow consumer. Further events wait at the node, which ends
/// the stream if the consumer falls too far behind.
const WATCH_QUEUE: usize = 64;

/// How often every node is asked whether its cluster is a newer restore than the one that is being watched.
const RESTORE_SEARCH_EVERY: Duration = Duration::from_secs(5);

/// Opens a stream of the metadata changes that follow the revision `after`. Some raft members may have compacted those
/// changes while others still have them. The result is [`MetaError::Compacted`] only if no reachable member has them,
/// and [`MetaError::NotLeader`] if the reachable members receive no changes themselves.
pub(super) async fn open(
    members: &Arc<Members>,
    highest_revision: &Arc<HighestRevision>,
    after: Revision,
) -> Result<Watch, MetaError> {
    let deadline = Instant::now() + limits::META_LOCAL_TIMEOUT;
    // The call has no timeout, since it lasts as long as the watch.
    let send =
        |channel, _| async move { meta_client(channel).watch(Request::new(pb::WatchRequest { after: after.0 })).await };
    let response = match hedging::call(members, deadline, Duration::ZERO, send).await {
        Ok(response) => response,
        Err(failure) if failure.all_are_behind && !failure.is_specific() => {
            return Err(MetaError::NotLeader { leader: None });
        }
        Err(failure) => return Err(failure.into()),
    };

    let (sender, receiver) = mpsc::channel(WATCH_QUEUE);
    let replaced = until_replaced(Arc::clone(members), restored_at(response.metadata()));
    let relayed = relay(response.into_inner(), sender.clone(), Arc::clone(highest_revision));
    tokio::spawn(async move {
        tokio::select! {
            () = relayed => {}
            () = replaced => {
                let ended = MetaError::Unavailable("the cluster has been restored from a backup".to_owned());
                // This fails only if nobody is watching any more.
                drop(sender.send(Err(ended)).await);
            }
        }
    });
    Ok(Watch::relay(receiver))
}

/// Completes once a node of a newer restore has answered. The old cluster may still work, so no failure would make the
/// client look for another one.
async fn until_replaced(members: Arc<Members>, restored_at: Timestamp) {
    let search = async {
        loop {
            sleep(RESTORE_SEARCH_EVERY).await;
            probe::find_newest_restore(&members).await;
        }
    };
    tokio::select! {
        () = members.newest_restore().after(restored_at) => {}
        () = search => {}
    }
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

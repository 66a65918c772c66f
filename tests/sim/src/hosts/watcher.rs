//! A client that watches the configuration: it reads it, follows the changes, and resumes at any node that answers.

use std::time::Duration;

use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};

use super::{nodes_client, pause};
use crate::context::SimContext;
use crate::history::EventKind;
use crate::recording::revision_of;

/// The silence after which a watch is closed. Heartbeats arrive every half second.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn run(context: SimContext, number: u64) -> turmoil::Result {
    let watcher = format!("watcher-{number}");
    let recorder = context.history.of(&watcher);
    recorder.record(EventKind::Started(context.started(&watcher)));
    let meta = nodes_client(context.nodes);
    let mut last_revision = None;
    loop {
        let after = match last_revision {
            Some(revision) => revision,
            None => match meta.configuration(Consistency::Local).await {
                Ok(configuration) => {
                    let revision = configuration.revision.0;
                    recorder.record(EventKind::Notified { watcher: watcher.clone(), revision });
                    revision
                }
                Err(_) => {
                    pause(300).await;
                    continue;
                }
            },
        };
        recorder.record(EventKind::WatchStarted { watcher: watcher.clone(), after });
        last_revision = Some(after);
        let Ok(mut watch) = meta.watch(Revision(after)).await else {
            // The missed changes may have been compacted, so the whole configuration is read again.
            last_revision = None;
            pause(300).await;
            continue;
        };
        loop {
            match tokio::time::timeout(HEARTBEAT_TIMEOUT, watch.next()).await {
                Ok(Ok(event)) => {
                    let revision = revision_of(&event);
                    recorder.record(EventKind::Notified { watcher: watcher.clone(), revision });
                    last_revision = last_revision.max(Some(revision));
                }
                Ok(Err(MetaError::Compacted)) => {
                    last_revision = None;
                    break;
                }
                Ok(Err(_)) | Err(_) => break,
            }
        }
        pause(100).await;
    }
}

//! Runs the daily sweep of the metadata. `roadstead_state::sweep` decides whether one is due, and which rows it removes.

use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::time::Timestamp;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use crate::cluster::clock_check::ClockCheck;

/// How often the clock is read.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A sweep is proposed once in each hour, not once a day, because the day of the nodes may begin later than that of this gateway.
const HOUR_MILLISECONDS: u64 = 3600 * 1000;
/// How long after its start a gateway waits for the response of an upstream, before it asks for the time.
const IDLE_MAX: Duration = Duration::from_secs(3600);
/// Pause between two steps, so that other commands come first. Ten million rows take a quarter of an hour.
const STEP_PAUSE: Duration = Duration::from_millis(50);

/// Works until `stop`, whenever this gateway has the oldest session of the cluster.
pub async fn run(meta: Arc<dyn MetaStore>, clock_check: Arc<ClockCheck>, stop: CancellationToken) {
    let ClockCheck { clock, session, snapshots, .. } = &*clock_check;
    let work = async {
        let mut completed_for = None;
        let started = Instant::now();
        loop {
            sleep(CHECK_EVERY).await;
            if session.is_unavailable() || !session.has_oldest_session(&session.fleet().gateways) {
                continue;
            }
            let now = clock.now();
            let snapshot = snapshots.current();
            // Tokens and audit records also expire while this gateway has no pulls, whose responses would confirm the time.
            let has_expired = || snapshot.tokens.all().any(|token| token.expires_at.is_some_and(|at| at < now));
            if clock.confirmed().is_none() && (started.elapsed() >= IDLE_MAX || has_expired()) {
                clock_check.confirmed().await;
            }
            let confirmed = clock.confirmed().unwrap_or_default();
            // A change of the configuration may have deleted a registry.
            let state = Some(([now, confirmed].map(|time| time.0 / HOUR_MILLISECONDS), snapshot.revision));
            if completed_for == state {
                continue;
            }
            match sweep(&*meta, confirmed).await {
                Ok(()) => completed_for = state,
                Err(error) => {
                    debug!(%error, "obsolete rows could not be removed from the metadata: this is tried again")
                }
            }
        }
    };
    stop.run_until_cancelled(work).await;
}

async fn sweep(meta: &dyn MetaStore, confirmed: Timestamp) -> Result<(), MetaError> {
    let mut removed = 0;
    while let Outcome::Swept { rows, is_complete } = meta.propose(Command::Sweep(confirmed)).await? {
        removed += rows;
        if is_complete {
            break;
        }
        sleep(STEP_PAUSE).await;
    }
    if removed > 0 {
        info!(rows = removed, "obsolete rows were removed from the metadata");
    }
    Ok(())
}

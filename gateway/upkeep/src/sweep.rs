//! Triggers the daily removal of obsolete rows from the metadata (the sweep). `roadstead_state::sweep`
//! decides whether a sweep is due, and which rows it removes.

use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::time::Timestamp;
use tokio::time::{Instant, sleep};
use tracing::{debug, info};

use roadstead_cache::cluster::clock_check::ClockCheck;

/// The interval at which this gateway asks the metadata nodes to remove obsolete rows. They do so only once a day, by
/// their own clocks. If the gateway asked only once a day, its request could arrive just too early.
const HOUR_MILLISECONDS: u64 = 3600 * 1000;
/// The gateway normally checks its clock against the `Date` of upstream responses. If none has confirmed the clock this
/// long after startup, the gateway sends a request just to learn the time.
const IDLE_MAX: Duration = Duration::from_hours(1);
/// Pause between two batches of the removal of obsolete rows, so that other metadata writes are not held up. Ten
/// million rows take a quarter of an hour.
const STEP_PAUSE: Duration = Duration::from_millis(50);

/// Runs the sweep that removes obsolete rows from the metadata, for ever. Only the gateway that has been in the cluster
/// longest does this.
pub async fn run(meta: Arc<dyn MetaStore>, clock_check: Arc<ClockCheck>) {
    let ClockCheck { clock, session, snapshots, .. } = &*clock_check;
    let mut completed_for = None;
    let started = Instant::now();

    loop {
        sleep(limits::FAST_CHECK_EVERY).await;
        if session.is_unavailable() || !session.has_oldest_session(&session.fleet().gateways) {
            continue;
        }

        let now = clock.now();
        let snapshot = snapshots.current();
        // Expired tokens and audit records are deleted only after another server has confirmed this gateway's clock.
        // Normally the `Date` header of upstream responses does that. An idle gateway gets no such responses, so it
        // sends a request just to check the time.
        let has_expired = || snapshot.tokens.all().any(|token| token.expires_at.is_some_and(|at| at < now));
        if clock.confirmed().is_none() && (started.elapsed() >= IDLE_MAX || has_expired()) {
            clock_check.confirmed().await;
        }

        let confirmed = clock.confirmed().unwrap_or_default();
        // The removal of obsolete rows is requested again in each new hour, and after a change of the configuration,
        // which may have deleted a registry.
        let state = Some(([now, confirmed].map(|time| time.0 / HOUR_MILLISECONDS), snapshot.revision));
        if completed_for == state {
            continue;
        }

        match sweep(&*meta, confirmed).await {
            Ok(()) => completed_for = state,
            Err(error) => {
                debug!(%error, "obsolete rows could not be removed from the metadata; retrying later")
            }
        }
    }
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

//! Tries whether a host delivers more by more connections.
//!
//! A probe reads the last bytes of an object beside its download, and discards them. On a full link, the other connections lose what
//! it gets. That costs the probe's few bytes, whereas closing the first response would cost all that is in flight.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio_util::task::AbortOnDropHandle;

use super::host::{Host, REMEMBERED_FOR};
use super::plateau::{Plateau, Speeds};
use super::read_ahead::{RangeSource, speed};

/// The probes of a download read at most this part of it.
const PART_OF_A_DOWNLOAD: u64 = 60;
/// Saving this much time is worth more bytes than that.
const LARGE_SAVING: Duration = Duration::from_secs(3);
/// A probe has a gain if each of its connections adds this much of what the first one delivers.
const GAIN: f64 = 0.5;

/// The probes of one download.
#[derive(Debug)]
pub(super) struct Probes {
    end: u64,
    /// The fewest bytes for one connection that can be timed.
    smallest: u64,
    /// The bytes that may still be sent twice.
    budget: u64,
    /// With the plateau from which it started.
    pub(super) running: Option<(AbortOnDropHandle<Option<()>>, Plateau)>,
}

impl Probes {
    pub(super) fn new(download: &Range<u64>, smallest: u64) -> Self {
        let budget = smallest.max((download.end - download.start) / PART_OF_A_DOWNLOAD);
        Self { end: download.end, smallest, budget, running: None }
    }

    /// Starts a probe, if the host permits one and the budget is enough for it to show a gain. `rest` bytes are yet to come.
    pub(super) fn start<E: Send + 'static>(
        &mut self,
        host: &Arc<Host>,
        source: &Arc<dyn RangeSource<E>>,
        plateau: Plateau,
        rest: u64,
    ) {
        let Plateau { speeds, ramp, host_before } = plateau;
        let wanted = self.smallest.max((speeds.own * ramp.as_secs_f64()) as u64);
        // A smaller probe does not leave slow start. As many bytes are in flight, and are lost when the first response is closed.
        let least = self.smallest.max(wanted / 3);
        if let Some(before) = host_before {
            // The link has room, and the next lost packet would spoil a probe. Ranges get a short time to show their gain themselves.
            let saved_seconds = rest as f64 / speeds.own * (1.0 - speeds.host / before);
            if least <= self.budget || saved_seconds > LARGE_SAVING.as_secs_f64() {
                host.record_gain(Speeds { host: before.min(2.0 * speeds.host), ..speeds }, 5 * ramp);
            }
            return;
        }
        // Half as many again, so that the gain stands out from the noise of the others.
        let connections = (speeds.host / speeds.own / 2.0).round().max(1.0) as u64;
        let bytes = wanted.min(self.budget / connections);
        if bytes < least {
            return;
        }
        let Some(speed_ups) = host.begin_probe(connections as usize) else { return };
        self.budget -= bytes * connections;
        let probe = probe(Arc::clone(host), Arc::clone(source), self.end - bytes..self.end, connections, speeds);
        let task = tokio::spawn(async move { speed_ups[0].run(probe).await.flatten() });
        self.running = Some((AbortOnDropHandle::new(task), plateau));
    }
}

/// Reads `range` by each of the further `connections`, and records a gain over the speeds `before`.
async fn probe<E: Send>(
    host: Arc<Host>,
    source: Arc<dyn RangeSource<E>>,
    range: Range<u64>,
    connections: u64,
    before: Speeds,
) -> Option<()> {
    let bytes = connections * (range.end - range.start);
    let bodies = (0..connections).map(|_| stream::once(source.open(range.clone())).try_flatten().boxed());
    let mut pieces = stream::select_all(bodies);
    let mut received = 0;
    let (mut mark, mut unmeasured) = (host.mark(), 0);
    while let Some(piece) = pieces.try_next().await.ok()?.filter(|_| received < bytes) {
        host.count(piece.len());
        received += piece.len() as u64;
        // The first eighth is mostly slow start.
        if unmeasured == 0 && (bytes / 8..=bytes / 2).contains(&received) {
            (mark, unmeasured) = (host.mark(), received);
        }
    }
    let together = host.speed_since(mark);
    // The others may deliver a burst after a lost packet, so the probe counts with at most its own bytes.
    let added = (together - before.host).min(speed(received - unmeasured, mark.at));
    (added >= GAIN * connections as f64 * before.own)
        .then(|| host.record_gain(Speeds { host: together, ..before }, REMEMBERED_FOR))
}

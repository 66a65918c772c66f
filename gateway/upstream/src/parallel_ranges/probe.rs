//! Tests whether a host delivers more in total if more connections are opened.
//!
//! A probe requests the last bytes of an object in parallel to its download, and discards them. If the link is full,
//! the other connections lose what the probe gets, and the total stays the same. This test wastes only the probe's few
//! bytes. Switching to ranges without it would close the first response, and waste all the bytes in flight.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio_util::task::AbortOnDropHandle;

use super::connections_per_host::{Host, REMEMBERED_FOR, Speeds};
use super::plateau::Plateau;
use roadstead_storage::read_ahead::{RangeSource, speed};

/// A download may send extra range requests to test whether more connections are faster. Together they may read at most
/// the download's size divided by this number.
const PART_OF_A_DOWNLOAD: u64 = 60;
/// Switching a download to parallel ranges wastes some bytes. If the switch would save this much time, it is tried even
/// if the waste exceeds the download's byte budget for speed tests.
const LARGE_SAVING: Duration = Duration::from_secs(3);
/// The threshold for a successful speed test. Each extra connection must add at least this fraction of the original
/// connection's speed to the host's total speed.
const GAIN: f64 = 0.5;

/// The probes of one download: extra range requests that test whether more connections are faster.
#[derive(Debug)]
pub(super) struct Probes {
    end: u64,
    /// The fewest bytes that a test connection must read for its speed to be measured.
    smallest: u64,
    /// How many more bytes the speed tests of this download may read. The bytes are discarded, so the host sends them
    /// twice.
    budget: u64,
    /// The task of the running speed test (probe), and the speeds that were measured before it started.
    pub(super) running: Option<(AbortOnDropHandle<Option<()>>, Plateau)>,
}

impl Probes {
    pub(super) fn new(download: &Range<u64>, smallest: u64) -> Self {
        let budget = smallest.max((download.end - download.start) / PART_OF_A_DOWNLOAD);
        Self { end: download.end, smallest, budget, running: None }
    }

    /// Starts a probe, which tests whether more connections are faster. It starts only if the host allows more
    /// connections, and if enough bytes may still be spent for a meaningful measurement. `rest` is the number of bytes
    /// that the download still has to read.
    pub(super) fn start<E: Send + 'static>(
        &mut self,
        host: &Arc<Host>,
        source: &Arc<dyn RangeSource<E>>,
        plateau: Plateau,
        rest: u64,
    ) {
        let Plateau { speeds, ramp, host_before } = plateau;
        let wanted = self.smallest.max((speeds.own * ramp.as_secs_f64()) as u64);
        // A test request for fewer bytes than `least` ends during TCP slow start, and shows nothing. `least` is also
        // about the number of bytes in flight, which are wasted if the download switches to ranges.
        let least = self.smallest.max(wanted / 3);
        if let Some(before) = host_before {
            // The host was faster earlier, so the link has spare capacity. A speed test is skipped, because the next
            // lost packet would spoil it. Instead, parallel ranges are assumed to help for a short time, in which they
            // have to prove it.
            let saved_seconds = rest as f64 / speeds.own * (1.0 - speeds.host / before);
            if least <= self.budget || saved_seconds > LARGE_SAVING.as_secs_f64() {
                host.record_gain(Speeds { host: before.min(2.0 * speeds.host), ..speeds }, 5 * ramp);
            }
            return;
        }
        // The test opens half as many connections as the host is already serving, so that their effect stands out from
        // the normal fluctuation of the total speed.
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

/// Reads `range` on each of `connections` new connections. If the host's total speed is then clearly higher than
/// `before`, records that more connections help.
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
    let mut mark = host.mark();
    let mut unmeasured = 0;
    while let Some(piece) = pieces.try_next().await.ok()?.filter(|_| received < bytes) {
        host.count(piece.len());
        received += piece.len() as u64;
        // The measurement restarts after the first eighth of the bytes, which mostly arrive during TCP slow start.
        if unmeasured == 0 && (bytes / 8..=bytes / 2).contains(&received) {
            mark = host.mark();
            unmeasured = received;
        }
    }
    let together = host.speed_since(mark);
    // The measured increase is capped at the speed of the test connections themselves, because the host's other
    // connections may deliver a burst after a lost packet.
    let added = (together - before.host).min(speed(received - unmeasured, mark.at));
    if added >= GAIN * connections as f64 * before.own {
        host.record_gain(Speeds { host: together, ..before }, REMEMBERED_FOR);
        return Some(());
    }
    None
}

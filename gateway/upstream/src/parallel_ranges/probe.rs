//! Tests whether a host delivers more in total if more connections are opened.
//!
//! A test (probe) runs alongside a download. It requests the object's last bytes on extra connections, and discards
//! them. If the link is saturated, the download slows down by as much as the probe receives, so the total speed stays
//! the same. A probe is cheaper than just trying parallel ranges, because a switch to ranges closes the download's
//! response and wastes all its bytes in flight.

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
/// A download may waste only a limited number of bytes on speed tests and on switching to parallel ranges. It may
/// exceed that limit if ranges are expected to save more than this time.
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
    /// How many more bytes the speed tests of this download may read. The number is limited because those bytes are
    /// discarded, and have to be downloaded again later.
    budget: u64,
    /// The task of the running speed test (probe), and the speeds that were measured before it started.
    pub(super) running: Option<(AbortOnDropHandle<Option<()>>, Plateau)>,
}

impl Probes {
    pub(super) fn new(download: &Range<u64>, smallest: u64) -> Self {
        let budget = smallest.max((download.end - download.start) / PART_OF_A_DOWNLOAD);
        Self { end: download.end, smallest, budget, running: None }
    }

    /// Starts a probe, which tests whether more connections are faster. Does nothing if the host allows no more
    /// connections, or if the download's byte budget for probes is too small for a meaningful measurement. `rest` is
    /// the number of bytes that the download still has to read.
    pub(super) fn start<E: Send + 'static>(
        &mut self,
        host: &Arc<Host>,
        source: &Arc<dyn RangeSource<E>>,
        plateau: Plateau,
        rest: u64,
    ) {
        let Plateau { speeds, ramp, host_before } = plateau;
        let seconds_left = rest as f64 / speeds.own;
        // Even the smallest probe is too large a part of a small rest, unless twice the speed would be a large saving.
        if self.smallest > rest / PART_OF_A_DOWNLOAD && seconds_left / 2.0 <= LARGE_SAVING.as_secs_f64() {
            return;
        }
        let wanted = self.smallest.max((speeds.own * ramp.as_secs_f64()) as u64);
        // `least` is the smallest useful size of a speed test: a smaller request would end during TCP slow start. It
        // also serves as an estimate of the bytes in flight, which a switch to parallel ranges would waste.
        let least = self.smallest.max(wanted / 3);
        if let Some(before) = host_before {
            // The host was faster earlier in this download, so the link has spare capacity. No speed test is run,
            // because packet loss would distort it. Instead, the host is briefly marked as gaining from parallel
            // ranges, and the ranges themselves show whether that is true.
            let saved_seconds = seconds_left * (1.0 - speeds.host / before);
            if least <= self.budget || saved_seconds > LARGE_SAVING.as_secs_f64() {
                host.record_gain(Speeds { host: before.min(2.0 * speeds.host), ..speeds }, 5 * ramp);
            }
            return;
        }
        // The speed test adds about 50 % to the host's current connections, so that the effect stands out from the
        // normal fluctuation of the total speed.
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
    // The increase in total speed counts only up to the speed of the test connections. Anything beyond that came from
    // the host's other connections, for example as a burst after a lost packet.
    let added = (together - before.host).min(speed(received - unmeasured, mark.at));
    if added >= GAIN * connections as f64 * before.own {
        host.record_gain(Speeds { host: together, ..before }, REMEMBERED_FOR);
        return Some(());
    }
    None
}
